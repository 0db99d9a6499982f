"""The private event loop of a workflow's instance."""

import asyncio
import contextvars
import itertools
import sys
import zlib
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar

from .._entity.context import running_loop

T = TypeVar("T")

_MAX_CALLBACKS = 250_000  # after one event
_MAX_UNWINDS = 100  # of a coroutine that catches everything


class Dropped(BaseException):
    """Unwinds the coroutines of a dropped instance.

    Python cannot free them without running their finally blocks.
    """


class _Numbered:
    """Hashes by order of creation instead of by address, so that the sets of asyncio.wait have the
    same order in each execution.
    """

    def __init__(self, *args: Any, loop: "Loop", **options: Any) -> None:
        self._number = next(loop.numbers)
        super().__init__(*args, **{**options, "loop": loop})

    def __hash__(self) -> int:
        return self._number


class _Task(_Numbered, asyncio.Task[Any]):
    pass


class Future(_Numbered, asyncio.Future[T]):
    awaited = False

    def add_done_callback(self, *args: Any, **options: Any) -> None:
        self.awaited = True
        super().add_done_callback(*args, **options)


if TYPE_CHECKING:

    class Operation(Future[T], Coroutine[Any, Any, T]):
        """A future that create_task accepts too."""

    _Base = Any  # the stubs would require all methods of a loop
else:
    Operation = Future
    _Base = asyncio.AbstractEventLoop


class Loop(_Base):  # type: ignore[misc]
    """Has neither a clock nor I/O, so its tasks only wait once its queue is empty.

    Invariant: no callback runs after end is set.
    """

    def __init__(self, seed: str) -> None:
        self.end: dict[str, Any] | None = None  # the function's outcome
        # The seed keeps the hashes apart, because asyncio keeps the tasks of all loops in one set.
        self.numbers = itertools.count(zlib.crc32(seed.encode()) << 16)
        self._ready: deque[asyncio.Handle] = deque()
        self._tasks: dict[_Task, Any] = {}  # the unfinished ones, with their coroutines

    def invalid(self, detail: str) -> Any:
        """Pause the run, and return a future that never completes.

        The function could catch an exception.
        """
        if self.end is None:
            self.end = {"invalid": detail.encode(errors="replace").decode()}
        return self.create_future()

    @contextmanager
    def _running(self) -> Iterator[None]:
        outer = running_loop()
        asyncio._set_running_loop(self)
        try:
            yield
        finally:
            asyncio._set_running_loop(outer)

    def run(self, first: Callable[..., object], *args: Any) -> None:
        """Call first, and then run the tasks until all wait.

        Do not call it from a task, because tasks cannot nest.
        """
        with self._running():
            first(*args)
            for _ in range(_MAX_CALLBACKS):
                if not self._ready or self.end is not None:
                    return
                if not (handle := self._ready.popleft()).cancelled():
                    with suppress(SystemExit, KeyboardInterrupt):  # its task has it too
                        handle._run()
            self.invalid("the function polls in a loop; await an operation instead")

    def close(self) -> None:
        self.invalid("the instance was dropped")
        with self._running():
            while self._tasks:
                coroutine = self._tasks.popitem()[1]
                with suppress(BaseException):
                    for _ in range(_MAX_UNWINDS):
                        coroutine.throw(Dropped())
        self._ready.clear()

    def call_soon(
        self,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        if running_loop() is not self:
            self.invalid(
                "a step or another task has woken the function; "
                "a step passes on what it learns only by returning it"
            )
        self._ready.append(handle := asyncio.Handle(callback, args, self, context))
        return handle

    def create_future(self) -> Any:
        return Future(loop=self)

    def create_task(self, awaitable: Awaitable[Any], **options: Any) -> _Task:
        async def wait() -> Any:
            return await awaitable

        frame: Any = sys._getframe(1)
        # These start coroutines in the order of their addresses, which would mix up results.
        while frame.f_globals is vars(asyncio.tasks):
            if frame.f_code.co_name in ("wait", "as_completed", "__init__"):
                self.invalid(
                    "asyncio.as_completed and asyncio.wait start coroutines in a random order; "
                    "pass each to asyncio.create_task first"
                )
            frame = frame.f_back
        coroutine = wait() if asyncio.isfuture(awaitable) else awaitable
        task = _Task(coroutine, loop=self, **options)
        self._tasks[task] = coroutine
        task.add_done_callback(self._tasks.pop)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if "handle" in context:  # the others concern futures that nobody has awaited
            self.invalid(f"a callback has raised {context['exception']!r}")

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def call_later(self, *_: Any, **__: Any) -> Any:
        return self.invalid(
            "the function uses a timer, such as asyncio.sleep or a timeout; "
            "use run.sleep, or the timeout of a step or a signal"
        )

    def time(self) -> float:
        self.call_later()
        return 0

    def run_in_executor(self, *_: Any, **__: Any) -> Any:
        return self.invalid("the function uses a thread or I/O; do that in a step")

    def is_closed(self) -> bool:
        return False

    call_at = call_later
    call_soon_threadsafe = getaddrinfo = run_in_executor
    create_connection = create_unix_connection = run_in_executor
    create_datagram_endpoint = create_server = run_in_executor
    add_reader = add_writer = run_in_executor
    sock_connect = sock_recv = sock_sendall = run_in_executor
    subprocess_exec = subprocess_shell = run_in_executor
