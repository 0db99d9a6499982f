"""Finds ordinary Python that would make a run silently wrong. Each check returns why, or None."""

import gc
import sys
from collections.abc import Collection, Iterable
from functools import cache
from types import CoroutineType, FrameType
from typing import Any

from .branch import Branch
from .futures import Future
from .operation import Operation

_SetIterator = type(iter(set[None]()))
_USE_RACE = "use run.race or run.all, or cancel the loser and await it"


class EarlyWait:
    """An asyncio.wait that may return before all its futures have ended. It stops no loser."""

    def __init__(self, waiter: Future[Any]) -> None:
        self._futures = list(waiter.leaves())
        self._losers: list[Future[Any]] = []
        self._timed_out = False  # a sleep or a signal has won
        waiter.add_done_callback(self._decide)

    def _decide(self, _: object) -> None:
        self._losers = [future for future in self._futures if not future.done()]
        self._timed_out = any(f.done() and _ends_with_wait(f) for f in self._futures)

    def check_operation(self, operation: Operation[Any]) -> str | None:
        """Refuse to go on beside work that has timed out, or a wait that would take the signal."""
        for loser in self._losers:
            if loser.done() or operation.branch in _branches_of(loser):
                continue
            wait = _as_wait(loser)
            is_rival = (
                wait is not None
                and wait.type == operation.type == "signal"
                and wait.name == operation.name
                and not _is_canceled(loser)
            )
            if is_rival or (self._timed_out and _may_take_effect(loser)):
                return (
                    f"{operation.op} begins while {_name_of(loser)} goes on, "
                    f"which has lost in asyncio.wait; {_USE_RACE}"
                )
        return None

    def check_next(self, following: "EarlyWait") -> str | None:
        """Refuse a loop that leaves a loser behind in each round."""
        kept = set(following._futures)
        for loser in self._losers:
            is_work = isinstance(loser, (Operation, Branch))
            if is_work and not (loser.done() or loser in kept or _is_canceled(loser)):
                return f"{_name_of(loser)} has lost in asyncio.wait, and was abandoned; {_USE_RACE}"
        return None


def check_as_completed(future: Future[Any]) -> str | None:
    """Refuse a timeout in as_completed, where nothing tells that the code has left the loop."""
    wait = _as_wait(future)
    if wait is not None and wait.type == "sleep":
        return f"asyncio.as_completed cannot stop what loses to {wait.op}; use run.race or run.all"
    return None


def _branches_of(future: Future[Any]) -> list[Branch]:
    if not isinstance(future, Branch):
        return []
    return [future, *(each for child in future.children for each in _branches_of(child))]


def _as_wait(future: Future[Any]) -> Operation[Any] | None:
    operation = future.stands_for if isinstance(future, Branch) else future
    return operation if isinstance(operation, Operation) and operation.is_wait else None


def _ends_with_wait(future: Future[Any]) -> bool:
    operation = future.latest_operation if isinstance(future, Branch) else future
    return isinstance(operation, Operation) and operation.is_wait


def _is_canceled(future: Future[Any]) -> bool:
    if isinstance(future, Branch):
        return future.is_canceled
    return isinstance(future, Operation) and future.withdrawn


def _may_take_effect(future: Future[Any]) -> bool:
    if isinstance(future, Branch) and future.is_canceled:
        return any(not op.is_wait for branch in _branches_of(future) for op in branch.operations)
    return isinstance(future, (Operation, Branch)) and _as_wait(future) is None


def _name_of(future: Any) -> str:
    return str(future.path if isinstance(future, Branch) else future.op)


def check_comprehension(operation: Operation[Any]) -> str | None:
    """Refuse an operation without a key that a comprehension over a set is beginning."""
    from_set = any(branch.from_set for branch in operation.branch.lineage())
    return _needs_key(operation) if from_set or is_in_comprehension_over_set() else None


def is_in_comprehension_over_set() -> bool:
    frame: FrameType | None = sys._getframe(1)
    while frame and frame.f_globals.get("__name__") != "asyncio.events":
        is_comprehension = frame.f_code.co_varnames[:1] == (".0",)
        if is_comprehension and _has_random_order([frame.f_locals.get(".0")]):
            return True
        frame = frame.f_back
    return False


def check_loops(operations: Collection[Operation[Any]]) -> str | None:
    """Refuse operations without a key that are awaited in a loop over a set.

    All tasks must be waiting: only a suspended coroutine shows the iterators of its loops.
    """
    is_in_loop = cache(_is_in_loop_over_set)
    for operation in operations:
        inner: Future[Any] = operation
        for branch in operation.branch.lineage():
            if is_in_loop(branch) and inner in branch.waits_for():
                return _needs_key(operation)
            inner = branch
    return None


def _is_in_loop_over_set(branch: Branch) -> bool:
    coroutine: Any = branch.coroutine
    while isinstance(coroutine, CoroutineType):
        holder = coroutine if sys.version_info >= (3, 11) else coroutine.cr_frame
        if _has_random_order(gc.get_referents(holder)):
            return True
        coroutine = coroutine.cr_await
    return False


def _has_random_order(iterators: Iterable[Any]) -> bool:
    """Report whether one iterates over a set whose hashes may differ between processes."""
    for iterator in iterators:
        if type(iterator) in (enumerate, zip, map, filter):
            parts = gc.get_referents(iterator)
            nested = [each for part in parts if type(part) is tuple for each in part]
            if _has_random_order([*parts, *nested]):
                return True
        elif type(iterator) is _SetIterator:
            for items in gc.get_referents(iterator):
                if not all(isinstance(item, (int, Future)) for item in items):
                    return True
    return False


def _needs_key(operation: Operation[Any]) -> str:
    return (
        f"{operation.op} is in a loop over a set, whose order changes with a restart; "
        "loop over sorted(…), and pass each item's id as key="
    )
