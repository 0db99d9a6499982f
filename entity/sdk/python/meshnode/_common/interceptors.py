"""Runs handlers and steps inside the app's interceptors."""

import asyncio
import concurrent.futures
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack
from dataclasses import dataclass
from typing import Any, Literal

from . import django


@dataclass(frozen=True)
class CallInfo:
    """What an interceptor knows about the code that it surrounds."""

    type: Literal["method", "query", "step"]
    method: str
    """Such as "cart.Add", or "checkout/charge" for the step "charge" of the workflow "checkout"."""
    key: str
    """The entity's key, or the run's id."""
    metadata: Mapping[str, str]
    """Includes "traceparent" if the call is traced."""
    is_async: bool
    """Whether the function is an async def, on the event loop. A plain one has a thread."""


Interceptor = Callable[[CallInfo], AbstractContextManager[Any] | AbstractAsyncContextManager[Any]]
"""Returns the context manager in which a handler, with its Authorize, or a step's attempt runs.

The context manager shares its thread and context variables with the code inside it.
An async context manager needs info.is_async.
An interceptor can fail the call by raising, but cannot suppress the handler's exception.
"""


def checked(interceptors: Iterable[Interceptor]) -> tuple[Interceptor, ...]:
    if not isinstance(interceptors, list | tuple) or not all(map(callable, interceptors)):
        raise TypeError("interceptors: want a list of functions that return a context manager")
    return tuple(interceptors)


class Invocation:
    """One call of a handler or a step. The first interceptor is the outermost.

    Invariant: each interceptor is left in the thread in which it was entered.
    """

    __slots__ = ("_describe", "_interceptors", "_is_abandoned", "_rest")

    def __init__(
        self, interceptors: tuple[Interceptor, ...], describe: Callable[[bool], CallInfo]
    ) -> None:
        """describe takes CallInfo.is_async."""
        self._interceptors = interceptors
        self._describe = describe
        self._rest: concurrent.futures.Future[Any] | None = None  # what a thread waits for
        self._is_abandoned = False

    async def call_async(self, function: Callable[[], Awaitable[Any]]) -> Any:
        if not self._interceptors:
            return await _with_cleanup(function())
        return await _with_cleanup(_enter_async(self._interceptors, self._describe(True), function))

    async def call_plain(
        self,
        in_thread: Callable[[Callable[[], Any]], Awaitable[Any]],
        function: Callable[[], Any],
        complete: Callable[[Any], Coroutine[Any, Any, Any]],
    ) -> Any:
        """Call function in a thread. If its result is async, as a lambda's may be, pass that to
        complete on the event loop. The thread then waits inside the interceptors.
        """
        if not self._interceptors:
            result = await in_thread(function)
            return await _with_cleanup(complete(result)) if is_async(result) else result
        loop = asyncio.get_running_loop()

        def call() -> Any:
            if not is_async(result := function()):
                return result
            self._rest = asyncio.run_coroutine_threadsafe(_with_cleanup(complete(result)), loop)
            if self._is_abandoned:
                self._rest.cancel()
            try:
                return self._rest.result()
            except concurrent.futures.CancelledError:
                raise asyncio.CancelledError from None

        try:
            return await in_thread(lambda: _enter(self._interceptors, self._describe(False), call))
        finally:
            self._is_abandoned = True
            if self._rest:
                self._rest.cancel()


def is_async(result: Any) -> bool:
    return inspect.isawaitable(result) or inspect.isasyncgen(result)


async def _with_cleanup(work: Awaitable[Any]) -> Any:
    django.shared_connections.watch()
    has_failed = True
    try:
        result = await work
        has_failed = False
        return result
    finally:
        django.shared_connections.check_soon(has_failed)


def _enter(chain: tuple[Interceptor, ...], info: CallInfo, function: Callable[[], Any]) -> Any:
    if not chain:
        return function()
    with _plain_manager(chain[0](info), info):
        try:
            return _enter(chain[1:], info, function)
        except BaseException as error:
            suppressed = error
            raise
    raise suppressed


async def _enter_async(
    chain: tuple[Interceptor, ...], info: CallInfo, function: Callable[[], Awaitable[Any]]
) -> Any:
    if not chain:
        return await function()
    async with AsyncExitStack() as stack:
        manager = chain[0](info)
        if isinstance(manager, AbstractAsyncContextManager):
            await stack.enter_async_context(manager)
        else:
            stack.enter_context(_plain_manager(manager, info))
        try:
            return await _enter_async(chain[1:], info, function)
        except BaseException as error:
            suppressed = error
            raise
    raise suppressed


def _plain_manager(manager: Any, info: CallInfo) -> AbstractContextManager[Any]:
    if not isinstance(manager, AbstractContextManager):
        raise TypeError(
            f"an interceptor has returned {type(manager).__name__} for {info.method}; "
            "use @contextlib.contextmanager, or an async context manager if info.is_async"
        )
    return manager
