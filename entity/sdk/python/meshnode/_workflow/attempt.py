"""One attempt of a step."""

import asyncio
import concurrent.futures
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Literal

from .._common import django
from .._common.errors import EffectError
from .._common.hints import export
from .._common.interceptors import Invocation
from .._entity.context import running_loop

StopReason = Literal["canceled", "shutdown", "timeout"]

# Steps may wait for handlers, so they cannot share their pool.
_threads = concurrent.futures.ThreadPoolExecutor(1024, "meshnode-step")


class Attempt:
    """One attempt of a step.

    id is the same in all its attempts, so use it as an idempotency key. attempt counts from 1.

    When a step should stop, an async one gets CancelledError. A plain one can poll cancelled, or
    wait for the event stopping. If the reason is "canceled" or "shutdown", a result that it still
    returns counts. With "timeout", which includes a lost connection, the node has stopped waiting.

    If the run is traced, metadata has the traceparent of this attempt, which the clients pass on.
    """

    def __init__(
        self,
        id: str,
        attempt: int,
        emit: Callable[[bytes], Awaitable[None]],
        metadata: dict[str, str] | None = None,
    ) -> None:
        self.id = id
        self.attempt = attempt
        self.reason: StopReason | None = None
        self.stopping = threading.Event()
        self.metadata = metadata or {}
        self._emit = emit
        self._loop = asyncio.get_running_loop()
        self._ended = False
        self._invalid: str | None = None  # replaces the outcome, even if the step catches the error
        self._task: asyncio.Task[Any] | None = None  # set while it awaits an async step

    @property
    def cancelled(self) -> bool:
        """Whether the step should stop, or has ended."""
        return self._ended or self.reason is not None

    def __str__(self) -> str:
        return self.id  # so that it stays stable if it is mistaken for the id

    def emit(self, event: Any) -> Any:
        """Send a transient event to the run's subscribers.

        In an async step, await it to keep pace with the node.
        """

        async def on_loop() -> None:
            await self.emit(event)

        if self._ended:
            raise EffectError("emit was used after the step's attempt had ended")
        if running_loop() is self._loop:
            return self._emit(export(event, "event"))
        future = asyncio.run_coroutine_threadsafe(on_loop(), self._loop)
        return asyncio.wrap_future(future) if running_loop() else future.result()

    def _interrupt(self, reason: StopReason) -> None:
        """Tell the step to stop. Its outcome still counts."""
        if self.reason is None:
            self.reason = reason
            self.stopping.set()
            if self._task:
                self._task.cancel(reason)

    def _abandon(self) -> None:
        """End it without an outcome. The caller cancels its task."""
        self._ended = True
        self._task = None
        self._interrupt("timeout")


current_attempt: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar(
    "meshnode.attempt", default=None
)


async def invoke(function: Callable[..., Any], attempt: Attempt, invocation: Invocation) -> Any:
    def call() -> Any:
        try:
            return function(attempt) if takes_attempt else function()
        except (StopIteration, GeneratorExit) as error:  # a future cannot carry these
            raise RuntimeError(f"the step raised {type(error).__name__}") from error

    takes_attempt = False
    with suppress(ValueError):  # some built-in functions have no signature
        takes_attempt = any(
            p.default is p.empty and p.kind <= p.POSITIONAL_OR_KEYWORD
            for p in inspect.signature(function).parameters.values()
        )
    if inspect.iscoroutinefunction(function):
        return await invocation.call_async(lambda: _complete(attempt, call()))
    return await invocation.call_plain(_in_thread, call, partial(_complete, attempt))


def _in_thread(function: Callable[[], Any]) -> Awaitable[Any]:
    job = partial(contextvars.copy_context().run, django.with_cleanup, function)
    return asyncio.get_running_loop().run_in_executor(_threads, job)


async def _complete(attempt: Attempt, result: Any) -> Any:
    if not inspect.isawaitable(result):
        return result
    if attempt.reason and inspect.iscoroutine(result):  # it was interrupted in the thread
        result.close()
        raise asyncio.CancelledError
    attempt._task = asyncio.current_task()
    try:
        return await result
    finally:
        attempt._task = None
