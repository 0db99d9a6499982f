"""How clients reach the nodes of harnesses."""

import os
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from contextvars import ContextVar

from .._client.nodes import Nodes
from .._client.transport import Endpoint
from .._common.errors import CallError

current: ContextVar[Endpoint | None] = ContextVar("meshnode.harness", default=None)
"""That of the harness whose handler or step is running."""
_open: set[Endpoint] = set()


class HarnessEndpoint(Endpoint):
    """Leaves timeouts to the node, whose clock stops at a breakpoint.

    It keeps no connections, because the clients of several event loops share it.
    """

    _connect_timeout = None

    def __init__(self, address: str) -> None:
        super().__init__(address, None, monitored=False)
        self._failure: str | None = None
        _open.add(self)
        Nodes.find_harness = _current_endpoint

    def fail(self, reason: str) -> None:
        """Fail all further requests without retries. Another node may get the port."""
        self._failure = reason
        _open.discard(self)

    async def request(
        self,
        verb: str,
        path: str,
        headers: dict[str, str],
        body: bytes,
        timeout: Callable[[], float | None],
        probe: bool = False,
    ) -> AsyncGenerator[bytes, None]:
        self._check()
        try:
            async with aclosing(
                super().request(verb, path, {**headers, "connection": "close"}, body, lambda: None)
            ) as lines:
                async for line in lines:
                    yield line
        except CallError:
            self._check()
            raise

    def _check(self) -> None:
        if self._failure:
            raise CallError(self._failure, "unknown", 499, "Canceled") from None


def _current_endpoint() -> Endpoint | None:
    """A client without addresses must not reach `meshnode dev`, or the node of another test."""
    if endpoint := current.get():
        return endpoint
    endpoints = list(_open)
    if len(endpoints) == 1:
        return endpoints[0]
    if not endpoints and os.environ.get("MESHNODE_HTTP"):
        return None
    raise CallError(
        f"this client has no addresses, and {len(endpoints)} harnesses are open; "
        "use the harness as the client, or pass its addresses",
        "not-executed",
        400,
        "InvalidArgument",
    )
