"""Calls a run's Authorize and its handler, on the event loop or in a thread."""

import contextvars
import inspect
from collections.abc import Awaitable, Callable, Generator
from contextlib import aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .._common.interceptors import CallInfo, Interceptor, Invocation, is_async
from . import threads
from .authorize import Guard
from .context import Context

if TYPE_CHECKING:
    from .run import Run


@dataclass
class Scope:
    """Invariant: only context variables refer to it, so it outlives its handler only if a task or a
    callback does.
    """

    run: "Run"


scope: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("meshnode", default=None)


class Handling:
    """Invariant: the handler starts only after the guard, if there is one, has admitted it."""

    __slots__ = ("_arguments", "_ctx", "_guard", "_handles", "_run")

    def __init__(
        self, run: "Run", ctx: Context[Any], arguments: tuple[Any, ...], handles: dict[str, Any]
    ) -> None:
        self._run = run
        self._ctx = ctx
        self._arguments = arguments
        self._handles = handles
        self._guard = Guard(run, arguments) if run.is_guarded else None

    async def call(self, interceptors: tuple[Interceptor, ...]) -> Any:
        """Return the handler's reply."""
        invocation = Invocation(interceptors, self._describe)
        if self._run.method.is_async:
            return await invocation.call_async(self._call_async)
        if self._guard and self._guard.is_async:  # otherwise they share a thread
            await invocation.call_async(self._guard.admit)
            self._guard = None
        return await invocation.call_plain(self._in_thread, self._call_plain, self._complete)

    def _describe(self, is_async: bool) -> CallInfo:
        call = self._run.call
        return CallInfo(
            "query" if self._run.method.is_query else "method",
            call["method"],
            call["key"],
            call.get("metadata") or {},
            is_async,
        )

    def _call_handler(self) -> Any:
        return self._run.method.handler(self._ctx, *self._arguments, **self._handles)

    async def _call_async(self) -> Any:
        if self._guard:
            await self._guard.admit()
        return await self._complete(self._call_handler())

    async def _complete(self, result: Any) -> Any:
        if not inspect.isasyncgen(result):
            return await result
        async with aclosing(result):
            async for chunk in result:
                await self._ctx.chunk(chunk)
        return None

    def _in_thread(self, function: Callable[[], Any]) -> Awaitable[Any]:
        def work() -> Any:
            try:
                return function()
            finally:
                scope.set(None)

        return threads.pools[bool(self._handles), self._run.method.is_query].call(self._run, work)

    def _call_plain(self) -> Any:
        run = self._run
        if self._guard:
            self._guard.admit_in_thread()
        result = self._call_handler()
        if isinstance(result, Generator):
            result = threads.drain(self._ctx, result)
        if not is_async(result):
            run.returned = True  # other threads go on before the event loop learns of it
            run.abandoned = run.abandoned or run.operations.awaited()
        return result
