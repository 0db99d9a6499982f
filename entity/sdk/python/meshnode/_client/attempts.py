import math
import os
import time

from .._common.errors import CallError, CallOutcome
from .nodes import Nodes
from .request import Call, Get
from .retry import Retries, RetryBudget, is_overload, is_transient
from .token import Caller
from .transport import Endpoint

# Times are in seconds.
_MAX_DEADLINE_LAG = 1.0  # lets the node report a timeout first, because it may know the outcome
_MAX_METHOD_TIMEOUT = 3600
_ID_SLACK = 5.0  # An id outlasts its retries by a minute. Longer retries may use this much of that.
_ID_EXPIRES_EARLY = 428  # the status of a call whose method may run for longer than its id is valid


class Attempts:
    """Decides what follows each failed attempt of one request. Times are those of time.monotonic.

    Invariant: once an attempt may have been executed, the call keeps its id, and is marked as a
    retry.
    """

    def __init__(
        self,
        nodes: Nodes,
        budget: RetryBudget,
        request: Call | Get,
        caller: Caller,
        start: float,
        deadline: float,
        retry_for: float,
    ) -> None:
        self.request = request
        self.caller = caller
        self._renewed_token = False
        self.deadline = deadline
        self._nodes = nodes
        self._endpoints = nodes.endpoints  # it must not move on to the harness of a later test
        self._index = nodes.current
        # Time in the client's queue counts only while no node answers. So a long queue keeps its
        # retries, but fails together in an outage.
        self._retry_from = max(start, budget.backlog.succeeded_at)
        self._retry_for = retry_for
        self._backlog = budget.backlog
        self._was_rejected = False
        self._retries = Retries(budget, len(self._endpoints))
        self._failures = 0
        self._extended_id = False
        self._id_extra = 0.0
        self._id_covers = math.inf  # the end of the retries for which the id was made
        self._unknown: CallError | None = None  # the last attempt that may have been executed
        has_own_id = "idempotency-key" in request.params or "durable" in request.params
        if isinstance(request, Call) and not has_own_id:
            self._assign_id(_MAX_METHOD_TIMEOUT if request.stream and deadline == math.inf else 0)

    @property
    def _retry_until(self) -> float:
        return min(self._retry_from + self._retry_for, self.deadline)

    def next_endpoint(self) -> Endpoint:
        self._index = self._nodes.current
        return self._endpoints[self._index]

    def succeeded(self) -> None:
        self._backlog.succeeded_at = time.monotonic()
        if self._was_rejected:
            self._backlog.advanced_at = self._backlog.succeeded_at

    def set_timeout(self) -> None:
        """Tell the node how much time is left."""
        if self.deadline < math.inf:
            milliseconds = math.ceil((self.deadline - time.monotonic()) * 1000)
            self.request.params["timeout"] = f"{max(milliseconds, 1)}ms"

    def read_timeout(self) -> float | None:
        """Return how long to wait for the node."""
        if self.deadline == math.inf:
            return None
        return max(self.deadline + _MAX_DEADLINE_LAG - time.monotonic(), 0.001)

    def wait_after(self, error: CallError, streamed: bool = False) -> float:
        """Return the wait before the next attempt, or raise the request's error."""
        self._failures += 1
        if error.outcome == "unknown":
            self._unknown = error
        needs_longer_id = error.status == _ID_EXPIRES_EARLY and error.outcome != "answered"
        if needs_longer_id and not self._unknown and not self._extended_id:
            self._assign_id(_MAX_METHOD_TIMEOUT + 1)  # an expiry has whole seconds
            self._extended_id = True
            return 0
        if self._unknown and "call-id" in self.request.params:
            self.request.params["retry"] = "true"

        is_refused = error.status == 401 and error.outcome == "not-executed" and not streamed
        if is_refused and self.caller.claims_change:
            message = f"the call's token is no longer valid, and {self.caller.claims_change}"
            outcome: CallOutcome = "unknown" if self._unknown else "not-executed"
            raise CallError(message, outcome, 401, "Unauthenticated")
        if is_refused and self.caller.renewable and not self._renewed_token:
            self._renewed_token = True
            return 0
        transient = is_transient(error, self._failures > 1)
        is_no_node = error.outcome == "unknown" and not error.code  # such as a proxy's 404
        if transient or is_no_node or error._silent:
            self._nodes.move_on_from(self._index, failed=not is_overload(error))
        if is_overload(error):
            self._rejected()
        if transient and not streamed:
            left = self._retry_until - time.monotonic()
            wait = self._retries.wait_after(error, left, unresolved=self._unknown is not None)
            if wait is not None:
                return wait
        raise self._final_error(error)

    def _rejected(self) -> None:
        """Restart the retries at the first rejection, and then while rejected calls get through."""
        waiting_helps = not self._was_rejected or self._backlog.advanced_at >= self._retry_from
        self._was_rejected = True
        if not waiting_helps or self._unknown:
            return
        self._retry_from = time.monotonic()
        if self._retry_until > self._id_covers + _ID_SLACK:
            self._assign_id(self._id_extra)

    def _final_error(self, last: CallError) -> CallError:
        """The outcome of a request is unknown if that of any attempt was."""
        if not self._unknown:
            return last
        if last.outcome == "not-executed":
            return self._unknown
        last.outcome = "unknown"
        return last

    def _assign_id(self, extra: float) -> None:
        """A call cannot commit once its id has expired. The store keeps its result until then."""
        self._id_extra = extra
        end = self.deadline if self.deadline < math.inf else self._retry_until
        now = time.time() + self._endpoints[self._index].clock_offset
        self._id_covers = end
        expiry = math.ceil(now + max(end - time.monotonic(), 0) + extra) + 60
        self.request.params["call-id"] = f"{expiry}:{os.urandom(16).hex()}"
