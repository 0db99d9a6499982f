"""Gives Django's database connections the cleanup that its own requests get.

A connection that the database has dropped would otherwise fail every later call of its thread.
"""

import asyncio
import contextvars
import math
import sys
import time
import weakref
from collections.abc import Callable
from importlib import import_module
from typing import Any, TypeVar

from .errors import log

T = TypeVar("T")

_CHECK_INTERVAL = 1.0  # seconds


def _is_in_use() -> bool:
    registry = sys.modules.get("django.apps")
    return "django.db" in sys.modules and getattr(getattr(registry, "apps", None), "ready", False)


def with_cleanup(function: Callable[[], T]) -> T:
    """Call a plain handler or step. Like a request, it follows the setting CONN_MAX_AGE."""
    _close_old_connections()
    try:
        return function()
    finally:
        _close_old_connections()


def _close_old_connections(only_failed: bool = False) -> None:
    if not _is_in_use():
        return
    try:
        for connection in sys.modules["django.db"].connections.all():
            if connection.connection and (connection.errors_occurred or not only_failed):
                connection.close_if_unusable_or_obsolete()
    except Exception:  # The handler's outcome stands.
        log.exception("cannot close a database connection of Django")


class _SharedConnections:
    """Async code shares the connections of one thread, so those are closed only after errors."""

    def __init__(self) -> None:
        self._checked = -math.inf
        self._task: asyncio.Future[Any] | None = None
        self._all: list[weakref.ref[Any]] | None = None  # None until Django is in use

    def watch(self) -> None:
        """Call it before an async handler or step."""
        if self._all is None and _is_in_use():
            self._all = []
            import_module("django.db.backends.signals").connection_created.connect(self._add)

    def _add(self, connection: Any, **_: Any) -> None:
        if self._all is not None and weakref.ref(connection) not in self._all:
            self._all.append(weakref.ref(connection, self._all.remove))

    def _request_health_checks(self) -> None:
        """Reach the threads of executors, as with asyncio.to_thread, before their next query."""
        for reference in list(self._all or ()):
            connection = reference()
            if connection and connection.errors_occurred and not connection.in_atomic_block:
                connection.health_check_enabled = True
                connection.health_check_done = False

    def check_soon(self, has_failed: bool) -> None:
        """Call it after an async handler or step, which may also have caught an error itself."""
        if not _is_in_use():
            return
        if self._task and not self._task.done() and self._task.get_loop().is_running():
            return
        if has_failed or time.monotonic() - self._checked > _CHECK_INTERVAL:
            self._checked = time.monotonic()
            self._request_health_checks()
            close = import_module("asgiref.sync").sync_to_async(_close_old_connections)
            self._task = contextvars.Context().run(asyncio.ensure_future, close(only_failed=True))


shared_connections = _SharedConnections()
