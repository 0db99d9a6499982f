"""Decides whether and when a failed attempt is repeated. Times are in seconds."""

import random
import time
from collections.abc import Hashable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Literal

from .._common.errors import CallError

_MIN_BACKOFF = 0.02
_MAX_BACKOFF = 1.0

_RESERVE = 10.0  # retries
# Backoff lets one call retry at most this often, so the reserve never runs out for a lone call.
_REFILL_INTERVAL = _MAX_BACKOFF / 2
_SAVED_CALLS = 1000  # whose deposits the budget can hold
_OVERLOAD_ENDS = 10.0  # after the last rejection that the tokens could not cover
_BATCH_SLACK = 1.125  # how much a batch's backlog may grow, because of the client's other calls
_SHARED_CALLS_PER_USER = 8  # a user's further unfinished calls use that user's own budget


def is_transient(error: CallError, retrying: bool) -> bool:
    # A restarted node answers 501 until its app is up. On a first attempt, a misspelled kind is the
    # likelier cause.
    restarting = retrying and error.status == 501
    unavailable = error.status in (0, 421, 429, 502, 503)
    return error.outcome != "answered" and (unavailable or restarting)


def is_overload(error: CallError) -> bool:
    """Report whether a working node has rejected the attempt.

    A 503 without a delay is a failure.
    """
    asks_to_wait = error.status == 429 or (error.status == 503 and error.retry_after is not None)
    return asks_to_wait and error.outcome == "not-executed"


def backoff(rounds: int, retry_after: float | None) -> float:
    """Return a random wait that doubles with each round, and exceeds the delay that a node asks."""
    limit = min(_MIN_BACKOFF * 2.0 ** min(rounds, 10), _MAX_BACKOFF)
    return max(limit / 2, retry_after or 0) * random.uniform(1, 2)


class Backlog:
    """Tells a finite batch from a lasting overload.

    The unfinished calls of a batch become fewer, so it can wait. In an overload they become more,
    and the excess must fail.
    """

    def __init__(self) -> None:
        self._calls = 0
        self.succeeded_at = float("-inf")  # when a call last succeeded
        self.advanced_at = float("-inf")  # the same for a call that had been rejected
        self._state: Literal["calm", "batch", "overload"] = "calm"
        self._allowed = 0.0  # calls in a batch
        self._rejected_at = 0.0

    def __enter__(self) -> None:
        self._calls += 1

    def __exit__(self, *_: object) -> None:
        self._calls -= 1
        if not self._calls:
            self._state = "calm"

    def may_wait(self) -> bool:
        """Report whether a rejected call may wait, although the budget is spent."""
        now = time.monotonic()
        if self._state == "calm" or now - self._rejected_at > _OVERLOAD_ENDS:
            self._state = "batch"
            self._allowed = self._calls * _BATCH_SLACK
        self._rejected_at = now
        if self._calls > self._allowed:
            self._state = "overload"
        return self._state == "batch"


class RetryBudget:
    """A token bucket that keeps one client's retries after overload from multiplying its load.

    Invariant: it grants at most ratio retries per call, plus the reserve and its refills, and
    those of a backlog that does not grow.
    """

    def __init__(self, ratio: float) -> None:
        if not ratio >= 0:
            raise ValueError(f"retry_budget {ratio}: want 0 or more")
        self.backlog = Backlog()
        self._ratio = ratio
        self._tokens = _RESERVE
        self._refilled_at = time.monotonic()

    def deposit(self) -> None:
        """Count a new call."""
        self._tokens = min(self._tokens + self._ratio, _RESERVE + self._ratio * _SAVED_CALLS)

    def withdraw(self) -> bool:
        """Take one retry, if there is one."""
        now = time.monotonic()
        refilled = min(self._tokens + (now - self._refilled_at) / _REFILL_INTERVAL, _RESERVE)
        self._tokens = max(self._tokens, refilled)
        self._refilled_at = now
        if self._tokens < 1:
            return self._ratio > 0 and self.backlog.may_wait()
        self._tokens -= 1
        return True


@dataclass
class _User:
    budget: RetryBudget
    calls: int = 0


class Budgets:
    """A client's budgets.

    All ordinary requests share one, so that many users cannot multiply an overload. A user's batch
    has another, because its rejections may be due to that user's own limits.

    Invariant: a user has an entry only while they have unfinished calls.
    """

    def __init__(self, ratio: float) -> None:
        self._ratio = ratio
        self._shared = RetryBudget(ratio)
        self._shared_context = nullcontext(self._shared)
        self._users: dict[Hashable, _User] = {}

    def of_call(self, user: Hashable | None) -> AbstractContextManager[RetryBudget]:
        """Provide the budget of a call, for as long as it is unfinished."""
        return self._of_user(user) if user else self._shared_context

    @contextmanager
    def _of_user(self, user: Hashable) -> Iterator[RetryBudget]:
        own = self._users.setdefault(user, _User(RetryBudget(self._ratio)))
        own.calls += 1
        try:
            yield own.budget if own.calls > _SHARED_CALLS_PER_USER else self._shared
        finally:
            own.calls -= 1
            if not own.calls:
                self._users.pop(user, None)


class Retries:
    """Paces the retries of one request."""

    def __init__(self, budget: RetryBudget, addresses: int) -> None:
        self._budget = budget
        self._addresses = addresses
        self._failures = 0
        self._rejections = 0
        budget.deposit()

    def wait_after(self, error: CallError, left: float, unresolved: bool) -> float | None:
        """Return the wait before the retry after a transient error.

        Return None if the time that is left or the budget allows none. unresolved means that an
        attempt may have been executed.
        """
        if not is_overload(error):
            # A failure concerns one node, so the wait grows only once every address has failed.
            rounds = self._failures // self._addresses
            self._failures += 1
            wait = backoff(rounds, error.retry_after if rounds else None)
            return wait if wait < left else None
        wait = backoff(self._rejections, error.retry_after)
        self._rejections += 1
        # Giving up on an unresolved request would leave its outcome unknown.
        allowed = wait < left and (unresolved or self._budget.withdraw())
        return wait if allowed else None
