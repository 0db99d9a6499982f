import asyncio
import inspect
import os
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import ClassVar

from .transport import Endpoint

Token = str | Callable[[], str | Awaitable[str]]

_DEV_ADDRESS = "http://127.0.0.1:7180"


class Nodes:
    """What the calls and subscriptions of one client share: the nodes, and the token for them.

    Invariant: there is at least one endpoint, and current is the index of one.
    """

    find_harness: ClassVar[Callable[[], Endpoint | None] | None] = None
    """Set once a test has started a harness, which the clients without addresses then use."""

    def __init__(
        self, addresses: str | Sequence[str] | None, token: Token | None, tls: ssl.SSLContext | None
    ) -> None:
        # Returns the endpoint that takes the place of the only address, if there is one.
        self.redirect: Callable[[], Endpoint | None] = lambda: None
        if addresses is None:
            self.redirect = lambda: Nodes.find_harness() if Nodes.find_harness else None
            addresses = os.environ.get("MESHNODE_HTTP") or _DEV_ADDRESS
            # The app's token is valid only at its own node, so other addresses do not get it.
            token = token or os.environ.get("MESHNODE_APP_TOKEN")
        urls = [addresses] if isinstance(addresses, str) else list(addresses)
        if not urls:
            raise ValueError("addresses is empty")
        self._endpoints = [Endpoint(url, tls, monitored=len(urls) > 1) for url in urls]
        self.current = 0  # where the next attempt goes
        self.renews_token = callable(token)
        self._token = token

    @property
    def endpoints(self) -> list[Endpoint]:
        endpoint = self.redirect()
        return [endpoint] if endpoint else self._endpoints

    def close(self) -> None:
        for endpoint in self._endpoints:
            endpoint.close()

    def move_on_from(self, index: int) -> None:
        """Make the endpoint after the one at index the current one."""
        self.current = (index + 1) % len(self._endpoints)

    async def authorization(self) -> dict[str, str]:
        """Return the header with the token, if there is one."""
        token: object = self._token
        if callable(token):
            is_async = inspect.iscoroutinefunction(token)
            token = token() if is_async else await asyncio.to_thread(token)
            if inspect.isawaitable(token):
                token = await token
            # A call without a token may have more rights than the user.
            if not isinstance(token, str) or not token:
                raise TypeError("token: the function must return a string that is not empty")
        return {"authorization": f"Bearer {token}"} if token else {}
