"""Decides whether and when a failed attempt is repeated. Times are in seconds."""

import random
import time

from .._common.errors import CallError

_MIN_BACKOFF = 0.02
_MAX_BACKOFF = 1.0

_RESERVE = 10.0  # retries
# Backoff lets one call retry at most this often, so the reserve never runs out for a lone call.
_REFILL_INTERVAL = _MAX_BACKOFF / 2
_SAVED_CALLS = 1000  # whose deposits the budget can hold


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


class RetryBudget:
    """A token bucket that keeps one client's retries after overload from multiplying its load.

    Invariant: it grants at most ratio retries per call, plus the reserve and its refills.
    """

    def __init__(self, ratio: float) -> None:
        if not ratio >= 0:
            raise ValueError(f"retry_budget {ratio}: want 0 or more")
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
            return False
        self._tokens -= 1
        return True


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
