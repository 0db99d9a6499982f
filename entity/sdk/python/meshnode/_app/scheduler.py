"""Keeps a connection responsive while handlers block its event loop."""

import asyncio
import contextvars
import time
from collections import deque
from collections.abc import Callable
from itertools import groupby
from operator import attrgetter
from typing import Literal, NamedTuple

# A turn starts tasks until their expected time fills its slice, in seconds. The slice is as long
# as other code kept the previous turn waiting, within these bounds. So tasks get a share of a busy
# loop.
_MIN_SLICE = 0.005
_MAX_SLICE = 0.05
# A small call takes several turns of the loop, and perhaps a thread, so it gets this pause between
# two large ones, in seconds.
_LARGE_PAUSE = 0.001
# Handlers run only after their turn has been filled, so it cannot end early if they become slow.
# Each therefore counts as taking at least this long.
_MIN_COST = _MIN_SLICE / 16
# Callers choose the names of methods, so they must not pile up.
_MAX_NAMES = 1000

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

    Between two turns, the process writes its results, and reads pings and cancellations.

    A lap is a turn's consecutive tasks with one name. The handlers of each lap run between two
    callbacks that read the clock. So other callbacks do not count against them.

    Invariant: while a task is queued, a turn is open or scheduled, or the pause before a large call
    is running.
    """

    def __init__(self, flush: Callable[[bool], None]) -> None:
        """flush is called at the end of each turn, with whether the loop is slow."""
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        # Callbacks must not keep a handler's scope alive.
        self._no_variables = contextvars.Context()
        self._lanes: dict[Lane, deque[Task]] = {
            "nested": deque(),
            "call": deque(),
            "large": deque(),
        }
        self._costs: dict[str | None, float] = {}  # the latest time of one task, by its name
        self._slice = _MIN_SLICE
        self._turn_began = self._lap_began = 0.0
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

    def _take_tasks(self) -> list[Task]:
        taken: list[Task] = []
        left = self._slice
        while tasks := self._lanes["nested"] or self._lanes["call"]:
            if tasks[0].is_canceled():
                tasks.popleft()
                continue
            left -= self._costs.get(tasks[0].name, self._slice)
            if taken and left < 0:
                break
            taken.append(tasks.popleft())
        return taken

    def _soon(self, callback: Callable[..., None], *arguments: object) -> None:
        self._loop.call_soon(callback, *arguments, context=self._no_variables)

    def _start_turn(self) -> None:
        laps = [
            (name, list(tasks)) for name, tasks in groupby(self._take_tasks(), attrgetter("name"))
        ]
        self._busy = bool(laps)
        if laps:
            self._soon(self._begin_laps)
        for name, tasks in laps:
            for task in tasks:
                if not task.is_canceled():  # An earlier answer may have finished its call.
                    task.run()
            self._soon(self._end_turn if tasks is laps[-1][1] else self._end_lap, name, len(tasks))
        self._lap_began = time.perf_counter()
        has_large = any(name is None for name, _ in laps)
        if self._lanes["large"] and self._pause is None and not has_large:
            self._pause = self._loop.call_later(
                _LARGE_PAUSE, self._admit_large, context=self._no_variables
            )

    def _admit_large(self) -> None:
        self._pause = None
        if self._lanes["large"]:
            self._lanes["call"].append(self._lanes["large"].popleft())
            self.run()

    def _begin_laps(self) -> None:
        now = time.perf_counter()
        self._slice = min(max(now - self._lap_began, _MIN_SLICE), _MAX_SLICE)
        self._turn_began = self._lap_began = now

    def _end_lap(self, name: str | None, count: int) -> None:
        """Record the time of consecutive tasks with one name."""
        now = time.perf_counter()
        if len(self._costs) >= _MAX_NAMES:
            self._costs.clear()
        if name is not None:
            self._costs[name] = max((now - self._lap_began) / count, _MIN_COST)
        self._lap_began = now

    def _end_turn(self, name: str | None, count: int) -> None:
        self._end_lap(name, count)
        took = self._lap_began - self._turn_began
        self._flush(max(took, self._slice) > _MIN_SLICE)
        if not any(self._lanes.values()):
            self._busy = False
        elif took < self._slice and self._slice > _MIN_SLICE:
            self._start_turn()  # Another iteration of this busy loop would take long.
        else:
            self._soon(self._start_turn)  # The loop reads the socket before the next handler runs.
