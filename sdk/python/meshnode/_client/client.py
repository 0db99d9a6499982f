import asyncio
import inspect
import itertools
import json
import math
import os
import random
import secrets
import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Literal, TypeVar, overload
from urllib.parse import quote

from .._common.codec import convert
from .._common.errors import CallError
from .._common.hints import cached_codec_of, export
from .._common.json import ABSENT, dumps
from .._entity.entity import Duration, duration, present
from .._entity.index import IndexValue, Match, Page, conditions
from .._entity.presence import PresenceEntry, entries_of
from .._entity.run import await_committed, current_run
from .._workflow.instance import current_attempt
from .._workflow.loop import Loop
from .._workflow.workflow import Workflow
from .handle import AsyncWorkflowHandle
from .transport import Endpoint, problem_error

T = TypeVar("T")

_MAX_DEADLINE_LAG = 1.0  # lets the node report a timeout first, because it may know the outcome
_MAX_METHOD_TIMEOUT = 3600
_ID_EXPIRES_EARLY = 428  # the status of a call whose method may run for longer than its id is valid
_MAX_SILENCE = 45.0  # three of the node's heartbeats
_NDJSON = "application/x-ndjson"
CLIENT_IN_WORKFLOW = "the function uses a client; use run.call, or do that in a step"

Token = str | Callable[[], str | Awaitable[str]]
Messages = AsyncGenerator[dict[str, Any], None]  # any number of {"chunk": …}, then one {"reply": …}


@dataclass(frozen=True)
class Notice:
    """A message of a subscription. Read the state after "open" and after "gap".

    "open" starts each connection. An "event" has data. A "gap" has missed, if the number is known.
    transient marks the events of ctx.emit, and their gaps.

    "presence" has the whole current set in presence, its new or changed entries in set, and the connections that have gone in left.
    """

    type: Literal["open", "event", "gap", "presence"]
    id: str
    seq: int
    data: Any = None
    missed: int | None = None
    transient: bool = False
    presence: Sequence[PresenceEntry] = ()
    set: Sequence[PresenceEntry] = ()
    left: Sequence[str] = ()


class AsyncStream:
    """The chunks of one call, which starts with the iteration. Leaving the loop early cancels it."""

    def __init__(self, messages: Messages) -> None:
        self._messages = messages
        self._last: dict[str, Any] = {}

    async def __aiter__(self) -> AsyncGenerator[Any, None]:
        async with aclosing(self._messages):
            async for self._last in self._messages:
                if "chunk" in self._last:
                    yield self._last["chunk"]

    @property
    def reply(self) -> Any:
        """The committed reply. Reading it raises until the iteration has completed."""
        if "reply" not in self._last:
            raise RuntimeError("the stream has no reply yet: iterate over all its chunks first")
        return self._last["reply"]


class AsyncClient:
    """Calls entities over HTTP, from one event loop. It retries a call only if that cannot apply it twice.

    addresses are the URLs of nodes; the client moves to the next when one fails, or is silent for two
    seconds. Without them, it uses $MESHNODE_HTTP and $MESHNODE_APP_TOKEN, or else the first node of
    `meshnode dev`. timeout is the default for calls. A call is retried for retry_for seconds after its start.

    token may be a function, which should cache its result: it runs before each call and each connection of a
    subscription. A plain function runs in a thread.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        token: Token | None = None,
        timeout: float | None = None,
        retry_for: float = 15,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        if (
            addresses is None
        ):  # the app's token is valid only at its own node, so other addresses do not get it
            addresses, token = (
                os.environ.get("MESHNODE_HTTP") or "http://127.0.0.1:7180",
                token or os.environ.get("MESHNODE_APP_TOKEN"),
            )
        urls = [addresses] if isinstance(addresses, str) else list(addresses)
        self._endpoints = [Endpoint(url, tls, monitored=len(urls) > 1) for url in urls]
        if not self._endpoints:
            raise ValueError("addresses is empty")
        self._urls = urls
        self._token = token
        self._timeout, self._retry_for, self._current = timeout, retry_for, 0

    @property
    def addresses(self) -> list[str]:
        """The URLs of the nodes."""
        return list(self._urls)

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the idle connections."""
        for endpoint in self._endpoints:
            endpoint.close()

    async def call(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        returns: Any = Any,
        independent: bool = False,
    ) -> Any:
        """Call a method, such as "counter.Add", and return its reply. Raise CallError if the call fails.

        timeout is in seconds, and includes retries. Without it, the method's own timeout applies to
        each attempt. A durable entity applies only the first call with an idempotency_key in 24 h.
        returns is a type hint, to which the reply is converted.

        A running handler can call only queries and plain services, unless the call is independent. Such a call is not
        rolled back, can deadlock until its deadline, and repeats with the handler unless it has an idempotency_key.
        """
        codec = cached_codec_of(returns, "reply")
        messages = self._post(
            method,
            key,
            request,
            timeout,
            _call_headers("application/json", independent),
            idempotency_key,
        )
        return convert(codec.load, [message async for message in messages][-1]["reply"], "reply")

    def stream(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        independent: bool = False,
    ) -> AsyncStream:
        """Like call, but yield the chunks. It never retries after the first chunk."""
        return AsyncStream(
            self._post(
                method, key, request, timeout, _call_headers(_NDJSON, independent), idempotency_key
            )
        )

    async def send(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        after: Duration | None = None,
        id: str | None = None,
        timeout: float | None = None,
        independent: bool = False,
    ) -> str:
        """Send a message, which the cluster delivers despite crashes, and return its id.

        It needs a store. Sending the same id again adds no second call; the default is random.
        A running handler uses ctx.send instead, unless the message is independent of its commit.
        """
        if not independent and (run := current_run()):
            raise run.refusal(
                "client.send was used in a handler, and would not be rolled back with it; use ctx.send, or pass independent=True"
            )
        id = id or secrets.token_hex(16)
        headers = {"mesh-durable": _escape(id, "id"), "prefer": "respond-async"}
        if after:
            headers["mesh-delay"] = _escape(duration(after), "after")
        async for _ in self._post(method, key, request, timeout, headers, None):
            pass
        return id

    @overload
    def workflow(self, workflow: Workflow[T], id: str) -> AsyncWorkflowHandle[T]: ...
    @overload
    def workflow(self, workflow: str, id: str) -> AsyncWorkflowHandle[Any]: ...

    def workflow(self, workflow: Workflow[Any] | str, id: str) -> AsyncWorkflowHandle[Any]:
        """Return the handle of a run, which need not exist yet."""
        return AsyncWorkflowHandle(self, workflow, id)

    async def find(
        self,
        kind: str,
        index: str,
        *,
        equals: IndexValue = ABSENT,
        prefix: str | None = None,
        from_: IndexValue | None = None,
        to: IndexValue | None = None,
        key_prefix: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        timeout: float | None = None,
    ) -> Page:
        """Return a page of the entities whose value in an index matches, ordered by value and then by key.

        Give equals, or any of prefix, from_ (inclusive) and to (exclusive). With none, all entities that have a
        value match. limit is at most 1,000, the default. cursor is the next of the previous page.
        """
        options = present(
            key_prefix=key_prefix,
            reverse="true" if reverse else None,
            limit=limit,
            cursor=cursor or None,
        )
        parameters = {"index": index, **conditions(equals, prefix, from_, to), **options}
        query = "&".join(
            f"{name}={_escape(str(value), name)}" for name, value in parameters.items()
        )
        messages = self._request(
            "GET",
            f"/v1/entities/{_escape(kind, 'kind')}?{query}",
            b"",
            timeout,
            {"accept": "application/json"},
            None,
        )
        page = [message async for message in messages][-1]["reply"]
        return Page(
            [Match(match["key"], match["value"]) for match in page["entities"] or ()],
            page["next"],
            page["incomplete"],
        )

    async def subscribe(
        self, kind: str, key: str, *, after: str | None = None, presence: Any = ABSENT
    ) -> AsyncGenerator[Notice, None]:
        """Yield an entity's events. It reconnects until you leave the loop, or a node refuses it for good.

        after is the id of the last notice that you processed. presence is your value in the entity's presence set, or None to
        only observe that set. Without it, you get no presence notices.
        """
        if key in ("", ".", ".."):
            raise ValueError(f'cannot subscribe to the key "{key}": a URL path cannot hold it')
        path = f"/v1/entities/{_escape(kind, 'kind')}/{_escape(key, 'key')}/events"
        fixed = (
            []
            if presence is ABSENT
            else ["presence=" + quote(export(presence, "presence"), safe="")]
        )
        entries: dict[str, PresenceEntry] = {}
        failures = 0
        for attempt in itertools.count():
            headers = {**await self._authorization(), "accept": "text/event-stream"}
            parameters = [*fixed, f"after={_escape(after, 'after')}"] if after else fixed
            index, query, opened = (
                self._current,
                "?" + "&".join(parameters) if parameters else "",
                False,
            )
            try:
                async with aclosing(
                    self._endpoints[index].request(
                        "GET", path + query, headers, b"", lambda: _MAX_SILENCE
                    )
                ) as lines:
                    async for notice in _notices(lines, entries):
                        after, failures, opened = notice.id or after, 0, True
                        yield notice
            except CallError as error:
                # A restarted cluster answers 404 until an app has announced the kind.
                resumable = [404, 504] if attempt > 0 else [504]
                if opened and callable(self._token):
                    resumable.append(401)  # the token has expired
                if not _is_transient(error, attempt > 0) and error.status not in resumable:
                    raise
            self._current = (index + 1) % len(self._endpoints)
            await asyncio.sleep(_backoff(failures))
            failures += 1

    async def _authorization(self) -> dict[str, str]:
        token: object = self._token
        if callable(token):
            token = (
                token() if inspect.iscoroutinefunction(token) else await asyncio.to_thread(token)
            )
            token = await token if inspect.isawaitable(token) else token
            if (
                not isinstance(token, str) or not token
            ):  # a call without a token may have more rights than the user
                raise TypeError("token: the function must return a string that is not empty")
        return {"authorization": f"Bearer {token}"} if token else {}

    def _post(
        self,
        method: str,
        key: str,
        request: Any,
        timeout: float | None,
        headers: dict[str, str],
        idempotency_key: str | None,
    ) -> Messages:
        path = f"/v1/call/{_escape(method, 'method')}?key={_escape(key, 'key')}"
        body = b"" if request is ABSENT else export(request, "request")
        return self._request(
            "POST",
            path,
            body,
            timeout,
            {"content-type": "application/json", **headers},
            idempotency_key,
        )

    async def _request(
        self,
        verb: str,
        path: str,
        body: bytes,
        timeout: float | None,
        headers: dict[str, str],
        idempotency_key: str | None,
    ) -> Messages:
        """Make the attempts of one call."""
        if isinstance(loop := asyncio.get_running_loop(), Loop):
            await loop.invalid(CLIENT_IN_WORKFLOW)
        await await_committed()
        headers.update(await self._authorization())
        if (step := current_attempt.get()) and "traceparent" in step.metadata:
            headers["traceparent"] = quote(step.metadata["traceparent"])
        timeout = self._timeout if timeout is None else timeout
        start, retry_for = (
            time.monotonic(),
            self._retry_for if timeout is None else min(self._retry_for, timeout),
        )
        deadline = None if timeout is None else start + timeout
        streams = headers.get("accept") == _NDJSON
        lifetime, extended = timeout or retry_for + (_MAX_METHOD_TIMEOUT if streams else 0), False
        lifetime += self._endpoints[self._current].clock_offset
        if idempotency_key is not None:
            headers["idempotency-key"] = idempotency_key
        elif verb == "POST" and "mesh-durable" not in headers:
            headers["mesh-call-id"] = _call_id(lifetime)
        unknown = None  # the last attempt that may have been executed
        for attempt in itertools.count():
            index, streamed = self._current, False
            try:
                async with aclosing(
                    _attempt(self._endpoints[index], verb, path, headers, body, deadline)
                ) as messages:
                    async for message in messages:
                        streamed = True
                        yield message
                return
            except CallError as failure:
                error = failure
            unknown = error if error.outcome == "unknown" else unknown
            if (
                error.status == _ID_EXPIRES_EARLY
                and error.outcome != "answered"
                and not unknown
                and not extended
            ):
                headers["mesh-call-id"], extended = _call_id(lifetime + _MAX_METHOD_TIMEOUT), True
                continue
            if unknown and "mesh-call-id" in headers:
                headers["mesh-retry"] = "true"
            if (transient := _is_transient(error, attempt > 0)) or error._silent:
                self._current = (index + 1) % len(self._endpoints)
            # Retry-After concerns one node, so it applies only once every address has failed.
            rounds = attempt // len(self._endpoints)
            wait = max(_backoff(rounds), error._retry_after if rounds else 0)
            if streamed or not transient or time.monotonic() + wait >= start + retry_for:
                break
            await asyncio.sleep(wait)
        if unknown:
            error = unknown if error.outcome == "not-executed" else error
            error.outcome = "unknown"
        raise error


async def _attempt(
    endpoint: Endpoint,
    verb: str,
    path: str,
    headers: dict[str, str],
    body: bytes,
    deadline: float | None,
) -> Messages:
    def time_left() -> float | None:
        return (
            None
            if deadline is None
            else max(deadline + _MAX_DEADLINE_LAG - time.monotonic(), 0.001)
        )

    if deadline is not None:
        headers["mesh-timeout"] = f"{max(math.ceil((deadline - time.monotonic()) * 1000), 1)}ms"
    last: dict[str, Any] = {}
    try:
        async with aclosing(endpoint.request(verb, path, headers, body, time_left)) as lines:
            async for line in lines:  # reads to the end, so that the connection can be reused
                if not line:
                    continue
                last = _loads(line) if headers.get("accept") == _NDJSON else {"reply": _loads(line)}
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


async def _notices(
    lines: AsyncIterator[bytes], entries: dict[str, PresenceEntry]
) -> AsyncIterator[Notice]:
    """Parse the server-sent events of a subscription, and keep its presence set in entries."""
    fields: dict[bytes, bytes] = {}
    last = Notice("open", "", 0)
    async for line in lines:
        if line:
            name, _, value = line.partition(b":")
            fields[name] = value.strip()
        elif b"data" in fields:
            event, id, data, fields = (
                fields.get(b"event"),
                fields.get(b"id", b"").decode(),
                _loads(fields[b"data"]),
                {},
            )
            if event == b"error":
                raise problem_error(data, "unknown")
            if event in (b"open", b"gap"):
                yield (
                    last := Notice(
                        "open" if event == b"open" else "gap",
                        id,
                        data["seq"],
                        missed=data.get("missed"),
                        transient=data.get("transient", False),
                    )
                )
            elif event in (None, b"transient"):
                yield (
                    last := Notice(
                        "event", id, int(id.rpartition("-")[2]), data, transient=event is not None
                    )
                )
            elif event == b"presence":
                yield _presence_notice(data, entries, last)


def _presence_notice(
    data: dict[str, Any], entries: dict[str, PresenceEntry], last: Notice
) -> Notice:
    """Apply a change to entries. The notice keeps the position of the last one, so that you can resume after it."""
    changed = {entry.connection: entry for entry in entries_of(data.get("set"))}
    left = (
        [connection for connection in entries if connection not in changed]
        if data.get("reset")
        else data.get("left", [])
    )
    for connection in left:
        entries.pop(connection, None)
    entries.update(changed)
    return Notice(
        "presence",
        last.id,
        last.seq,
        presence=list(entries.values()),
        set=list(changed.values()),
        left=left,
    )


def _call_headers(accept: str, independent: bool) -> dict[str, str]:
    return (
        {"accept": accept, "mesh-from-handler": "true"}
        if current_run() and not independent
        else {"accept": accept}
    )


def _call_id(lifetime: float) -> str:
    """Return a new id. A call cannot commit once its id has expired, and the store keeps its result until then."""
    return f"{math.ceil(time.time() + lifetime) + 60}:{secrets.token_hex(16)}"


def _loads(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise CallError(f"the response is not JSON: {error}") from None


def _escape(text: object, name: str) -> str:
    """Percent-encode text. Refuse lone surrogates by name."""
    if not isinstance(text, str):
        raise TypeError(f"{name}: want a string")
    dumps(text, name)
    return quote(text, safe="")


def _is_transient(error: CallError, retrying: bool) -> bool:
    # A restarted node answers 501 until its app is up. On a first attempt, a misspelled kind is the likelier cause.
    return error.outcome != "answered" and (
        error.status in (0, 421, 429, 502, 503) or (retrying and error.status == 501)
    )


def _backoff(rounds: int) -> float:
    return min(0.02 * 2.0 ** min(rounds, 10), 1) * random.uniform(0.5, 1)
