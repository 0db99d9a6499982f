"""One request, in the terms of both transports."""

import json
import re
from typing import Any
from urllib.parse import quote

from .._common.hints import export
from .._common.json import ABSENT
from .transport import check_text

Params = dict[str, str]  # by the names that the socket has for them

_NDJSON = "application/x-ndjson"
# A longer line can close a socket, depending on the node's limits. It would also delay others.
_MAX_LINE = 16_000
# HTTP would refuse or drop these, so a key would depend on the transport.
_UNSAFE_IN_HEADER = re.compile(r"[\x00-\x1f\x7f]|^ | $")
_encode = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class Get:
    """A GET, which only HTTP carries."""

    def __init__(self, path: str, params: Params) -> None:
        self.params = params
        self._path = path

    def over_http(self) -> tuple[str, str, dict[str, str], bytes]:
        return "GET", self._path, _headers(self.params, "application/json"), b""


class Call:
    """A call or a message."""

    def __init__(
        self,
        method: str,
        key: str,
        request: Any,
        params: Params,
        idempotency_key: str | None = None,
        stream: bool = False,
        awaits_run: bool = False,
    ) -> None:
        self.method = check_text(method, "method")
        self.params = params
        self.stream = stream
        # A node limits the waits for runs separately.
        self.allowance = "waits" if "wait" in params or awaits_run else "calls"
        self._key = check_text(key, "key")
        self._body = b"" if request is ABSENT else export(request, "request", "sent")
        if idempotency_key is not None:
            params["idempotency-key"] = check_text(idempotency_key, "idempotency_key")
            if _UNSAFE_IN_HEADER.search(idempotency_key):
                raise ValueError(
                    "idempotency_key: want no control characters, and no spaces at its ends"
                )

    def over_socket(self) -> bytes | None:
        """Return the member "call" of its line, or None if that is too long."""
        line = _encode({"method": self.method, "key": self._key, "params": self.params}).encode()
        if len(line) + len(self._body) > _MAX_LINE:
            return None
        return b'%b,"request":%b}' % (line[:-1], self._body) if self._body else line

    def over_http(self) -> tuple[str, str, dict[str, str], bytes]:
        headers = _headers(self.params, _NDJSON if self.stream else "application/json")
        headers["content-type"] = "application/json"
        if "durable" in self.params:
            headers["prefer"] = "respond-async"
        path = f"/v1/call/{quote(self.method, safe='')}?key={quote(self._key, safe='')}"
        return "POST", path, headers, self._body


def _headers(params: Params, accept: str) -> dict[str, str]:
    headers = {"accept": accept}
    for name, value in params.items():
        if name in ("idempotency-key", "traceparent"):
            headers[name] = value
        else:
            is_free_text = name in ("durable", "delay")
            headers[f"mesh-{name}"] = quote(value, safe="") if is_free_text else value
    return headers
