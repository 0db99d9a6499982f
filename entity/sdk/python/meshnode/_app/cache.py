"""Keeps what handlers leave in ctx.cache."""

import asyncio
import time
from collections import OrderedDict
from typing import Any, NamedTuple

_MAX_CACHED = 1000  # entities
_MAX_CACHED_SIZE = 64 << 20  # bytes of JSON
_CACHE_IDLE = 300.0  # seconds


class _Cached(NamedTuple):
    id: int  # of the call that has left it
    value: Any
    size: int
    expiry: float


class Cache:
    """The values of ctx.cache by kind and key.

    Invariant: the entries are in the order of their expiry, and _size is the sum of their sizes.
    """

    def __init__(self) -> None:
        self._entries: OrderedDict[tuple[str, str], _Cached] = OrderedDict()
        self._size = 0
        self._timer: asyncio.TimerHandle | None = None

    def take(self, key: tuple[str, str], predecessor: int | None) -> Any:
        entry = self._remove(key)
        return entry.value if entry and entry.id == predecessor else None

    def put(self, key: tuple[str, str], id: int, value: Any, size: int) -> None:
        """A value cannot be measured, so size is that of the state from which it is derived."""
        self._remove(key)
        self._entries[key] = _Cached(id, value, size, time.monotonic() + _CACHE_IDLE)
        self._size += size
        while len(self._entries) > _MAX_CACHED or self._size > _MAX_CACHED_SIZE:
            self._remove(next(iter(self._entries)))
        if self._timer is None:
            self._evict_idle()

    def clear(self) -> None:
        self._entries.clear()
        self._size = 0

    def _remove(self, key: tuple[str, str]) -> _Cached | None:
        entry = self._entries.pop(key, None)
        if entry:
            self._size -= entry.size
        return entry

    def _evict_idle(self) -> None:
        while self._entries and next(iter(self._entries.values())).expiry <= time.monotonic():
            self._remove(next(iter(self._entries)))
        self._timer = None
        if self._entries:
            self._timer = asyncio.get_running_loop().call_later(_CACHE_IDLE / 4, self._evict_idle)
