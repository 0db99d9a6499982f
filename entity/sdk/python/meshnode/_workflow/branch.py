"""The concurrent parts of a run."""

import asyncio
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from .._common.errors import Canceled
from .futures import Future, Work, join
from .operation import Operation, TakenSignal
from .outcome import BranchCanceled, Continuation, Dropped, cause_of, is_cancellation

if TYPE_CHECKING:
    from .guards import EarlyWait
    from .instance import Instance

# Guards each point where version 0.3 let a cancellation hide another outcome.
OUTCOMES_PATCH = "mesh-outcomes"


@dataclass(frozen=True)
class BranchOutcome:
    """How a branch has ended. signals are those that a race's loser had taken already."""

    status: Literal["completed", "canceled", "failed"]
    value: Any = None
    error: BaseException | None = None
    signals: list[TakenSignal] = field(default_factory=list)
    name: str = ""
    """In an error's outcomes: its name or index, after those around it, as in "2/charge"."""

    def unwrap(self) -> Any:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value


class Branch(Work[Any], asyncio.Task[Any]):
    """A task of a run. The root is the workflow's function.

    Invariant: it ends only after its function, its operations and its children have ended.
    """

    outcome: BranchOutcome
    """Set once its function has settled, and final once it has ended."""
    on_settled: Callable[["Branch"], None] | None = None
    """Is called directly after its function."""
    signals: list[Operation[Any]] | None = None
    """If set, it collects the waits in it and in its children that take a signal."""
    latest_operation: Operation[Any] | None = None
    stands_for: Operation[Any] | None = None
    """The operation that was passed to create_task."""
    interrupted = False
    """Whether an operation was canceled in it, or in a branch whose result it has used."""
    shield_failed = False
    """The same for the failure of a shielded operation."""
    is_optional = False
    """Whether its parent may go on without its result. A plain task always counts as used."""
    nested: tuple[BranchOutcome, ...] = ()
    """The outcomes of each race and all that has raised in it."""
    must_continue = False
    """Whether its function has called run.continue_as_new."""
    from_set = False
    """Whether a comprehension over a set has opened it."""
    early_wait: "EarlyWait | None" = None

    def __init__(
        self,
        instance: "Instance",
        parent: "Branch | None",
        label: str,
        function: Callable[[], Any],
        shield: bool = False,
        **options: Any,
    ) -> None:
        self.instance = instance
        self.parent = parent
        self.path: str = f"{parent.path}/{label}" if parent and parent.path else label
        self.shield = shield
        # These are ordered sets of those that have not ended.
        self.operations: dict[Operation[Any], None] = {}
        self.children: dict[Branch, None] = {}
        # The operations and gathers that the function has yet to await, read or cancel.
        self.unclaimed: dict[Future[Any], None] = {}
        # The results of run.all and run.race, which start only once awaited, with their names.
        self.combinators: dict[Coroutine[Any, Any, Any], str] = {}
        self._operation_count = 0
        self._opened = 0
        self._canceled = False
        self._failed_children: list[Branch] = []
        self.coroutine = self._run(function)
        super().__init__(self.coroutine, loop=instance.loop, **options)
        instance.loop.add(self)
        if parent:
            parent.children[self] = None
        if self.is_canceled:
            instance.loop.to_interrupt[self] = None

    @property
    def is_canceled(self) -> bool:
        """Whether the function has canceled it. The node knows whether the whole run is."""
        for branch in self.lineage():
            if branch._canceled or branch.shield:
                return branch._canceled
        return False

    @property
    def is_shielded(self) -> bool:
        return any(branch.shield for branch in self.lineage())

    def lineage(self) -> Iterator["Branch"]:
        """Yield it, and the branches around it."""
        branch: Branch | None = self
        while branch:
            yield branch
            branch = branch.parent

    def contains(self, other: "Branch") -> bool:
        return self in other.lineage()

    def belongs_to(self, branch: "Branch") -> bool:
        return branch.contains(self)

    def waits_for(self) -> Iterator[Future[Any]]:
        if waiter := getattr(self, "_fut_waiter", None):
            yield from waiter.leaves()

    def next_name(self, kind: str) -> str:
        """Return the name of its next branch, race, all or task."""
        self._opened += 1
        return f"{kind} {self._opened}"

    def add(self, operation: Operation[Any]) -> None:
        self.operations[operation] = None
        self.latest_operation = operation
        self._operation_count += 1

    def adopt(self, operation: Operation[Any]) -> None:
        """Take over the operation of create_task(run.step(…)), which began in the parent."""
        self.stands_for = operation
        self.add(operation)
        if operation.done() or operation.branch is not self.parent:
            del self.operations[operation]
        else:
            del operation.branch.operations[operation]
            operation.branch = self

    def use(self, other: "Branch") -> None:
        """Note that it depends on the result of another branch."""
        self.interrupted |= other.interrupted
        self.shield_failed |= other.shield_failed

    def note_signal(self, wait: Operation[Any]) -> None:
        for branch in self.lineage():
            if branch.signals is not None:
                branch.signals.append(wait)

    async def _run(self, function: Callable[[], Any]) -> Any:
        try:
            result = function()
            is_pending = inspect.isawaitable(result) and not isinstance(result, Continuation)
            value = await result if is_pending else result
            self.outcome = BranchOutcome("completed", value)
            self._refuse_forgotten()
        except (Dropped, GeneratorExit):
            raise
        except BaseException as error:
            self.outcome = _outcome_of(error)
        if self.on_settled:
            self.on_settled(self)
        unclaimed = [each for each in self.operations if each in self.unclaimed]
        while self.operations or self.children:
            self.cancel_branch()
            with suppress(asyncio.CancelledError):
                await join([*self.operations, *self.children])
        for operation in unclaimed:  # a call may fail after the function has returned
            if operation.failed and not operation.observed and self.outcome.status == "completed":
                self._refuse_unawaited(operation.op)
        self._end()
        return self.outcome.unwrap()

    def _refuse_forgotten(self) -> None:
        for future in self.unclaimed:
            if not isinstance(future, Operation):
                self._refuse_unawaited("asyncio.gather")
            elif future.is_forgotten or future is self.outcome.value:
                self._refuse_unawaited(future.op)
        for coroutine, name in self.combinators.items():
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                self._refuse_unawaited(name)
        if self.must_continue and not isinstance(self.outcome.value, Continuation):
            self.instance.loop.invalid(
                "the function has dropped the result of run.continue_as_new; return it"
            )

    def _refuse_unawaited(self, name: str) -> None:
        self.instance.loop.invalid(f"the function has returned, but never awaited {name}; await it")

    def _end(self) -> None:
        # The error of a child that nobody has asked for would otherwise vanish.
        for child in self._failed_children:
            if child.observed or self.outcome.status == "failed":
                continue
            if self.outcome.status == "completed" or self.instance.patched(OUTCOMES_PATCH):
                self.outcome = child.outcome
                self.use(child)
        # If it only passes on a signal, that is unread for as long as its own result is.
        only = self.latest_operation if self._operation_count == 1 else None
        if self.parent and only is not None:
            passes_on_signal = only.signal and only.value is self.outcome.value is not None
            if passes_on_signal:
                self.instance.signals[only] = self
        self.instance.loop.remove(self)
        if self.parent:
            del self.parent.children[self]
            if not self.is_optional:
                self.parent.use(self)
            if self.outcome.status == "failed" and not self.observed:
                self.parent._failed_children.append(self)

    def cancel(self, msg: Any = None) -> bool:
        caller = sys._getframe(1)
        is_group = caller.f_globals.get("__name__") == "asyncio.taskgroups"
        if is_group and caller.f_code.co_name != "_abort":
            # A TaskGroup interrupts its own block after a failure. The code after it must go on.
            return super().cancel(msg)
        self.cancel_branch()
        return not self.done()

    def abort(self) -> None:
        if not self.shield:
            self.cancel_branch()

    def cancel_branch(self) -> None:
        if self._canceled or self.done():
            return
        self._canceled = True
        exposed = list(self._exposed())
        ops = [
            each.op
            for branch in exposed
            for each in branch.operations
            if not (each.shield or each.is_one_way)
        ]
        self.instance.cancel(self, ops)
        for branch in exposed:
            self.instance.loop.to_interrupt[branch] = None
            branch.interrupt()

    def _exposed(self) -> Iterator["Branch"]:
        """Yield the branches that its cancellation reaches."""
        yield self
        for child in self.children:
            if not child.shield:
                yield from child._exposed()

    def interrupt(self) -> None:
        """End a wait that no event will end, such as for a queue or for another branch.

        That happens once, because a TaskGroup or a Condition would wait again in a loop.
        """
        if any(not each.done() and not each.belongs_to(self) for each in self.waits_for()):
            del self.instance.loop.to_interrupt[self]
            super().cancel()

    def cancel_stalled_wait(self) -> bool:
        """Fail its wait for a queue, an event or a lock, if the run's cancellation has stalled it.

        While an operation is pending, the wait may be a compensation's, and may still end.
        """
        if not self.instance.is_stalled_by_cancellation:
            return False
        # Children come first, because their end may wake it.
        if any(child.cancel_stalled_wait() for child in self.children if not child.shield):
            return True
        for future in self.waits_for():
            if not future.done() and not isinstance(future, Work):
                future.set_exception(Canceled("the run was canceled"))
                return True
        return False


def _outcome_of(error: BaseException) -> BranchOutcome:
    if not is_cancellation(error):
        return BranchOutcome("failed", error=error)
    cause = cause_of(error)
    if not isinstance(cause, Canceled):
        cause = BranchCanceled("the branch was canceled")
    return BranchOutcome("canceled", error=cause)


def current_branch() -> Branch | None:
    """Return None in a future's callback."""
    task = asyncio.current_task()
    return task if isinstance(task, Branch) else None
