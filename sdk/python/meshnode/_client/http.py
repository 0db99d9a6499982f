"""HTTP/1.1 framing for the client. Malformed input raises ValueError."""

import asyncio
import re
from collections.abc import AsyncGenerator

MAX_BODY = 64 << 20  # exceeds the node's limit on a reply, even with JSON escapes
MAX_HEAD = 256 << 10  # percent-encoding inflates the node's largest keys and metadata
BROKEN = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)


async def read_head(reader: asyncio.StreamReader) -> tuple[str, dict[str, str]]:
    """Return the first line, and the headers by lower-case name."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n"))[:-4].decode("latin-1").split("\r\n")
    headers: dict[str, str] = {}
    for line in lines:
        name, value = line.split(":", 1)
        name = name.lower()
        value = value.strip()
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return first, headers


async def read_parts(
    reader: asyncio.StreamReader, headers: dict[str, str]
) -> AsyncGenerator[bytes, None]:
    """Yield a body as it arrives. Without framing headers, it is empty."""
    if "transfer-encoding" not in headers:
        yield await reader.readexactly(_size(headers.get("content-length", "0"), 10))
        return
    if headers["transfer-encoding"].lower() != "chunked" or "content-length" in headers:
        raise ValueError("unsupported framing")
    while size := _size((await reader.readuntil(b"\r\n"))[:-2].decode().partition(";")[0], 16):
        yield await reader.readexactly(size)
        await reader.readexactly(2)
    while await reader.readuntil(b"\r\n") != b"\r\n":  # trailers
        pass


async def read_body(parts: AsyncGenerator[bytes, None]) -> bytes:
    body = bytearray()
    async for part in parts:
        body += part
        if len(body) > MAX_BODY:
            raise ValueError("the body is too large")
    return bytes(body)


def _size(text: str, base: int) -> int:
    if not re.fullmatch("[0-9a-fA-F]{1,16}", text) or int(text, base) > MAX_BODY:
        raise ValueError("the body's length is invalid or too large")
    return int(text, base)
