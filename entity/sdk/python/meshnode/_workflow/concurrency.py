"""Implements run.branch, run.race and run.all."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar, cast

from .branch import OUTCOMES_PATCH, Branch, BranchOutcome, current_branch
from .futures import Future, join, waiter_for
from .operation import TakenSignal
from .outcome import BranchCanceled

T = TypeVar("T")

Function = Callable[[], Any]


class BranchHandle(Generic[T]):
    """The result of run.branch."""

    def __init__(self, branch: Branch) -> None:
        self._branch = branch
        branch.is_optional = True

    async def result(self) -> T:
        """Wait for its end, and return its value or raise its error."""
        branch = self._branch
        branch.instance.check_caller()
        waiter = current_branch() or branch.instance.root
        try:
            if not branch.done():
                # A branch cannot end before its own children anyway.
                if waiter.is_canceled and not waiter.contains(branch):
                    raise asyncio.CancelledError
                await waiter_for(branch)
        except asyncio.CancelledError:
            if waiter.is_canceled:
                raise BranchCanceled("the branch was canceled") from None
            raise
        branch.mark_read()
        waiter.use(branch)
        return cast(T, branch.outcome.unwrap())

    def cancel(self) -> Coroutine[Any, Any, None]:
        """Cancel it, and wait for its end. Raise its error, unless that is Canceled.

        The branch may have completed nevertheless, which result tells.
        """
        self._branch.instance.check_caller()
        self._branch.cancel_branch()
        return self._join()

    async def _join(self) -> None:
        await join([self._branch])
        self._branch.observed = True
        if self._branch.outcome.status == "failed":
            (current_branch() or self._branch.instance.root).use(self._branch)
            self._branch.outcome.unwrap()


@dataclass(frozen=True)
class Winner:
    """The result of run.race.

    A loser is usually "canceled". It has "completed" if a step or a call that was under way has
    still let it finish.
    """

    name: str
    value: Any
    losers: dict[str, BranchOutcome]


async def race(parent: Branch, functions: Mapping[str, Function]) -> Winner:
    def on_settled(branch: Branch) -> None:
        settled.append(branch)
        _cancel_others(names, settled[0])

    prefix = parent.next_name("race")
    settled: list[Branch] = []
    names = {
        Branch(parent.instance, parent, f"{prefix}/{name}", function): name
        for name, function in functions.items()
    }
    for branch in names:
        branch.observed = True
        branch.signals = []
        branch.is_optional = True
        branch.on_settled = on_settled
        parent.instance.loop.start_now(branch)
    await join(names)

    winner = _winner_of(settled)
    parent.use(winner)
    if winner.outcome.error is not None:
        raise _with_outcomes(parent, winner.outcome.error, names)
    winner.mark_read()
    losers = {name: _report(branch) for branch, name in names.items() if branch is not winner}
    return Winner(names[winner], winner.outcome.value, losers)


def _winner_of(settled: list[Branch]) -> Branch:
    """Return the branch that decides a race, given all in the order in which they have settled."""
    first = settled[0]
    failed = [branch for branch in settled if branch.outcome.status == "failed"]
    winner, *_ = (
        *(branch for branch in failed if branch.shield_failed),
        *(branch for branch in failed if branch is first),
        *(branch for branch in settled if branch.outcome.status == "completed"),
        *failed,
        first,
    )
    return winner if winner is not first and first.instance.patched(OUTCOMES_PATCH) else first


def _with_outcomes(
    parent: Branch, error: BaseException, names: Mapping[Branch, str]
) -> BaseException:
    outcomes = []
    for branch, name in names.items():
        outcomes.append(replace(branch.outcome, name=name))
        outcomes += [replace(inner, name=f"{name}/{inner.name}") for inner in branch.nested]
    if parent.parent:
        parent.nested += tuple(outcomes)
    vars(error)["outcomes"] = outcomes  # even if it is frozen
    return error


def _report(loser: Branch) -> BranchOutcome:
    """Hand a loser's signals to the function, so that they do not return to the inbox too."""
    waits = loser.signals or []
    for wait in waits:
        loser.instance.signals.pop(wait, None)
    return replace(loser.outcome, signals=[TakenSignal(wait.name, wait.value) for wait in waits])


class All:
    """One run.all. Invariant: it opens no branch after a failure."""

    def __init__(self, parent: Branch, functions: Sequence[Function]) -> None:
        self._parent = parent
        self._functions = functions
        self._prefix = parent.next_name("all")
        self._branches: list[Branch] = []
        self._open: dict[Branch, None] = {}
        self._failure: BranchOutcome | None = None
        self._ended: Future[None] = Future(loop=parent.instance.loop)
        self._ended.awaits = self._branches

    async def run(self, concurrency: int) -> list[Any]:
        for _ in self._functions[:concurrency]:
            self._open_next()
        try:
            if self._open:
                await self._ended
        except asyncio.CancelledError as error:  # of a TaskGroup around it
            self._failure = self._failure or BranchOutcome("canceled", error=error)
            _cancel_others(self._open, None)
            await join(self._branches)
        if self._failure and self._failure.error is not None:
            names = {branch: str(index) for index, branch in enumerate(self._branches)}
            raise _with_outcomes(self._parent, self._failure.error, names)
        return [branch.result() for branch in self._branches]

    def _open_next(self) -> None:
        index = len(self._branches)
        if self._failure or index == len(self._functions):
            return
        instance = self._parent.instance
        branch = Branch(instance, self._parent, f"{self._prefix}/{index}", self._functions[index])
        branch.observed = True
        branch.on_settled = self._check
        branch.add_done_callback(self._on_end)
        self._branches.append(branch)
        self._open[branch] = None
        instance.loop.start_now(branch)

    def _on_end(self, branch: Branch) -> None:
        del self._open[branch]
        self._check(branch)  # one of its own branches may have failed it
        self._open_next()
        if not self._open:
            self._ended.wake(branch)

    def _check(self, branch: Branch) -> None:
        """Keep the first failure, but let a real error replace a cancellation."""
        status = branch.outcome.status
        if status == "completed" or (self._failure and self._failure.status in ("failed", status)):
            return
        self._failure = branch.outcome
        _cancel_others(self._open, branch)


def _cancel_others(branches: Iterable[Branch], spared: Branch | None) -> None:
    for branch in branches:
        if branch is not spared:
            branch.cancel_branch()
