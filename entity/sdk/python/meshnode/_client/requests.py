import asyncio
import base64
import itertools
import math
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, aclosing
from typing import Any
from urllib.parse import quote

from .._common.errors import CallError
from .._entity.run import await_committed, current_run
from .._workflow.attempt import current_attempt
from .._workflow.loop import Loop
from .attempts import Attempts
from .handler import FROM_HANDLER, Messages, tracked, tracked_stream
from .link import Answer
from .nodes import Nodes
from .pool import Slot
from .request import Call, Get
from .retry import Budgets, RetryBudget
from .token import Bearer, Caller
from .transport import BinaryReply, Endpoint, parse_json, problem_error

CLIENT_IN_WORKFLOW = "the function uses a client; use run.call, or do that in a step"

_LARGE_REPLY = 256 << 10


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
        self._budgets = Budgets(retry_budget)
        self._large_methods: set[str] = set()  # whose last reply would have delayed a socket

    def reply(self, request: Call | Get, caller: Caller, timeout: float | None) -> Awaitable[Any]:
        """Return the reply of a request without chunks."""
        return tracked(lambda: self._in_window(request, caller, timeout), request.params)

    def stream(self, call: Call, caller: Caller, timeout: float | None) -> Messages:
        """A stream takes HTTP, where a slow reader slows only its own handler."""
        return tracked_stream(self._stream(call, caller, timeout), call.params)

    async def _prepare(self, request: Call | Get) -> None:
        """Wait until the caller may make a request, and add the parameters that identify it."""
        if isinstance(loop := asyncio.get_running_loop(), Loop):
            await loop.invalid(CLIENT_IN_WORKFLOW)
        if run := current_run():
            await await_committed()
            if FROM_HANDLER in request.params and run.transaction:
                request.params["transaction"] = run.transaction
        if parent := _traceparent():
            request.params["traceparent"] = quote(parent)

    def _attempts(
        self,
        request: Call | Get,
        caller: Caller,
        budget: RetryBudget,
        start: float,
        timeout: float | None,
    ) -> Attempts:
        deadline = math.inf if timeout is None else start + timeout
        return Attempts(self._nodes, budget, request, caller, start, deadline, self._retry_for)

    async def _in_window(self, request: Call | Get, caller: Caller, timeout: float | None) -> Any:
        await self._prepare(request)
        timeout = self._timeout if timeout is None else timeout
        start = time.monotonic()
        bearer = await caller.bearer(timeout)  # before any wait
        pool = self._nodes.pool()
        user = bearer if bearer.is_user else None
        with self._budgets.of_call(user) as budget, budget.backlog:

            def begin() -> Attempts:
                return self._attempts(request, caller, budget, start, timeout)

            # A handler's call must not queue behind the call that runs the handler.
            if isinstance(request, Get) or current_run():
                return await self._reply(begin(), bearer, pool.slots)
            window = (request.method, request.allowance)
            await pool.windows.enter(*window, user, timeout)
            try:
                if not user:
                    return await self._reply(begin(), bearer, pool.slots)
                # All users share the method's window too, but not while they wait to retry.
                left = None if timeout is None else start + timeout - time.monotonic()
                await pool.windows.enter(*window, None, left)
                with ExitStack() as first_attempt:
                    first_attempt.callback(pool.windows.leave, *window, None)
                    return await self._reply(begin(), bearer, pool.slots, first_attempt.close)
            finally:
                pool.windows.leave(*window, user)

    async def _reply(
        self,
        attempts: Attempts,
        bearer: Bearer | None,
        slots: dict[Endpoint, Slot],
        before_retry: Callable[[], None] = lambda: None,
    ) -> Any:
        while True:
            endpoint = attempts.next_endpoint()
            try:
                bearer = bearer or await attempts.caller.bearer(
                    attempts.deadline - time.monotonic()
                )
                answer = await self._over_socket(attempts, slots.get(endpoint), bearer)
                if answer is None:
                    answer = [line async for line in _over_http(attempts, endpoint, bearer)][-1]
                reply = self._reply_in(answer, attempts.request, endpoint)
                attempts.succeeded()
                return reply
            except CallError as failure:
                error = failure
            bearer = None
            before_retry()
            await asyncio.sleep(attempts.wait_after(error))

    async def _over_socket(
        self, attempts: Attempts, slot: Slot | None, bearer: Bearer
    ) -> Answer | None:
        """Make an attempt, or return None if it must take HTTP."""
        call = attempts.request
        if not slot or isinstance(call, Get) or call.method in self._large_methods:
            return None
        if not bearer.is_user:
            self._nodes.rotate(bearer)
        elif not slot.has(bearer):  # A user's sockets count against their quota.
            return None
        if not (link := slot.link(bearer, call.allowance)):
            dial_timeout = (attempts.deadline - time.monotonic()) / 2
            link = await slot.connected(bearer, call.allowance, dial_timeout)
        attempts.set_timeout()
        if link and (line := call.over_socket()):
            return await link.call(line, call.allowance, attempts.read_timeout())
        return None

    def _reply_in(self, answer: Answer, request: Call | Get, endpoint: Endpoint) -> Any:
        if "store_time" in answer:
            endpoint.clock_offset = answer["store_time"] - time.time()
        if "error" in answer:
            raise problem_error(answer["error"], "not-executed")
        if "reply" not in answer:
            raise CallError(f"{endpoint.address}: the answer has no reply")
        if isinstance(request, Call) and not answer.get("query"):
            self._nodes.completed_calls += 1
        if isinstance(request, Call) and answer["size"] > _LARGE_REPLY:
            self._large_methods.add(request.method)
        elif isinstance(request, Call):
            self._large_methods.discard(request.method)
        return base64.b64decode(answer["reply"]) if answer.get("bytes") else answer["reply"]

    async def _stream(self, call: Call, caller: Caller, timeout: float | None) -> Messages:
        await self._prepare(call)
        timeout = self._timeout if timeout is None else timeout
        start = time.monotonic()
        first = await caller.bearer(timeout)
        with self._budgets.of_call(first if first.is_user else None) as budget, budget.backlog:
            attempts = self._attempts(call, caller, budget, start, timeout)
            for retries in itertools.count():
                streamed = False
                try:
                    bearer = await caller.bearer(timeout) if retries else first
                    async with aclosing(
                        _over_http(attempts, attempts.next_endpoint(), bearer)
                    ) as lines:
                        async for line in lines:
                            streamed = True
                            self._nodes.completed_calls += 1
                            yield line
                    return
                except CallError as failure:
                    error = failure
                await asyncio.sleep(attempts.wait_after(error, streamed))


async def _over_http(attempts: Attempts, endpoint: Endpoint, bearer: Bearer) -> Messages:
    attempts.set_timeout()
    request = attempts.request
    verb, path, headers, body = request.over_http()
    headers.update(bearer.headers())
    last: Answer = {}
    try:
        async with aclosing(
            endpoint.request(verb, path, headers, body, attempts.read_timeout)
        ) as lines:
            async for line in lines:  # reads to the end, so that the connection can be reused
                if not line:
                    continue
                if isinstance(request, Call) and request.stream:
                    last = parse_json(line)
                else:
                    is_binary = isinstance(line, BinaryReply)
                    last = {"reply": parse_json(line), "bytes": is_binary, "size": len(line)}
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


def _traceparent() -> str | None:
    """Return that of the caller's active span, or else that of its handler or step."""
    current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if current_span and (span := current_span().get_span_context()).is_valid:
        return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags & 1:02x}"
    if step := current_attempt.get():
        return step.metadata.get("traceparent")
    run = current_run()
    parent: str | None = run.call.get("metadata", {}).get("traceparent") if run else None
    return parent
