"""A step, a call or a wait."""

import base64
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from .._common.caller import Caller, caller_of
from .._common.codec import Codec, Invalid, convert
from .._common.errors import Canceled, EntityError
from .attempt import Attempt, StopReason
from .futures import Work
from .outcome import BranchCanceled, Json, error_of
from .received import UnorderedSet

if TYPE_CHECKING:
    from .branch import Branch

T = TypeVar("T")


@dataclass(frozen=True)
class TakenSignal:
    """A signal that has left the inbox."""

    name: str
    value: Any


@dataclass(frozen=True)
class SignalWithCaller:
    """A signal's value, and who has sent it."""

    value: Any
    caller: Caller


class Operation(Work[T]):
    """Invariant: it is done only once it has had its event, even after cancel."""

    function: Callable[..., Any] | None = None
    """Of a step."""
    attempt: Attempt | None = None
    """The latest one."""
    interruption: StopReason | None = None
    """Why its attempts should stop."""
    needs_await = False
    """Whether the end of its branch would cancel work that the code has asked for."""
    withdrawn = False
    failed = False
    """Whether it has ended with an error other than a cancellation."""
    signal: Json | None = None
    """The signal that it has taken, as a member of unread."""
    with_caller = False
    """Whether the function gets a SignalWithCaller."""
    value: Any = None

    def __init__(self, branch: "Branch", op: str, name: str, shield: bool, codec: Codec) -> None:
        super().__init__(loop=branch.instance.loop)
        self.branch = branch
        self.op = op
        self.type = op.partition(":")[0]
        self.name = name
        self.shield = shield
        self.codec = codec

    @property
    def is_wait(self) -> bool:
        return self.type in ("sleep", "signal")

    @property
    def is_forgotten(self) -> bool:
        """Whether it is a mistake to leave it unclaimed. A signal returns to the inbox."""
        return self.failed or self.type == "sleep" or (self.needs_await and not self.done())

    @property
    def is_one_way(self) -> bool:
        """Whether it is a call that nothing awaits. Its withdrawal would go unnoticed."""
        return self.type == "call" and not self.needs_await and self.unclaimed_in is not None

    def __bool__(self) -> bool:
        """Refuse `if run.signal(…)`, but allow `kept or run.signal(…)` after a wait for kept."""
        if self.unclaimed_in:
            self.branch.instance.loop.invalid(f"{self.op} is used as a condition; await it first")
        return True

    def belongs_to(self, branch: "Branch") -> bool:
        return branch.contains(self.branch)

    def cancel(self, msg: Any = None) -> bool:
        """Withdraw it. A step or a call that is under way may still succeed."""
        self.claim()
        if self.done():
            return False
        if not self.withdrawn:
            self.withdrawn = True
            self.branch.instance.cancel(self.branch, [self.op])
        return True

    def abort(self) -> None:
        if not self.shield:
            self.cancel()

    def end(self, event: Json) -> None:
        del self.branch.operations[self]
        if "error" not in event:
            self._succeed(event)
        elif self.withdrawn and self.is_wait:
            super().cancel()
        else:  # a cancelled future could not carry a step's id and outcome
            by_function = self.withdrawn or self.branch.is_canceled
            self.failed = not event["error"].get("canceled")
            if not self.failed:
                self.branch.interrupted = self.branch.instance.saw_cancellation = True
            elif self.shield or self.branch.is_shielded:
                self.branch.shield_failed = True
            if not self.failed and not by_function:
                self.branch.instance.is_canceled = True
            self.set_exception(
                error_of(self.op, event["error"], BranchCanceled if by_function else Canceled)
            )

    def _succeed(self, event: Json) -> None:
        instance = self.branch.instance
        if self.type == "signal" and "value" in event:
            self.signal = {name: event[name] for name in ("op", "value", "bytes") if name in event}
            instance.signals[self] = self
        try:
            self.value = self._value_in(event)
        except (UnorderedSet, Invalid) as error:  # The code is at fault, and a deploy can fix it.
            detail = error.describe("value") if isinstance(error, Invalid) else error
            instance.loop.invalid(f"{self.op}: {detail}")
            return
        except Exception as error:
            detail = f"of {self.op} does not fit its type: {error}"
            if self.signal:  # its sender's fault
                self.set_exception(EntityError(400, f"the value {detail}"))
            else:
                instance.loop.invalid(f"the recorded result {detail}")
            return
        if self.signal:
            if self.with_caller:
                self.value = SignalWithCaller(self.value, caller_of(event.get("caller")))
            self.branch.note_signal(self)
        self.set_result(self.value)

    def _value_in(self, event: Json) -> Any:
        if event.get("bytes"):
            return base64.b64decode(event["value"])
        if self.is_wait and "value" not in event:
            return None
        value = convert(self.codec.load, event.get("value"), "value")
        return self.branch.instance.see(self.codec, value, "value")


if TYPE_CHECKING:

    class Pending(Operation[T], Coroutine[Any, Any, T]):
        """Tells a type checker that create_task accepts an operation."""
else:
    Pending = Operation
