"""Follows a query's result across reconnects."""

import asyncio
import json
import math
import random
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from .._common.errors import CallError
from .._common.hints import export
from .._common.json import ABSENT
from .link import Answer
from .nodes import Nodes
from .retry import backoff, is_transient
from .token import Bearer, Caller
from .transport import Endpoint, parse_json, percent_encode, problem_error

_MAX_REQUEST = 4 << 10
# Times are in seconds.
_MAX_SILENCE = 45.0  # three of the node's heartbeats
_REFUSAL_DELAY = 2.0
_RECONNECT_SPREAD = 0.2  # a node's viewers all lose it at once


@dataclass(frozen=True)
class Update:
    """A result, or the error that makes the previous one stale.

    reset means that the result may be older than the previous one: the store was restored, or
    in-memory state may have been lost.
    """

    result: Any = None
    reset: bool = False
    error: CallError | None = None


class AsyncWatch:
    """The results of a query: the current one, and then each different one.

    A slow loop skips to the newest. Each includes the writes that this client had completed when
    your loop asked for it. Iterating waits through outages, and raises any other error, such as the
    query's own.
    """

    def __init__(
        self,
        nodes: Nodes,
        caller: Caller,
        query: str,
        key: str,
        request: Any,
        load: Callable[[Any], Any],
    ) -> None:
        self._nodes = nodes
        self._load = load
        self._caller = caller
        self._path = f"/v1/watch/{percent_encode(query, 'query')}?key={percent_encode(key, 'key')}"
        self._line = json.dumps({"method": query, "key": key}).encode()
        if request is not ABSENT:
            body = export(request, "request", "sent")
            if len(body) > _MAX_REQUEST:
                raise ValueError("request: that of a watch has at most 4 KiB")
            self._path += "&request=" + quote(body, safe="")
            self._line = b'%b,"request":%b}' % (self._line[:-1], body)

    async def __aiter__(self) -> AsyncGenerator[Any, None]:
        async with aclosing(self._updates(outages=False)) as updates:
            async for update in updates:
                if update.error:
                    raise update.error
                yield update.result

    def updates(self) -> AsyncGenerator[Update, None]:
        """Also yield all errors, and continue after them."""
        return self._updates(outages=True)

    async def _updates(self, outages: bool) -> AsyncGenerator[Update, None]:
        watcher = _Watcher(self._nodes, self._caller, self._path, self._line)
        previous: object = None
        epoch = None
        try:
            while True:
                latest = await watcher.next()
                if isinstance(latest, CallError):
                    hidden = not outages and _is_outage(latest, epoch is not None)
                    if not hidden and previous != (previous := (latest.status, str(latest))):
                        yield Update(error=latest)
                elif previous != (previous := repr(latest.get("result"))):
                    reset = epoch not in (None, latest["epoch"])
                    epoch = latest["epoch"]
                    yield Update(self._load(latest.get("result")), reset)
        finally:
            watcher.close()


def _is_outage(error: CallError, was_open: bool) -> bool:
    return is_transient(error, was_open) or error.status in (429, 504)


class _Watcher:
    """Reads a watch in a task of its own, so that it keeps only the newest update.

    Invariant: _latest is an error, or covers the first _covered of the client's completed calls.
    """

    def __init__(self, nodes: Nodes, caller: Caller, path: str, line: bytes) -> None:
        self._nodes = nodes
        self._caller = caller
        self._endpoints = nodes.endpoints  # it must not move on to the harness of a later test
        self._path = path
        self._line = line
        self._latest: Answer | CallError = {}
        self._returned: Answer | CallError = self._latest
        self._covered = 0
        self._requested = 0  # what _covered will be once the node has answered
        self._sync: Callable[[int], None] | None = None  # of the attempt that is open
        self._changed = asyncio.Event()
        self._start()

    def _start(self) -> None:
        self._sync = None
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(lambda _: self._changed.set())

    def close(self) -> None:
        self._task.cancel()

    def _reopen(self, _calls: int) -> None:
        """Over HTTP, only a new request is sure to see the writes."""
        self.close()
        self._start()

    async def next(self) -> Answer | CallError:
        calls = self._nodes.completed_calls
        while True:
            if self._task.done():
                self._task.result()  # raises the error of the token's function
            if self._latest is not self._returned:
                if calls <= self._covered or isinstance(self._latest, CallError):
                    self._returned = self._latest
                    return self._latest
                if self._sync and calls > self._requested:
                    self._requested = calls
                    self._sync(calls)
            self._changed.clear()
            await self._changed.wait()

    async def _run(self) -> None:
        failures = 0
        while True:
            index = self._nodes.current
            before = self._latest
            try:
                error = await self._attempt(self._endpoints[index], await self._caller.newest())
            except CallError as failure:
                error = failure
            self._sync = None
            failures = failures + 1 if self._latest is before else 0
            self._latest = error
            self._changed.set()
            self._nodes.move_on_from(index)
            delay = error.retry_after if _is_outage(error, True) else _REFUSAL_DELAY
            await asyncio.sleep(backoff(failures, delay) + random.uniform(0, _RECONNECT_SPREAD))

    async def _attempt(self, endpoint: Endpoint, bearer: Bearer) -> CallError:
        slot = self._nodes.pool().slots.get(endpoint)
        link = await slot.connected(bearer, "waits", math.inf) if slot else None
        calls = self._requested = self._nodes.completed_calls

        def receive(line: Answer) -> None:
            if update := line.get("update"):
                problem = update.get("error")
                self._latest = problem_error(problem, "answered") if problem else update
            self._covered = max(self._covered, line.get("synced", calls))
            self._changed.set()

        if link:
            with link.watch(self._line, receive) as (self._sync, last):
                return problem_error((await last)["error"], "not-executed")
        self._sync = self._reopen
        headers = {**bearer.headers(), "accept": "text/event-stream"}
        lines = endpoint.request("GET", self._path, headers, b"", lambda: _MAX_SILENCE)
        async with aclosing(lines):
            async for line in lines:
                if line.startswith(b"data:"):
                    receive({"update": parse_json(line[len(b"data:") :])})
        return CallError("the node has ended the watch")
