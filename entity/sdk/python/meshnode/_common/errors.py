import logging
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from typing import Any, Literal

from .duration import Duration, requested_seconds

log = logging.getLogger("meshnode")

CallOutcome = Literal["not-executed", "answered", "unknown"]
"""Whether a failed call ran: never, up to an error, or possibly to its commit."""


class EntityError(Exception):
    """Raise this in a handler to fail the call with an HTTP status.

    The call then changes nothing. A participant's failed call raises it too.

    With retry_after, a step or a message runs again after that delay, and uses no attempt. It is a
    duration, or a header Retry-After as it is. Anything else is ignored.
    """

    step_id: str | None = None
    """In a workflow, the id of the step that has raised it."""
    outcome: Literal["unknown"] | None = None
    """Set if an attempt was lost, timed out or interrupted, so that it may still take effect."""
    outcomes: Sequence[Any] = ()
    """The BranchOutcome of each branch, if run.race or run.all has raised it."""

    def __init__(
        self, status: int, message: str, data: Any = None, *, retry_after: Duration | None = None
    ) -> None:
        if not 400 <= status <= 599:
            raise ValueError(f"status {status}: want 400 to 599")
        super().__init__(message)
        self.status = int(status)
        self.data = data
        self.retry_after = requested_seconds(retry_after)


class Canceled(Exception):
    """A workflow's run, or one of its branches, was canceled.

    Its function may catch this to compensate, with shield=True. If the function itself has canceled
    the branch, the error is an asyncio.CancelledError too.
    """

    step_id: str | None = None
    """In a workflow, the id of the step that has raised it."""
    outcome: Literal["unknown"] | None = None
    """Set if an attempt was lost, timed out or interrupted, so that it may still take effect."""
    outcomes: Sequence[Any] = ()
    """The BranchOutcome of each branch, if run.race or run.all has raised it."""


class JsonError(TypeError):
    """A value would not survive JSON, or does not match its type hint.

    The message starts with its path, such as state.items[2].
    """

    # The handler has produced the value, and would do so again, so a message is not retried.
    _permanent = True


@contextmanager
def retryable() -> Generator[None, None, None]:
    """Let a JsonError in the block be retried: the call is not at fault, and a deploy can help."""
    try:
        yield
    except JsonError as error:
        error._permanent = False
        raise


class EffectError(RuntimeError):
    """A handler has tried an effect that would be discarded, or could not be delivered."""


class CallError(Exception):
    """A client's call or ctx.query failed. The outcome is "unknown" if that of any attempt was.

    status is the HTTP status, or 0 if the connection failed. code is the mesh's error code, such
    as "NotFound", and data is the data of the handler's error. retry_after is how many seconds
    the node has asked you to wait before a retry, or None.
    """

    def __init__(
        self,
        message: str,
        outcome: CallOutcome = "unknown",
        status: int = 0,
        code: str | None = None,
        data: Any = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.outcome = outcome
        """After "unknown", repeat the call only with its original idempotency_key."""
        self.status = status
        """The HTTP status, or 0 if the connection failed."""
        self.code = code
        self.data = data
        self.retry_after = retry_after
        self._silent = False  # the node has not even reported its timeout
