"""What a client keeps for one event loop: its sockets, and the calls that wait to be sent."""

import asyncio
import time
from collections import OrderedDict
from dataclasses import dataclass, field

from .._common.errors import CallError
from .link import Link
from .token import Bearer
from .transport import Endpoint

# Times are in seconds.
_MAX_CONNECT_WAIT = 1.0  # after which calls take HTTP until the socket is open
_MIN_RECONNECT_DELAY = 0.25
_MAX_RECONNECT_DELAY = 30.0

# One entity lets 1,000 calls wait, so a burst on a hot key is not rejected.
_WINDOW_SIZES = {"calls": 1000, "waits": 4096}
# A node allows a user 32 HTTP connections, so 100 calls fill about three nodes.
_USER_WINDOW_SIZES = {**_WINDOW_SIZES, "calls": 100}
# Beyond _MIN_ROOM calls, a queue may grow only for its first _BURST_TIME.
_MIN_ROOM = 10_000
_BURST_TIME = 5.0


class Slot:
    """The sockets to one address, one per token.

    It need not know why a handshake fails: until one succeeds, calls take HTTP, which either works
    or reports the cause.

    Invariant: it hands out only a link that is open, has room, and has the caller's token.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._links: dict[Bearer, Link] = {}
        self._reconnect_delay = 0.0  # 0 unless the last handshake has failed
        self._reconnect_at = 0.0

    def link(self, bearer: Bearer, allowance: str) -> Link | None:
        """Return the link, or else start to connect if that is due."""
        if link := self._links.get(bearer):
            link.retire_if_thawed()
            if not link.retired:
                return link if link.has_room(allowance) else None
        if time.monotonic() >= self._reconnect_at:
            self._links[bearer] = Link(self._endpoint, bearer, self._forget)
        return None

    def has(self, bearer: Bearer) -> bool:
        return bearer in self._links

    async def connected(self, bearer: Bearer, allowance: str, timeout: float) -> Link | None:
        """Is link, but waits briefly for a handshake, so that a burst opens one connection."""
        if link := self.link(bearer, allowance):
            return link
        if (link := self._links.get(bearer)) and not self._reconnect_delay:
            timeout = min(timeout, link.created + _MAX_CONNECT_WAIT - time.monotonic())
            if timeout > 0 and not link.greeted.done():
                await asyncio.wait([link.greeted], timeout=timeout)
        return self.link(bearer, allowance)

    def close(self) -> None:
        for link in list(self._links.values()):
            link.retire()

    def _forget(self, link: Link) -> None:
        if self._links.get(link.bearer) is link:
            del self._links[link.bearer]
        doubled = min(max(2 * self._reconnect_delay, _MIN_RECONNECT_DELAY), _MAX_RECONNECT_DELAY)
        self._reconnect_delay = 0.0 if link.greeted.result() else doubled
        self._reconnect_at = time.monotonic() + self._reconnect_delay


@dataclass
class _Window:
    in_flight: int = 0
    waiting: OrderedDict[asyncio.Future[None], None] = field(default_factory=OrderedDict)
    moved_at: float | None = None  # when a call first left the queue
    peak: int = 0  # its greatest length by _BURST_TIME after that

    def check_room(self, method: str) -> None:
        """Raise if calls keep arriving faster than they complete."""
        size = len(self.waiting)
        if not size:
            self.moved_at = None
            self.peak = 0
        if self.moved_at is None or time.monotonic() - self.moved_at < _BURST_TIME:
            self.peak = max(self.peak, size + 1)
        elif size >= max(self.peak, _MIN_ROOM):
            message = f"{size} calls of {method} already wait in this client"
            raise CallError(message, "not-executed", 429, "ResourceExhausted")


class Windows:
    """Limits the calls in flight, so that a burst waits in the client instead of being rejected.

    Each method and each user have their own windows, so a slow method or a throttled user blocks no
    other. user is None unless a server calls for an end user.

    Invariant: calls wait only while their window is full. A window exists only while it is in use.
    """

    def __init__(self) -> None:
        self._windows: dict[tuple[str, str, Bearer | None], _Window] = {}

    async def enter(
        self, method: str, allowance: str, user: Bearer | None, timeout: float | None
    ) -> None:
        """Wait for a place, which leave gives up."""
        window = self._windows.get((method, allowance, user))
        if window is None:
            window = self._windows[method, allowance, user] = _Window()
        if window.in_flight < (_USER_WINDOW_SIZES if user else _WINDOW_SIZES)[allowance]:
            window.in_flight += 1
            return
        window.check_room(method)
        admitted = asyncio.get_running_loop().create_future()
        window.waiting[admitted] = None
        try:
            await asyncio.wait([admitted], timeout=timeout)
        except asyncio.CancelledError:
            if admitted.done():
                self.leave(method, allowance, user)
            raise
        finally:
            window.waiting.pop(admitted, None)
        if not admitted.done():
            message = "behind the client's earlier calls: the call timed out"
            raise CallError(message, "not-executed", 504, "DeadlineExceeded")

    def leave(self, method: str, allowance: str, user: Bearer | None) -> None:
        window = self._windows[method, allowance, user]
        if window.waiting:
            admitted, _ = window.waiting.popitem(last=False)
            window.moved_at = window.moved_at or time.monotonic()
            admitted.set_result(None)
            return
        window.in_flight -= 1
        if not window.in_flight:
            del self._windows[method, allowance, user]


@dataclass
class Pool:
    slots: dict[Endpoint, Slot]  # empty if the client uses only HTTP
    windows: Windows = field(default_factory=Windows)
