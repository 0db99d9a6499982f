import asyncio
import codecs
import os
import signal
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from .._common import fork
from .._common.errors import log
from .._common.interceptors import Interceptor, checked
from .._common.json import dumps
from .._entity.entity import Entity, present
from .._workflow.workflow import Workflow
from .connection import Connection

_FATAL = ("wrong-secret", "unsupported-protocol", "invalid-hello")
# Times are in seconds.
_MIN_BACKOFF = 0.05
_MAX_BACKOFF = 1.0
_MAX_STARTUP_DELAY = 5.0


def _read_text(path: str) -> str:
    """Honour a byte order mark, as the node does for the same file."""
    data = Path(path).read_bytes()
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig")


def serve(
    *entities: Entity[Any] | Workflow[Any],
    socket: str | None = None,
    secret: str | None = None,
    interceptors: Sequence[Interceptor] = (),
) -> None:
    """Serve entities and workflows to a node until SIGTERM or SIGINT, and then complete the calls
    in flight.

    A second signal cancels them.

    It connects again whenever the node is absent, and raises ConnectionError if the node rejects it
    for good. socket and secret default to $MESHNODE_APP_SOCKET and $MESHNODE_APP_SECRET, which a
    node sets for its command.

    Each call, step and run starts with a copy of the caller's context variables. interceptors run
    around each handler and step; the first is the outermost.
    """

    async def main() -> None:
        loop = asyncio.get_running_loop()
        worker = _Dialer(entities, socket, secret, interceptors)
        for number in handlers:
            try:
                loop.add_signal_handler(number, worker.stop)
            except NotImplementedError:  # on Windows
                signal.signal(number, lambda *_: loop.call_soon_threadsafe(worker.stop))
        await asyncio.wait([worker.task])
        if not worker.task.cancelled():
            worker.task.result()

    in_main_thread = threading.current_thread() is threading.main_thread()
    numbers = (signal.SIGTERM, signal.SIGINT) if in_main_thread else ()
    handlers = {number: signal.getsignal(number) for number in numbers}
    fork.handlers.update(handlers)
    try:
        asyncio.run(main())
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler or signal.SIG_DFL)
            fork.handlers.pop(number, None)


@asynccontextmanager
async def serving(
    *entities: Entity[Any] | Workflow[Any],
    socket: str | None = None,
    secret: str | None = None,
    interceptors: Sequence[Interceptor] = (),
) -> AsyncIterator[None]:
    """Like serve, but on the running event loop and for the duration of a block, such as a web
    framework's lifespan.

    It handles no signals. Entering waits only for the first attempt to connect. Leaving completes
    the calls in flight.
    """
    worker = _Dialer(entities, socket, secret, interceptors)
    try:
        await _first(worker.attempted, worker.task, timeout=_MAX_STARTUP_DELAY)
        if worker.task.done():
            worker.task.result()
        yield
    finally:
        worker.stop()
        await worker.task


class _Dialer:
    """Keeps one connection to the node, until it has drained."""

    def __init__(
        self,
        entities: Sequence[Entity[Any] | Workflow[Any]],
        socket: str | None,
        secret: str | None,
        interceptors: Sequence[Interceptor],
    ) -> None:
        self._interceptors = checked(interceptors)
        for entity in entities:
            if not isinstance(entity, (Entity, Workflow)):
                raise TypeError(
                    "want entities and workflows as separate arguments, "
                    f"as in serve(a, b) or serve(*kinds); got {type(entity).__name__}"
                )
        self._entities = {entity.kind: entity for entity in entities if isinstance(entity, Entity)}
        self._workflows = {
            entity.kind: entity for entity in entities if isinstance(entity, Workflow)
        }
        if len({entity.kind for entity in entities}) < len(entities):
            raise ValueError("a kind is defined twice")
        self._socket = socket or os.environ.get("MESHNODE_APP_SOCKET") or ""
        secret = secret or os.environ.get("MESHNODE_APP_SECRET")
        if not self._socket or not secret:
            name = "MESHNODE_APP_SECRET" if self._socket else "MESHNODE_APP_SOCKET"
            raise RuntimeError(
                f"{name} is not set: start this app with `meshnode dev --app-command` or "
                "`meshnode run --`, or set it for both the node and the app. "
                "The node must be the full build; see `meshnode version`"
            )
        if "/" not in self._socket and not self._socket.rpartition(":")[2].isdecimal():
            raise ValueError(
                f"socket {self._socket}: want a path with a /, or an address such as 127.0.0.1:7190"
            )
        hello = present(
            protocol=2,
            secret=_read_text(secret[1:]) if secret.startswith("@") else secret,
            worker=int(os.environ.get("MESHNODE_APP_WORKER") or 0) or None,
            kinds=[entity._manifest() for entity in entities],
        )
        self._hello = dumps({"hello": hello})
        self._loop = asyncio.get_running_loop()
        self._backoff = _MIN_BACKOFF
        self._last_failure = ""
        self._stopping: asyncio.Future[None] = self._loop.create_future()
        self.attempted: asyncio.Future[None] = self._loop.create_future()
        self.task = self._loop.create_task(self._run())

    def stop(self) -> None:
        if self._stopping.done():
            self.task.cancel()
        else:
            self._stopping.set_result(None)

    async def _run(self) -> None:
        while not self._stopping.done():
            try:
                closed = await self._serve(await self._connect())
            except OSError as error:
                closed = {"reason": "cannot connect", "detail": str(error)}
            if closed["reason"] == "drained":
                return
            failure = f"the node at {self._socket}: {closed['reason']}: {closed['detail']}"
            if closed["reason"] in _FATAL:
                log.error("%s; no entities are served", failure)
                raise ConnectionError(failure)
            if failure != self._last_failure and not self._stopping.done():
                log.warning("%s; retrying", failure)
            self._record_attempt(failure)
            await _first(self._stopping, timeout=self._backoff)
            self._backoff = min(2 * self._backoff, _MAX_BACKOFF)

    def _record_attempt(self, failure: str) -> None:
        self._last_failure = failure
        if not self.attempted.done():
            self.attempted.set_result(None)

    async def _connect(self) -> Connection:
        connection = Connection(self._entities, self._workflows, self._interceptors)
        if "/" in self._socket:
            await self._loop.create_unix_connection(lambda: connection, self._socket)
        else:
            host, _, port = self._socket.rpartition(":")
            await self._loop.create_connection(
                lambda: connection, host.strip("[]") or "127.0.0.1", int(port)
            )
        return connection

    async def _serve(self, connection: Connection) -> dict[str, str]:
        try:
            connection.write(self._hello)
            await _first(connection.welcomed, connection.closed, self._stopping)
            if connection.welcomed.done():
                if self._last_failure:
                    log.warning("connected to the node at %s", self._socket)
                self._record_attempt("")
                self._backoff = _MIN_BACKOFF
                await _first(connection.closed, self._stopping)
                connection.write(b'{"drain":true}')
                await _first(connection.closed)
        finally:
            connection.close("drained")
        return connection.closed.result()


async def _first(*futures: "asyncio.Future[Any]", timeout: float | None = None) -> None:
    await asyncio.wait(futures, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
