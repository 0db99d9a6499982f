"""Keeps a handler from committing only a part of its work."""

import asyncio
import concurrent.futures
import contextvars
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

# asyncio cannot tell when a handler's tasks are all blocked. This many iterations of the event loop
# carry a start or a result through several levels of gather, wait_for and TaskGroup.
_SETTLING_ITERATIONS = 16


async def run_ready_tasks(variable: contextvars.ContextVar[Any], value: object) -> None:
    """Let the tasks in which a variable has a value run until they block."""
    # Only asyncio's own loop has this queue. It saves iterations, in which other handlers run.
    ready = getattr(asyncio.get_running_loop(), "_ready", None)
    for _ in range(_SETTLING_ITERATIONS):
        if ready is not None and all(h._context.get(variable) is not value for h in ready.copy()):
            return
        await asyncio.sleep(0)


class Operations:
    """The operations of one handler. Other threads may use `waiting`, `external` and `awaited`.

    Invariant: the handler gets a failure only while no other operation is in flight. So a gather
    that fails leaves nothing pending, whichever of its operations has failed.
    """

    __slots__ = (
        "_batch",
        "_calls",
        "_external",
        "_held",
        "_releaser",
        "_requests",
        "_tasks",
        "_waiting",
    )

    def __init__(self) -> None:
        # Each has its name if it is a read. Those that are done are removed lazily.
        self._requests: deque[tuple[asyncio.Future[Any], str | None]] = deque()
        self._external: set[concurrent.futures.Future[None]] = set()
        self._waiting: list[str] = []
        self._tasks: dict[asyncio.Task[Any], str] = {}  # with their latest operations
        self._held: dict[asyncio.Future[Any], Exception] = {}
        self._releaser: asyncio.Task[None] | None = None
        self._calls: set[asyncio.Future[Any]] = set()  # to participants, and in flight
        self._batch: asyncio.Event | None = None

    def add_call(self, answer: "asyncio.Future[Any]") -> asyncio.Event:
        """Return an event that is set once this call and those that overlap it have ended.

        A task may raise on seeing a reply, and the others must have theirs by then.
        """
        self._batch = self._batch or asyncio.Event()
        self._calls.add(answer)
        answer.add_done_callback(self._end_call, context=contextvars.Context())
        return self._batch

    def _end_call(self, answer: "asyncio.Future[Any]") -> None:
        self._calls.discard(answer)
        if self._batch and not self._calls:
            self._batch.set()
            self._batch = None

    def add(self, name: str, future: "asyncio.Future[Any]", is_read: bool) -> None:
        """Track a request to the node. Unlike a read, a write needs nobody to wait for it."""
        while self._requests and self._requests[0][0].done():
            self._requests.popleft()
        self._requests.append((future, name if is_read else None))

    def add_task(self, name: str) -> None:
        """Note that the current task does a part of the handler's work."""
        if task := asyncio.current_task():
            self._tasks[task] = name

    @contextmanager
    def waiting(self, name: str) -> Iterator[None]:
        """Keep an operation pending while a thread or a client waits for it."""
        self._waiting.append(name)
        try:
            yield
        finally:
            self._waiting.remove(name)

    @contextmanager
    def external(self) -> Iterator[None]:
        """Hold failures back while a client's request is in flight."""
        done: concurrent.futures.Future[None] = concurrent.futures.Future()
        self._external.add(done)
        try:
            yield
        finally:
            self._external.remove(done)
            done.set_result(None)

    def awaited(self) -> str | None:
        """Name an operation that a thread or a client waits for."""
        return next(iter(self._waiting.copy()), None)

    def unanswered_read(self) -> str | None:
        for future, name in self._requests:
            if name and not future.done():
                return name
        return None

    def take_tasks(self) -> "dict[asyncio.Task[Any], str]":
        """Return and forget the tasks that have used the context, other than the current one."""
        tasks = self._tasks
        self._tasks = {}
        if tasks and (current := asyncio.current_task()):
            tasks.pop(current, None)
        return tasks

    def fail(self, future: "asyncio.Future[Any]", error: Exception) -> None:
        """Fail an operation once no other is in flight."""
        self._held[future] = error
        self._end_call(future)
        if self._releaser:
            self._releaser.cancel()  # it may be waiting for this operation
        self._releaser = contextvars.Context().run(lambda: asyncio.create_task(self._release()))

    async def raise_in_turn(self, error: Exception) -> None:
        """Like fail, for a client's request."""
        future = asyncio.get_running_loop().create_future()
        self.fail(future, error)
        await future

    async def _release(self) -> None:
        quiet = 0
        while quiet < _SETTLING_ITERATIONS:
            latest = self._requests[-1] if self._requests else None
            busy = [f for f, _ in self._requests if not f.done() and f not in self._held]
            busy += map(asyncio.wrap_future, self._external.copy())
            await (asyncio.wait(busy) if busy else asyncio.sleep(0))
            has_new_request = self._requests and self._requests[-1] is not latest
            quiet = 0 if busy or has_new_request else quiet + 1
        for future, error in self._held.items():
            if not future.done():
                future.set_exception(error)
        self._held.clear()
        self._releaser = None
