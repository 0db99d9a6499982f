"""A client's handle of one run of a workflow."""

import math
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from .._common.codec import convert
from .._common.errors import CallError, Canceled
from .._common.json import ABSENT, loads
from .._entity.context import encode_request
from .._workflow.workflow import Workflow
from .handler import call_params
from .request import Call
from .retry import is_overload

if TYPE_CHECKING:
    from .client import AsyncClient
    from .subscription import Notice

T = TypeVar("T")

_RESULT_TIMEOUT = 30  # seconds, of the query Result
_RUN_CANCELED = 410


class AsyncWorkflowHandle(Generic[T]):
    """One run of a workflow.

    start, signal and cancel return its status. All but start fail with the status 404 if it does
    not exist.
    """

    def __init__(self, client: "AsyncClient", workflow: Workflow[T] | str, id: str) -> None:
        self.id = id
        self._client = client
        self._kind = workflow if isinstance(workflow, str) else workflow.kind
        self._declared = None if isinstance(workflow, str) else workflow._method

    async def _call(self, method: str, request: Any = ABSENT) -> dict[str, Any]:
        status = await self._client.call(f"{self._kind}.{method}", self.id, request)
        return cast(dict[str, Any], status)

    async def start(self, input: Any = ABSENT) -> dict[str, Any]:
        """Start the run, unless it exists. If that has another input, raise CallError."""
        text = encode_request(self._declared, input)
        return await self._call("Start", loads(text) if text else ABSENT)

    async def run(self, input: Any = ABSENT, *, timeout: float = math.inf) -> T:
        """Like start and then result, in one request."""
        text = encode_request(self._declared, input)
        params = {**call_params(independent=False), "wait": "true"}
        start = Call(f"{self._kind}.Start", self.id, loads(text) if text else ABSENT, params)
        return await self._await_result(timeout, start)

    async def signal(self, name: str, value: Any = True, *, start: Any = ABSENT) -> dict[str, Any]:
        """Send a signal, which is kept until the function waits for it.

        With start, first start the run if there is none, in the same commit. start is its input, or
        None if it takes none.
        """
        request = {"name": name, "value": value}
        if start is not ABSENT:
            text = None if start is None else encode_request(self._declared, start)
            request["start"] = {"input": loads(text)} if text else {}
        return await self._call("Signal", request)

    async def cancel(self, *, force: bool = False) -> dict[str, Any]:
        """Make all operations without a shield raise Canceled.

        force ends the run without letting it compensate, and needs the role admin.
        """
        return await self._call("Cancel", {"force": force})

    async def status(self) -> dict[str, Any]:
        """Return the run's "status", such as "waiting", and any "detail" and "progress"."""
        return await self._call("Status")

    async def result(self, *, timeout: float = math.inf) -> T:
        """Wait for the result.

        Raise Canceled, or CallError if the run has failed, stays paused, or outlasts timeout
        seconds.
        """
        return await self._await_result(timeout, None)

    async def _await_result(self, timeout: float, start: Call | None) -> T:
        """start replaces the first call. Repeating it could restart a run that was deleted."""
        deadline = time.monotonic() + timeout
        failed = False
        start_unresolved = False
        caller = self._client._caller()
        while True:
            call = start or Call(
                f"{self._kind}.Result", self.id, ABSENT, call_params(False), awaits_run=True
            )
            try:
                wait = min(deadline - time.monotonic(), _RESULT_TIMEOUT)
                reply = await self._client._requests.reply(call, caller, wait)
                if self._declared and not isinstance(reply, bytes):
                    reply = convert(self._declared.reply.load, reply, "result")
                return cast(T, reply)
            except CallError as error:
                if error.status == _RUN_CANCELED:
                    raise Canceled(str(error)) from None
                if start and error.outcome == "not-executed":
                    raise
                if start_unresolved and (error.status == 404 or error.outcome == "not-executed"):
                    error.outcome = "unknown"
                start_unresolved = start_unresolved or start is not None
                start = None
                # A node can fail after the call's own retries are over.
                lost = error.status in (0, 502, 503) and not is_overload(error) and not failed
                if (error.status != 504 and not lost) or time.monotonic() >= deadline:
                    raise
                failed = lost

    async def events(self, *, after: str | None = None) -> AsyncGenerator["Notice", None]:
        """Yield what the steps emit, like AsyncClient.subscribe. It ends with the run."""
        async with aclosing(self._client.subscribe(self._kind, self.id, after=after)) as notices:
            async for notice in notices:
                # A run publishes one event when it ends, and one when a retry resumes it.
                if not notice.transient and notice.seq % 2 == 1:
                    return
                if notice.transient or notice.type != "event":
                    yield notice
