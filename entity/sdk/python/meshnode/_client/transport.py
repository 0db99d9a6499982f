"""The client's connections to one node."""

import asyncio
import functools
import importlib
import json
import math
import os
import ssl
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import closing, suppress
from typing import Any, TypeVar, cast
from urllib.parse import quote, urlsplit

from .._common.errors import CallError, CallOutcome
from .._common.json import dumps

T = TypeVar("T")

# Times are in seconds.
_PROBE_INTERVAL = 0.75
_PROBE_TICK = 0.25
_PROBE_TICKS = 5  # counting them keeps a blocked event loop from failing a probe
_MAX_SILENCE = _PROBE_INTERVAL + _PROBE_TICK * _PROBE_TICKS
MAX_BODY = 64 << 20  # bytes; exceeds the node's limit on a reply, even with JSON escapes
_STREAM_TYPES = ("application/x-ndjson", "text/event-stream")


class BinaryReply(bytes):
    """A body whose JSON is the base64 of binary data."""


def problem_error(problem: Any, outcome: CallOutcome) -> CallError:
    """Convert a problem. outcome applies if the problem states none."""
    return CallError(
        problem.get("detail", ""),
        problem.get("outcome", outcome),
        problem.get("status", 0),
        problem.get("code"),
        problem.get("data"),
        problem.get("retry_after_ms", 0) / 1000 or None,
    )


def _error_of(status: int, headers: Mapping[str, str], body: bytes) -> CallError:
    if headers.get("content-type", "").startswith("application/problem+json"):
        problem = {**json.loads(body), "status": status}
        # A problem without an outcome refuses the request. But a proxy may use this type too, for a
        # failure behind it. A node's own refusals have a status below 500, or ask for a delay.
        is_refusal = status < 500 or problem.get("retry_after_ms")
        if "outcome" in problem or is_refusal:
            return problem_error(problem, "not-executed")
    error = CallError(f"HTTP {status}: {body[:200].decode(errors='replace')}", "unknown", status)
    if headers.get("retry-after", "").isdecimal():
        error.retry_after = float(headers["retry-after"]) or None
    return error


def parse_json(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise CallError(f"the response is not JSON: {error}") from None


def timeout_error(address: str) -> CallError:
    error = CallError(f"{address}: the call timed out", "unknown", 504, "DeadlineExceeded")
    error._silent = True
    return error


def check_text(text: object, name: str) -> str:
    """Refuse other types than strings, and lone surrogates, by name."""
    if not isinstance(text, str):
        raise TypeError(f"{name}: want a string")
    if type(text) is not str or not text.isascii():
        dumps(text, name)
    return text


def percent_encode(text: object, name: str) -> str:
    return quote(check_text(text, name), safe="")


@functools.cache
def _default_tls(_cert_file: str | None) -> ssl.SSLContext:
    """Only requests with the same context share connections."""
    return ssl.create_default_context()


class Endpoint:
    """One address.

    If monitored is set, it tells a frozen or cut-off node from a slow method: while requests wait,
    it asks whether the node is alive, and otherwise fails them.
    """

    _connect_timeout: float | None = 3.0

    def __init__(self, address: str, tls: ssl.SSLContext | None, monitored: bool) -> None:
        self.address = address
        url = urlsplit(address)
        if url.scheme not in ("http", "https") or not url.hostname:
            raise ValueError(f"address {address}: want a URL such as http://127.0.0.1:7180")
        self.base = f"{url.scheme}://{url.netloc}{url.path.rstrip('/')}"
        self._tls = tls
        if tls:  # Once gevent has patched ssl, a newly imported aiohttp would reject it.
            importlib.import_module(".http", __package__)
        self.monitored = monitored
        self._probe: asyncio.Task[bool] | None = None
        self.clock_offset = 0.0
        """How many seconds the store's clock is ahead, if the node has had to say so."""

    def _silence(self) -> asyncio.Task[bool]:
        """Return a task that tells whether the node is silent. Concurrent requests share it."""
        probe = self._probe
        if not probe or probe.done() or probe.get_loop() is not asyncio.get_running_loop():
            probe = self._probe = asyncio.ensure_future(self._is_silent())
        return probe

    async def _is_silent(self) -> bool:
        async def ask() -> None:
            # An error is a sign of life too: a draining node refuses connections, but completes
            # its calls.
            with suppress(CallError):
                async for _ in self.request("GET", "/livez", {}, b"", lambda: None, probe=True):
                    pass

        asking = asyncio.ensure_future(ask())
        try:
            for _ in range(_PROBE_TICKS):
                await asyncio.wait([asking], timeout=_PROBE_TICK)
            if not asking.done():
                return True
            await asyncio.sleep(_PROBE_INTERVAL)
            return False
        finally:
            asking.cancel()

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The default is created late, because gevent may patch ssl after a fork."""
        if self.base.startswith("https:"):
            return self._tls or _default_tls(os.environ.get("SSL_CERT_FILE"))
        return None

    async def _limited(self, read: Awaitable[T], timeout: float | None, watched: bool) -> T:
        """Is not asyncio.wait_for, which can swallow a cancellation before Python 3.12."""
        if timeout is None and not watched:
            return await read
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        task: asyncio.Future[Any] = asyncio.ensure_future(read)
        silence: asyncio.Future[Any] | None = None
        try:
            while (left := deadline - time.monotonic()) > 0:
                waits = [task, silence] if silence else [task]
                wait = min(left, _PROBE_INTERVAL) if watched else left
                await asyncio.wait(waits, timeout=wait, return_when=asyncio.FIRST_COMPLETED)
                if task.done():
                    return cast(T, task.result())
                if silence and silence.done() and silence.result():
                    raise EOFError("the node does not respond")
                silence = self._silence() if watched else None
            raise timeout_error(self.address)
        finally:
            task.cancel()

    async def request(
        self,
        verb: str,
        path: str,
        headers: dict[str, str],
        body: bytes,
        timeout: Callable[[], float | None],
        probe: bool = False,
    ) -> AsyncGenerator[bytes, None]:
        """Yield the lines of a streamed response, or else its whole body.

        timeout limits each read.
        """
        from . import http

        watched = self.monitored and not probe
        # A failure to connect must come before any other, because it proves "not executed".
        limits = (self._connect_timeout, 0.9 * (timeout() or 0), 0.9 * _MAX_SILENCE * watched)
        connect_timeout = min(filter(None, limits), default=None)
        try:
            sending = http.send(verb, self.base + path, headers, body, self.tls, connect_timeout)
            with closing(await self._limited(sending, timeout(), watched)) as response:
                fields = response.headers
                if "mesh-store-time" in fields:
                    self.clock_offset = int(fields["mesh-store-time"]) - time.time()
                is_stream = response.status < 300 and response.content_type in _STREAM_TYPES
                rest = bytearray()
                while not response.content.at_eof():
                    rest += await self._limited(http.read_some(response), timeout(), watched)
                    if len(rest) > MAX_BODY:
                        raise ValueError("the response is too large")
                    if is_stream:
                        *lines, rest = rest.split(b"\n")
                        for line in lines:
                            yield bytes(line)
            if response.status >= 300:
                raise _error_of(response.status, fields, bytes(rest))
            if not is_stream:
                yield BinaryReply(rest) if fields.get("mesh-reply") == "bytes" else bytes(rest)
        except http.NotConnected as error:
            raise CallError(f"{self.address}: cannot connect: {error}", "not-executed") from error
        except http.BROKEN as error:
            raise CallError(f"{self.address}: the connection failed: {error}") from error
