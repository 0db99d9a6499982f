"""Gives Django's database connections the cleanup that its own requests get.

A connection that the database has dropped would otherwise fail every later call of its thread.
"""

import asyncio
import contextvars
import math
import sys
import time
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

    def check_soon(self, has_failed: bool) -> None:
        """Call it after an async handler or step, which may also have caught an error itself."""
        if not _is_in_use():
            return
        if self._task and not self._task.done() and self._task.get_loop().is_running():
            return
        if has_failed or time.monotonic() - self._checked > _CHECK_INTERVAL:
            self._checked = time.monotonic()
            close = import_module("asgiref.sync").sync_to_async(_close_old_connections)
            self._task = contextvars.Context().run(asyncio.ensure_future, close(only_failed=True))


shared_connections = _SharedConnections()
