import asyncio
import os
import random
import ssl
import time
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import ClassVar

from .pool import Pool, Slot
from .token import Bearer
from .transport import Endpoint

_DEV_ADDRESS = "http://127.0.0.1:7180"
_STAY_FOR = 0.1  # seconds at one address, so that concurrent calls share frames
_AVOID_FOR = 30.0  # seconds for which an address that has failed gets only retries


def _close_dropped(pools: dict[asyncio.AbstractEventLoop, Pool]) -> None:
    """Close the connections of a client that was collected. Their loops would keep them open."""
    for loop, pool in pools.items():
        with suppress(RuntimeError):  # the loop is closed
            for slot in pool.slots.values():
                loop.call_soon_threadsafe(slot.close)


class Nodes:
    """What the calls and subscriptions of one client share: the nodes, and the sockets.

    Invariant: there is at least one endpoint, and current is the index of one.
    """

    find_harness: ClassVar[Callable[[], Endpoint | None] | None] = None
    """Set once a test has started a harness, which the clients without addresses then use."""

    def __init__(
        self,
        addresses: str | Sequence[str] | None,
        tls: ssl.SSLContext | None,
        socket: bool,
    ) -> None:
        # Returns the endpoint that takes the place of the only address, if there is one.
        self.redirect: Callable[[], Endpoint | None] = lambda: None
        if addresses is None:
            self.redirect = lambda: Nodes.find_harness() if Nodes.find_harness else None
            addresses = os.environ.get("MESHNODE_HTTP") or _DEV_ADDRESS
        urls = [addresses] if isinstance(addresses, str) else list(addresses)
        if not urls:
            raise ValueError("addresses is empty")
        self._endpoints = [Endpoint(url, tls, monitored=len(urls) > 1) for url in urls]
        # Where the next attempt goes.
        self.current = random.SystemRandom().randrange(len(urls)) if socket else 0
        self.completed_calls = 0  # lets a watch tell whether it covers their writes
        self._socket = socket
        self._stay_until = time.monotonic() + _STAY_FOR
        self._avoid_until = [0.0] * len(urls)
        # A forked child runs a loop of its own, so it never writes to its parent's sockets.
        self._pools: dict[asyncio.AbstractEventLoop, Pool] = {}
        weakref.finalize(self, _close_dropped, self._pools).atexit = False

    @property
    def endpoints(self) -> list[Endpoint]:
        endpoint = self.redirect()
        return [endpoint] if endpoint else self._endpoints

    def pool(self) -> Pool:
        """Return that of the running event loop."""
        loop = asyncio.get_running_loop()
        if pool := self._pools.get(loop):
            return pool
        for other in list(self._pools):
            if other.is_closed():
                self._pools.pop(other, None)
        endpoints = self._endpoints if self._socket else []
        self._pools[loop] = Pool({endpoint: Slot(endpoint) for endpoint in endpoints})
        return self._pools[loop]

    def close(self) -> None:
        for slot in self.pool().slots.values():
            slot.close()

    def move_on_from(self, index: int, failed: bool = False) -> None:
        """Make the endpoint after the one at index the current one. failed excludes overload."""
        if failed:
            self._avoid_until[index] = time.monotonic() + _AVOID_FOR
        self.current = (index + 1) % len(self._endpoints)

    def rotate(self, bearer: Bearer) -> None:
        """Move on to the next address whose socket is open, if that is due."""
        now = time.monotonic()
        if now < self._stay_until:
            return
        self._stay_until = now + _STAY_FOR
        for step in range(1, len(self._endpoints)):
            index = (self.current + step) % len(self._endpoints)
            avoided = now < self._avoid_until[index]
            if not avoided and self.pool().slots[self._endpoints[index]].link(bearer, "calls"):
                self.current = index
                return
