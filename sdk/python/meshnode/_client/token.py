"""Who makes a request."""

import asyncio
import base64
import inspect
import json
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._common.errors import CallError
from .._common.json import ABSENT

Token = str | Callable[[], str | Awaitable[str | None] | None] | None

_ANONYMOUS = "(anonymous)"
# These describe a token or a sign-in, in the standards and at the large providers.
_VOLATILE_CLAIMS = {
    *("exp", "iat", "nbf", "jti", "nonce", "at_hash", "c_hash", "auth_time", "sid"),
    *("session_state", "aio", "rh", "uti", "xms_ftd", "xms_idrel", "origin_jti", "event_id", "fva"),
}

run_blocking: ContextVar[Callable[[Callable[[], Any]], Awaitable[Any]]] = ContextVar(
    "meshnode.run_blocking", default=asyncio.to_thread
)
"""Runs a plain token function. The blocking client does that in the thread of its caller."""


class Bearer(NamedTuple):
    """A token as it is sent. Only equal ones may share a socket, because claims can be forged."""

    token: str | None = None
    token_only: bool = False  # the node must not add the rights of an open port or a certificate
    user: str | None = None  # equal for a user's tokens that may replace each other

    def headers(self) -> dict[str, str]:
        headers = {"authorization": f"Bearer {self.token}"} if self.token else {}
        return {**headers, "token-only": "true"} if self.token_only else headers


class Caller:
    """Makes one call, watch or subscription. It is shared only if it is not renewable.

    Invariant: all tokens that it returns have the identity of the first.
    """

    def __init__(self, source: Token, token_only: bool) -> None:
        self.renewable = callable(source)
        self._source = source
        self._token_only = token_only or self.renewable
        self._first = Bearer() if source is ABSENT else None

    def another(self) -> "Caller":
        return Caller(self._source, True) if self.renewable else self

    async def bearer(self) -> Bearer:
        """Return the token for the next attempt. Only the first raises the function's own error."""
        if not self._first:
            self._first = await self._ask()
        elif self.renewable:
            try:
                renewed = await self._ask()
            except Exception as error:
                raise CallError(f"the token function failed: {error}", "not-executed") from error
            if renewed.user != self._first.user:
                message = "the client's token now belongs to another user, or has other claims"
                raise CallError(message, "not-executed", 401, "Unauthenticated")
            return renewed
        return self._first

    async def _ask(self) -> Bearer:
        token: Any = self._source
        if callable(token):
            is_async = inspect.iscoroutinefunction(token)
            token = token() if is_async else await run_blocking.get()(token)
        if inspect.isawaitable(token):
            token = await token
        if token is None:
            return Bearer(_ANONYMOUS, True, _ANONYMOUS)
        text = token.strip() if isinstance(token, str) else ""
        if not (text and text.isascii() and text.isprintable()):
            message = "the token is empty or malformed; for a visitor, use None"
            raise CallError(message, "not-executed", 401, "Unauthenticated")
        return Bearer(text, self._token_only, _user_of(text))


def _user_of(token: str) -> str | None:
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        return _canonical({k: v for k, v in claims.items() if k not in _VOLATILE_CLAIMS})
    except (ValueError, LookupError, AttributeError, RecursionError):
        return None  # an API token


def _canonical(value: Any) -> str:
    """Return a text that ignores the order of members and of elements, which providers vary."""
    if isinstance(value, dict):
        return "{" + ",".join(sorted(f"{k!r}:{_canonical(v)}" for k, v in value.items())) + "}"
    if isinstance(value, list):
        return "[" + ",".join(sorted(map(_canonical, value))) + "]"
    return repr(value)
