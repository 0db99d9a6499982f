import asyncio
import base64
import itertools
import math
import secrets
import time
from contextlib import aclosing
from typing import Any
from urllib.parse import quote

from .._common.errors import CallError
from .._common.hints import export
from .._common.json import ABSENT
from .._entity.run import await_committed, current_run
from .._workflow.attempt import current_attempt
from .._workflow.loop import Loop
from .handler import FROM_HANDLER, Messages, tracked
from .nodes import Nodes
from .retry import Retries, RetryBudget, is_transient
from .transport import BinaryReply, Endpoint, parse_json, percent_encode, problem_error

NDJSON = "application/x-ndjson"
CLIENT_IN_WORKFLOW = "the function uses a client; use run.call, or do that in a step"

# Times are in seconds.
_MAX_DEADLINE_LAG = 1.0  # lets the node report a timeout first, because it may know the outcome
_MAX_METHOD_TIMEOUT = 3600
_ID_EXPIRES_EARLY = 428  # the status of a call whose method may run for longer than its id is valid


class Requests:
    """Makes a client's requests.

    Invariant: it retries a request only if that cannot apply it twice, and never after its first
    chunk.
    """

    def __init__(
        self, nodes: Nodes, timeout: float | None, retry_for: float, retry_budget: float
    ) -> None:
        self._nodes = nodes
        self._timeout = timeout
        self._retry_for = retry_for
        self._budget = RetryBudget(retry_budget)

    def get(self, path: str, timeout: float | None, headers: dict[str, str]) -> Messages:
        return tracked(self._request("GET", path, b"", timeout, headers, None), headers)

    def post(
        self,
        method: str,
        key: str,
        request: Any,
        timeout: float | None,
        headers: dict[str, str],
        idempotency_key: str | None,
    ) -> Messages:
        """Call a method or send a message, as the headers say."""
        path = f"/v1/call/{percent_encode(method, 'method')}?key={percent_encode(key, 'key')}"
        body = b"" if request is ABSENT else export(request, "request")
        headers = {"content-type": "application/json", **headers}
        messages = self._request("POST", path, body, timeout, headers, idempotency_key)
        return tracked(messages, headers)

    async def _prepare(self) -> dict[str, str]:
        """Wait until the caller may make a request, and return the headers that identify it."""
        if isinstance(loop := asyncio.get_running_loop(), Loop):
            await loop.invalid(CLIENT_IN_WORKFLOW)
        await await_committed()
        headers = await self._nodes.authorization()
        if (step := current_attempt.get()) and "traceparent" in step.metadata:
            headers["traceparent"] = quote(step.metadata["traceparent"])
        return headers

    async def _request(
        self,
        verb: str,
        path: str,
        body: bytes,
        timeout: float | None,
        headers: dict[str, str],
        idempotency_key: str | None,
    ) -> Messages:
        """Make the attempts of one request."""
        nodes = self._nodes
        headers.update(await self._prepare())
        if FROM_HANDLER in headers and (run := current_run()) and run.transaction:
            headers["mesh-transaction"] = run.transaction
        endpoints = nodes.endpoints
        timeout = self._timeout if timeout is None else timeout
        start = time.monotonic()
        retry_for = self._retry_for if timeout is None else min(self._retry_for, timeout)
        deadline = None if timeout is None else start + timeout
        streams = headers.get("accept") == NDJSON
        id_lifetime = timeout or retry_for + (_MAX_METHOD_TIMEOUT if streams else 0)
        id_lifetime += endpoints[nodes.current].clock_offset
        if idempotency_key is not None:
            headers["idempotency-key"] = idempotency_key
        elif verb == "POST" and "mesh-durable" not in headers:
            headers["mesh-call-id"] = _call_id(id_lifetime)

        retries = Retries(self._budget, len(endpoints))
        extended_id = False
        unknown = None  # the last attempt that may have been executed
        for attempt in itertools.count():
            index = nodes.current
            streamed = False
            try:
                messages = _attempt(endpoints[index], verb, path, headers, body, deadline)
                async with aclosing(messages):
                    async for message in messages:
                        streamed = True
                        yield message
                return
            except CallError as failure:
                error = failure
            if error.outcome == "unknown":
                unknown = error
            needs_longer_id = error.status == _ID_EXPIRES_EARLY and error.outcome != "answered"
            if needs_longer_id and not unknown and not extended_id:
                headers["mesh-call-id"] = _call_id(id_lifetime + _MAX_METHOD_TIMEOUT)
                extended_id = True
                continue
            if unknown and "mesh-call-id" in headers:
                headers["mesh-retry"] = "true"
            transient = is_transient(error, attempt > 0)
            if transient or error._silent:
                nodes.move_on_from(index)
            if streamed or not transient:
                raise _final_error(error, unknown)
            left = start + retry_for - time.monotonic()
            wait = retries.wait_after(error, left, unresolved=unknown is not None)
            if wait is None:
                raise _final_error(error, unknown)
            await asyncio.sleep(wait)


async def _attempt(
    endpoint: Endpoint,
    verb: str,
    path: str,
    headers: dict[str, str],
    body: bytes,
    deadline: float | None,
) -> Messages:
    def time_left() -> float | None:
        if deadline is None:
            return None
        return max(deadline + _MAX_DEADLINE_LAG - time.monotonic(), 0.001)

    if deadline is not None:
        milliseconds = math.ceil((deadline - time.monotonic()) * 1000)
        headers["mesh-timeout"] = f"{max(milliseconds, 1)}ms"
    streams = headers.get("accept") == NDJSON
    last: dict[str, Any] = {}
    try:
        async with aclosing(endpoint.request(verb, path, headers, body, time_left)) as lines:
            async for line in lines:  # reads to the end, so that the connection can be reused
                if not line:
                    continue
                last = parse_json(line) if streams else {"reply": parse_json(line)}
                if isinstance(line, BinaryReply):
                    last = {"reply": base64.b64decode(parse_json(line))}
                if "chunk" in last:
                    yield last
    except CallError:
        if "reply" not in last and "error" not in last:
            raise
    if "error" in last:
        raise problem_error(last["error"], "unknown")
    if "reply" not in last:
        raise CallError(f"{endpoint.address}: the response is incomplete")
    yield last


def _final_error(last: CallError, unknown: CallError | None) -> CallError:
    """Return the error of a request, whose outcome is unknown if that of any attempt was."""
    if not unknown:
        return last
    if last.outcome == "not-executed":
        return unknown
    last.outcome = "unknown"
    return last


def _call_id(lifetime: float) -> str:
    """Return a new id.

    A call cannot commit once its id has expired, and the store keeps its result until then.
    """
    return f"{math.ceil(time.time() + lifetime) + 60}:{secrets.token_hex(16)}"
