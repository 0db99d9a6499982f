"""Runs the async client for blocking callers, on a thread that they cannot see.

gevent turns threads into greenlets, which would all share a running event loop. So the loop has a
real thread there too.
"""

import asyncio
import contextvars
import functools
import importlib
import os
import queue
import sys
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any, TypeVar

from .._entity.context import running_loop
from .._entity.handling import scope
from .._workflow.attempt import current_attempt
from .._workflow.loop import Loop
from .._workflow.outcome import Dropped
from .requests import CLIENT_IN_WORKFLOW
from .token import run_blocking

T = TypeVar("T")

_starting: dict[int, threading.Lock] = {}  # by process, because a fork may copy one that is held


def _gevent() -> Any:
    """Return the package gevent if it has replaced the threads, and otherwise None."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_module_patched("threading") else None


class _Inbox:
    """Carries messages from the loop to one blocking caller. Only that caller may get them."""

    def __init__(self) -> None:
        self._queue: Any = queue.SimpleQueue()
        self.put: Callable[[Any], None] = self._queue.put
        if gevent := _gevent():
            self._queue = importlib.import_module("gevent.queue").Queue()
            in_callers_thread = gevent.get_hub().loop.run_callback_threadsafe
            self.put = functools.partial(in_callers_thread, self._queue.put)

    def get(self) -> Any:
        while True:
            with suppress(queue.Empty):  # gevent takes a wait without a timeout for a deadlock.
                return self._queue.get(timeout=3600)

    async def run(self, function: Callable[[], Any]) -> Any:
        """Have the caller run a function, the next time that it waits."""
        loop = asyncio.get_running_loop()
        future = loop.create_future()

        def settle(setter: Callable[[Any], None], value: Any) -> None:
            if not future.done():
                setter(value)

        def job() -> None:
            try:
                loop.call_soon_threadsafe(settle, future.set_result, function())
            except StopIteration as error:  # A future refuses it.
                loop.call_soon_threadsafe(settle, future.set_exception, RuntimeError(error))
            except Exception as error:
                loop.call_soon_threadsafe(settle, future.set_exception, error)

        self.put(job)
        return await future


@functools.cache
def _loop(pid: int) -> asyncio.AbstractEventLoop:
    """Return the event loop of all blocking clients. A forked process needs its own."""
    importlib.import_module(".http", __package__)  # gevent's import locks cannot span threads.
    inbox = _Inbox()

    def run() -> None:
        loop = asyncio.new_event_loop()
        inbox.put(loop)
        loop.run_forever()

    if gevent := _gevent():
        gevent.monkey.get_original("_thread", "start_new_thread")(run, ())
    else:
        threading.Thread(target=run, name="meshnode-client", daemon=True).start()
    loop: asyncio.AbstractEventLoop = inbox.get()
    return loop


def _refuse_to_block(awaitable: Awaitable[Any]) -> None:
    current = scope.get()
    attempt = current_attempt.get()
    caller = running_loop()
    in_async_handler = current and current.run.loop is caller
    in_async_step = attempt and attempt._loop is caller
    if in_async_handler or in_async_step or isinstance(caller, Loop):
        if isinstance(awaitable, Coroutine):
            awaitable.close()
        if isinstance(caller, Loop):
            caller.invalid(CLIENT_IN_WORKFLOW)
            raise Dropped
        raise RuntimeError(
            "Client would block the event loop that serves the entities; "
            "in an async handler or step, use AsyncClient"
        )


def _wait(awaitable: Awaitable[T], inbox: _Inbox | None = None) -> T:
    _refuse_to_block(awaitable)
    pid = os.getpid()
    with _starting.setdefault(pid, threading.Lock()):
        loop = _loop(pid)
    messages = inbox or _Inbox()
    started: list[asyncio.Future[T]] = []

    def start() -> None:
        run_blocking.set(messages.run)
        started.append(asyncio.ensure_future(awaitable))
        started[0].add_done_callback(lambda _: messages.put(None))

    loop.call_soon_threadsafe(start, context=contextvars.copy_context())
    try:
        while job := messages.get():
            job()
    except BaseException:  # such as KeyboardInterrupt
        loop.call_soon_threadsafe(lambda: started[0].cancel())
        raise
    return started[0].result()


def _iterate(source: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    inbox = _Inbox()  # A watch may need a token between two items.
    while True:
        try:
            item = _wait(anext(source), inbox)
        except StopAsyncIteration:
            return
        try:
            yield item
        except GeneratorExit:
            if not sys.is_finalizing():  # the loop's thread no longer runs then
                # The garbage collector may get here on the loop's own thread, so this must not
                # wait.
                _loop(os.getpid()).call_soon_threadsafe(asyncio.ensure_future, source.aclose())
            raise
