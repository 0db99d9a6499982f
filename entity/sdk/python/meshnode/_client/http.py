"""The client's use of aiohttp. Import it late: serving entities needs only the standard library."""

import asyncio
import contextvars
import io
import ssl
from typing import Any

from .._common import fork

try:
    import aiohttp
    from yarl import URL
except ImportError as error:
    raise ImportError("meshnode's clients and its Harness need: pip install aiohttp") from error

Response = aiohttp.ClientResponse
WebSocket = aiohttp.ClientWebSocketResponse
BROKEN = (aiohttp.ClientError, OSError, EOFError, ValueError)

_MAX_IDLE_TIME = 10.0  # seconds; less than the node's, so that a call does not race with its close


class NotConnected(aiohttp.ClientError):
    """Nothing was sent."""


class Connector(aiohttp.TCPConnector):
    """Tells a failure to connect from later ones, and needs no close at the end of the process."""

    async def connect(self, *args: Any, **options: Any) -> aiohttp.connector.Connection:
        try:
            connection = await super().connect(*args, **options)
        except (*BROKEN, asyncio.TimeoutError) as error:
            raise NotConnected(str(error) or "timed out") from error
        fork.connections.add(connection.protocol)
        return connection

    def __del__(self, *_: Any) -> None:
        pass  # A forked child must not touch the loop of its parent.


class _SocketConnector(Connector):
    """Reveals the connection of one WebSocket."""

    async def connect(self, *args: Any, **options: Any) -> aiohttp.connector.Connection:
        self.connection = await super().connect(*args, **options)
        return self.connection


_shared: dict[asyncio.AbstractEventLoop, tuple[Connector, asyncio.Task[None]]] = {}


def start_detached(coroutine: Any) -> asyncio.Task[None]:
    """Start a task that outlives the handler or step that needs it, and may outlive the process."""
    task: asyncio.Task[None] = contextvars.Context().run(asyncio.ensure_future, coroutine)
    task._log_destroy_pending = False  # type: ignore[attr-defined]
    return task


def _shared_connector() -> Connector:
    """All clients of a loop share their connections, so one client per request leaks none."""
    loop = asyncio.get_running_loop()
    if loop not in _shared or _shared[loop][0].closed:
        for other in list(_shared):
            if other.is_closed():
                _shared.pop(other, None)
        connector = Connector(limit=0, keepalive_timeout=_MAX_IDLE_TIME, use_dns_cache=False)
        _shared[loop] = connector, start_detached(_close_with_loop(connector))
    return _shared[loop][0]


async def _close_with_loop(connector: Connector) -> None:
    try:
        await asyncio.Future()
    except asyncio.CancelledError:
        await connector.close()


def _session(connector: Connector, connect_timeout: float | None) -> aiohttp.ClientSession:
    timeout = aiohttp.ClientTimeout(connect=connect_timeout)
    jar = aiohttp.DummyCookieJar()
    return aiohttp.ClientSession(
        connector=connector, connector_owner=False, cookie_jar=jar, timeout=timeout
    )


async def send(
    verb: str,
    url: str,
    headers: dict[str, str],
    body: bytes,
    tls: ssl.SSLContext | None,
    connect_timeout: float | None,
) -> Response:
    session = _session(_shared_connector(), connect_timeout)
    options: dict[str, Any] = {"ssl": tls} if tls else {}
    if body:
        options["data"] = body if len(body) < 1 << 20 else io.BytesIO(body)
    try:
        return await session.request(
            verb, URL(url, encoded=True), headers=headers, allow_redirects=False, **options
        )
    finally:
        session.detach()


async def read_some(response: Response) -> bytes:
    """Like readany, which however drops what has arrived before a connection broke."""
    content = response.content
    if content.exception() and hasattr(content, "_read_nowait"):
        return content._read_nowait(-1) or await content.readany()
    return await content.readany()


async def upgrade(
    url: str, headers: dict[str, str], tls: ssl.SSLContext | None
) -> tuple[WebSocket, aiohttp.connector.Connection]:
    connector = _SocketConnector()
    session = _session(connector, None)
    options: dict[str, Any] = {"ssl": tls} if tls else {}
    try:
        socket = await session.ws_connect(url, headers=headers, **options)
    except (*BROKEN, asyncio.CancelledError):
        await connector.close()
        raise
    finally:
        session.detach()
    return socket, connector.connection
