"""The client's side of /v1/connect. It makes single attempts; Requests decides what to repeat."""

import asyncio
import contextvars
import json
import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from .._common.errors import CallError
from .token import Bearer
from .transport import MAX_BODY, Endpoint, timeout_error

Answer = dict[str, Any]  # a node's line, with its length as "size"

# Times are in seconds. Silence is counted in ticks, so that a blocked event loop fails no call.
_TICK = 0.25
_PING_TICKS = 3
_SILENT_TICKS = 8
_LONG_TIMEOUT_TICKS = 40  # for a handshake, and if there is no other address
_IDLE_TICKS = 120
_BRIEF_TICKS = 4  # replace them for a link that has had fewer than _MIN_REUSE calls
_MIN_REUSE = 8
# A loop that has missed its ticks for this long was frozen, and its connection may be gone.
_MIN_FREEZE = 3.0
_MIN_BUSY_SHARE = 0.05  # A process that has computed for this share of the time was only busy.
_EXPIRY_MARGIN = 60.0  # the node closes a socket, with its calls, when its token expires
# One kind may take only a share of an allowance, and canceled calls linger in the node.
_USABLE_SHARE = 0.7
_ACKNOWLEDGE_AFTER = 6 << 10  # characters; as bytes, they still fit into the node's window


class Link:
    """One WebSocket, of one event loop and one token.

    Invariant: the calls up to _last_sent may have reached the node, and no later one has.
    """

    def __init__(
        self, endpoint: Endpoint, bearer: Bearer, on_close: Callable[["Link"], None]
    ) -> None:
        from .http import start_detached

        self.bearer = bearer
        self.created = time.monotonic()
        self._on_close: Callable[[Link], None] | None = on_close
        self.retired = False  # it takes no new calls, and closes after its last
        self._loop = asyncio.get_running_loop()
        self.greeted: asyncio.Future[bool] = self._loop.create_future()  # False if it has failed
        self._endpoint = endpoint
        self._transport: asyncio.Transport | None = None
        self._release: Callable[[], None] = lambda: None
        self._tasks = [start_detached(self._run())]
        self._unsent_lines = asyncio.Event()
        self._watches: dict[int, Callable[[Answer], None]] = {}  # each is in _calls too
        self._calls: dict[int, asyncio.Future[Answer]] = {}
        self._room = {"calls": 0.0, "waits": 0.0}
        self._batch: list[bytes] = []
        self._last_id = 0
        self._last_sent = 0
        self._unsent = 0  # bytes at the last tick
        self._quiet_ticks = 0
        self._idle_ticks = 0
        self._last_tick = time.time()  # the monotonic clock may stop with the process
        self._cpu_at_tick = time.process_time()
        self._usable_until = math.inf
        self._ticker = self._loop.call_later(_TICK, self._tick, context=contextvars.Context())

    def has_room(self, allowance: str) -> bool:
        return self._room[allowance] > 0 and self._last_tick < self._usable_until

    def retire_if_thawed(self) -> None:
        """After a freeze the connection may be dead, which would leave outcomes unknown."""
        gap = time.time() - self._last_tick
        if gap > _MIN_FREEZE and time.process_time() - self._cpu_at_tick < gap * _MIN_BUSY_SHARE:
            self.retire()

    def retire(self) -> None:
        self.retired = True
        for id in self._watches:
            if id in self._calls and not self._calls[id].done():
                self._calls[id].set_exception(CallError("the socket is closing", "not-executed"))
        if not self._calls:
            self._close("it is no longer used")

    async def call(self, line: bytes, allowance: str, timeout: float | None) -> Answer:
        id, answer = self._begin(b"call", line, allowance)
        timer = None if timeout is None else self._loop.call_later(timeout, self._expire, answer)
        try:
            return await answer
        finally:
            if timer:
                timer.cancel()
            self._end(id, allowance)

    @contextmanager
    def watch(
        self, line: bytes, receive: Callable[[Answer], None]
    ) -> Iterator[tuple[Callable[[int], None], asyncio.Future[Answer]]]:
        """Pass on the lines of a watch. Yield the function that syncs it, and its last line."""
        id, last = self._begin(b"watch", line, "waits")
        self._watches[id] = receive
        try:
            yield lambda token: self._send(b'{"id":%d,"sync":%d}' % (id, token)), last
        finally:
            del self._watches[id]
            self._end(id, "waits")

    def _begin(
        self, type: bytes, line: bytes, allowance: str
    ) -> tuple[int, asyncio.Future[Answer]]:
        self._last_id += 1
        id = self._last_id
        self._calls[id] = self._loop.create_future()
        self._room[allowance] -= 1
        self._idle_ticks = 0
        self._send(b'{"id":%d,"%b":%b}' % (id, type, line))
        return id, self._calls[id]

    def _end(self, id: int, allowance: str) -> None:
        self._room[allowance] += 1
        if self._calls.pop(id, None) is not None:
            self._send(b'{"id":%d,"cancel":true}' % id)
        if not self._calls and (self.retired or self.bearer.is_user):
            self.retire()

    def _expire(self, answer: asyncio.Future[Answer]) -> None:
        if not answer.done():
            answer.set_exception(timeout_error(self._endpoint.address))

    async def _run(self) -> None:
        from .http import BROKEN, start_detached, upgrade

        try:
            socket, connection = await upgrade(
                self._endpoint.base + "/v1/connect",
                self.bearer.visitor_headers(),
                self._endpoint.tls,
            )
            self._transport = connection.transport
            self._release = connection.close
            token, token_only, *_ = self.bearer
            hello = {"token": token, "token_only": token_only, "unordered": True, "acks": True}
            self._send(json.dumps({"hello": hello}).encode())
            self._tasks.append(start_detached(self._write(socket)))
            await self._read(socket)
        except EOFError:
            self._close("the node has closed it")
        except (
            *BROKEN,
            CallError,
            LookupError,
            TypeError,
            AttributeError,
            RecursionError,
        ) as error:
            self._close(str(error))
        # Not in a finally: a forked child that collects this coroutine must not touch the loop.
        except asyncio.CancelledError:
            self._close("the event loop is closing")

    async def _read(self, socket: Any) -> None:
        partial = ""
        messages = 0
        unacknowledged = 0
        async for message in socket:
            text = message.data
            if not isinstance(text, str) or len(partial) > MAX_BODY:
                raise ValueError("a message is invalid or too large")
            self._quiet_ticks = 0
            messages += 1
            unacknowledged += len(text)
            if unacknowledged >= _ACKNOWLEDGE_AFTER:
                unacknowledged = 0
                self._send(b'{"ack":%d}' % messages)
            lines = text.removesuffix("\\").split("\n")
            lines[0] = partial + lines[0]
            partial = lines.pop() if text.endswith("\\") else ""
            for line in filter(None, lines):
                self._receive(json.loads(line), len(line))
        raise EOFError

    def _receive(self, line: Answer, size: int) -> None:
        if "update" in line or "synced" in line:
            if receive := self._watches.get(line["id"]):
                receive(line)
        elif "id" in line:
            line["size"] = size
            answer = self._calls.pop(line["id"], None)
            if answer is not None and not answer.done():
                answer.set_result(line)
        elif (hello := line.get("hello")) and not self.greeted.done():
            self._room = {name: hello[f"max_{name}"] * _USABLE_SHARE for name in self._room}
            self._usable_until = time.time() + hello.get("expires_in", math.inf) - _EXPIRY_MARGIN
            self.greeted.set_result(True)
        elif "move" in line:
            self.retire()
        elif "error" in line:
            raise ValueError(line["error"]["detail"])

    def _tick(self) -> None:
        self._ticker = self._loop.call_later(_TICK, self._tick)
        self.retire_if_thawed()
        self._last_tick = time.time()
        self._cpu_at_tick = time.process_time()
        connecting = not self.greeted.done()
        if not self._calls and not connecting:
            self._idle_ticks += 1
            # A server may create a client for each request, and keep it.
            if self._idle_ticks >= (_IDLE_TICKS if self._last_id >= _MIN_REUSE else _BRIEF_TICKS):
                self.retire()
            return
        unsent = self._transport.get_write_buffer_size() if self._transport else 0
        uploading = unsent < self._unsent  # a ping waits behind those bytes
        self._unsent = unsent
        self._quiet_ticks = 0 if uploading else self._quiet_ticks + 1
        waits_longer = connecting or not self._endpoint.monitored
        if self._quiet_ticks >= (_LONG_TIMEOUT_TICKS if waits_longer else _SILENT_TICKS):
            self._close("the node does not respond")
        elif self._quiet_ticks == _PING_TICKS and not connecting:
            self._send(b'{"ping":1}')

    def _send(self, line: bytes) -> None:
        if not self._batch and not self._loop.is_closed():
            self._unsent_lines.set()
        self._batch.append(line)

    async def _write(self, socket: Any) -> None:
        while await self._unsent_lines.wait():
            self._unsent_lines.clear()
            lines, self._batch = self._batch, []
            if not self._transport or self._transport.is_closing():
                return  # The reader reports why.
            self._last_sent = self._last_id
            try:
                await socket.send_str(b"\n".join(lines).decode())
            except OSError as error:
                return self._close(str(error))

    def _close(self, reason: str) -> None:
        on_close, self._on_close = self._on_close, None
        if not on_close:
            return
        self.retired = True
        self._ticker.cancel()
        for task in self._tasks:
            task.cancel()
        if not self.greeted.done():
            self.greeted.set_result(False)
        if self._transport:
            self._transport.abort()
            self._release()
        on_close(self)
        message = f"{self._endpoint.address}: the connection failed: {reason}"
        for id, answer in self._calls.items():
            if not answer.done():
                sent = id <= self._last_sent
                answer.set_exception(CallError(message, "unknown" if sent else "not-executed"))
        self._calls.clear()
