"""The private event loop of a workflow's instance."""

import asyncio
import contextvars
import itertools
import sys
import zlib
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from .._entity.context import running_loop
from .branch import Branch, current_branch
from .futures import Future, Gathering, NativeGathering
from .guards import EarlyWait, check_as_completed, is_in_comprehension_over_set
from .operation import Operation
from .outcome import Dropped

_MAX_CALLBACKS = 250_000  # after one event
_MAX_UNWINDS = 100  # of a coroutine that catches everything


if TYPE_CHECKING:
    _Base = Any  # the stubs would require all methods of a loop
else:
    _Base = asyncio.AbstractEventLoop


class Loop(_Base):  # type: ignore[misc]
    """Has neither a clock nor I/O, so its tasks only wait once its queue is empty.

    asyncio has no hooks for gather and wait, and replacing them would affect the whole process. So
    the loop recognizes them as the callers of its methods.

    Invariant: no callback runs after end is set.
    """

    def __init__(self, seed: str) -> None:
        self.end: dict[str, Any] | None = None  # the function's outcome
        # The seed keeps the hashes apart, because asyncio keeps the tasks of all loops in one set.
        self.numbers = itertools.count(zlib.crc32(seed.encode()) << 16)
        self._ready: deque[asyncio.Handle] = deque()
        self._branches: dict[Branch, asyncio.Handle] = {}  # the open ones, with their first steps
        self._coroutines: dict[Branch, Coroutine[Any, Any, Any]] = {}  # passed to create_task
        self.to_interrupt: dict[Branch, None] = {}  # see Branch.interrupt

    def add(self, branch: Branch) -> None:
        """Register a task directly after its creation, which has queued its first step."""
        self._branches[branch] = self._ready[-1]

    def remove(self, branch: Branch) -> None:
        self._branches.pop(branch, None)
        self._coroutines.pop(branch, None)
        self.to_interrupt.pop(branch, None)

    def _root(self) -> Branch | None:
        return next(iter(self._branches), None)

    def start_now(self, branch: Branch) -> None:
        """Run a new branch until it waits, so that operations begin in the order of the code."""
        if self.end is not None:
            return
        first_step = self._branches[branch]
        if caller := current_branch():
            asyncio._leave_task(self, caller)
        try:
            first_step._run()
        finally:
            first_step.cancel()
            if caller:
                asyncio._enter_task(self, caller)

    def refuse(self, mistake: str | None) -> None:
        if mistake:
            self.invalid(mistake)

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
                if not self._ready:
                    for branch in list(self.to_interrupt):
                        branch.interrupt()
                if not self._ready and (root := self._root()):
                    root.cancel_stalled_wait()
                if not self._ready or self.end is not None:
                    return
                if not (handle := self._ready.popleft()).cancelled():
                    with suppress(SystemExit, KeyboardInterrupt):  # its task has it too
                        handle._run()
            self.invalid("the function polls in a loop; await an operation instead")

    def close(self) -> None:
        self.invalid("the instance was dropped")
        with self._running():
            while self._branches:
                coroutine = self._branches.popitem()[0].coroutine
                with suppress(BaseException):
                    for _ in range(_MAX_UNWINDS):
                        coroutine.throw(Dropped())
            for unstarted in self._coroutines.values():  # avoids the warning "never awaited"
                with suppress(BaseException):
                    unstarted.close()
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
        future: Future[Any] = Future(loop=self)
        caller = sys._getframe(1)
        if caller.f_code is asyncio.shield.__code__:
            self.invalid("asyncio.shield does not protect operations; pass shield=True instead")
        elif caller.f_globals is vars(asyncio.tasks) and caller.f_code.co_name == "_wait":
            future.awaits = caller.f_locals["fs"]
            if caller.f_locals["return_when"] != asyncio.ALL_COMPLETED and self.end is None:
                self._watch(EarlyWait(future))
        return future

    def note_as_completed(self, future: Future[Any]) -> None:
        self.refuse(check_as_completed(future))

    def _watch(self, wait: EarlyWait) -> None:
        if branch := current_branch():
            if branch.early_wait:
                self.refuse(branch.early_wait.check_next(wait))
            branch.early_wait = wait

    def create_task(self, awaitable: Awaitable[Any], **options: Any) -> Branch:
        frame: Any = sys._getframe(1)
        # These start coroutines in the order of their addresses, which would mix up results.
        while frame.f_globals is vars(asyncio.tasks):
            if frame.f_code.co_name in ("wait", "as_completed", "__init__"):
                self.invalid(
                    "asyncio.as_completed and asyncio.wait start coroutines in a random order; "
                    "pass each to asyncio.create_task first"
                )
            frame = frame.f_back
        parent = current_branch() or self._root()
        if not parent:
            raise Dropped
        options.pop("eager_start", None)
        task = Branch(
            parent.instance, parent, parent.next_name("task"), lambda: awaitable, **options
        )
        task.from_set = is_in_comprehension_over_set()
        if isinstance(awaitable, Future):
            awaitable.claim()
        if isinstance(awaitable, Operation):
            task.adopt(awaitable)
        elif isinstance(awaitable, Coroutine):
            self._coroutines[task] = awaitable
            parent.combinators.pop(awaitable, None)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if "handle" in context:  # the others concern futures that nobody has awaited
            self.invalid(f"a callback has raised {context['exception']!r}")

    def get_debug(self) -> bool:
        """Each new future calls this, even one that does not come from create_future."""
        caller = sys._getframe(1)
        module = caller.f_globals.get("__name__", "")
        if caller.f_code is NativeGathering.__init__.__code__:
            gathering = caller.f_locals["self"]
            Gathering.adopt(gathering, caller.f_locals["children"], self)
            if branch := current_branch():
                gathering.expect_await(branch)
        elif not module.startswith(("asyncio.", Future.__module__)):
            self.invalid(
                "asyncio.Future() and asyncio.Task() would not replay in the same order; "
                "use asyncio.Event, the loop's create_future, or asyncio.create_task"
            )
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
