"""Keeps a connection responsive while handlers block its event loop."""

import asyncio
import contextvars
import time
from collections import deque
from collections.abc import Callable
from typing import Literal, NamedTuple

# A turn is slow if it takes longer than this, in seconds.
_SLOW_TURN = 0.002
_SLOW_TURN_PER_TASK = 0.0005
# A small call takes several turns of the loop, and perhaps a thread, so it gets this pause between
# two large ones, in seconds.
_LARGE_PAUSE = 0.001
# Handlers run only after their turn has been filled, so it cannot end early if they become slow.
_MAX_TURN_TASKS = 16
# Callers choose the names of methods, so they must not pile up.
_MAX_QUICK_NAMES = 1000

# "nested" tasks hold up a running handler, so they go first. "large" calls take long to parse, so
# others overtake them.
Lane = Literal["nested", "call", "large"]


class Task(NamedTuple):
    """Something that runs a handler's code: the start of a call, or the answer to its request."""

    # Tasks with the same name are expected to take about the same time. A large call has none.
    name: str | None
    # A canceled task does nothing, and so says nothing about its name.
    is_canceled: Callable[[], bool]
    # It makes the handler run in the next iteration of the event loop.
    run: Callable[[], None]


class Scheduler:
    """Runs tasks in short turns of the event loop.

    Between two turns, the process writes its results, and reads pings and cancellations. Tasks that
    have been quick share a turn, and any other task has one to itself.

    Invariant: while a task is queued, a turn is open or scheduled, or the pause before a large call
    is running.
    """

    def __init__(self, flush: Callable[[bool], None]) -> None:
        """flush is called at the end of each turn, with whether that was slow."""
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        # Callbacks must not keep a handler's scope alive.
        self._no_variables = contextvars.Context()
        self._lanes: dict[Lane, deque[Task]] = {
            "nested": deque(),
            "call": deque(),
            "large": deque(),
        }
        self._quick_names: set[str | None] = set()
        self._busy = False  # a turn is open or scheduled
        self._pause: asyncio.TimerHandle | None = None

    def add(self, lane: Lane, task: Task) -> None:
        self._lanes[lane].append(task)

    def clear(self) -> None:
        for tasks in self._lanes.values():
            tasks.clear()

    def run(self) -> None:
        """Start a turn now, unless one is about to start anyway."""
        if not self._busy:
            self._start_turn()

    def _start_turn(self) -> None:
        began = time.perf_counter()
        names: list[str | None] = []
        while len(names) < _MAX_TURN_TASKS:
            tasks = self._lanes["nested"] or self._lanes["call"]
            if not tasks:
                break
            if tasks[0].is_canceled():
                tasks.popleft()
                continue
            quick = tasks[0].name in self._quick_names
            if names and not quick:
                break
            task = tasks.popleft()
            names.append(task.name)
            task.run()
            if not quick:
                break

        self._busy = bool(names)
        if names:
            self._loop.call_soon(self._end_turn, names, began, context=self._no_variables)
        if self._lanes["large"] and self._pause is None and None not in names:
            self._pause = self._loop.call_later(
                _LARGE_PAUSE, self._admit_large, context=self._no_variables
            )

    def _admit_large(self) -> None:
        self._pause = None
        if self._lanes["large"]:
            self._lanes["call"].append(self._lanes["large"].popleft())
            self.run()

    def _end_turn(self, names: list[str | None], began: float) -> None:
        slow = time.perf_counter() - began > _SLOW_TURN + _SLOW_TURN_PER_TASK * len(names)
        if len(self._quick_names) >= _MAX_QUICK_NAMES:
            self._quick_names.clear()
        if slow:
            self._quick_names.difference_update(names)
        else:
            self._quick_names.update(names)
            self._quick_names.discard(None)

        self._flush(slow)
        if any(self._lanes.values()):
            # The loop then reads the socket before the next handler runs.
            self._loop.call_soon(self._start_turn, context=self._no_variables)
        else:
            self._busy = False
