"""Who makes a request."""

import asyncio
import base64
import inspect
import json
from collections.abc import Awaitable, Callable
from contextvars import Context, ContextVar, copy_context
from typing import Any, NamedTuple

from .._common.errors import CallError
from .._common.json import ABSENT
from .._entity.context import running_loop

Token = str | Callable[[], str | Awaitable[str | None] | None] | None

_ANONYMOUS = "(anonymous)"
_MAX_WAIT = 10.0  # seconds, for the token function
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
        self._context = copy_context() if self.renewable else None
        self._early: list[Any] = []  # what the function has returned before the first attempt

    def for_request(self) -> "Caller":
        """Return the caller of a request that is made now, whoever may await or iterate it."""
        if not callable(self._source):
            return self
        caller = Caller(self._source, True)
        if not running_loop() and not inspect.iscoroutinefunction(self._source):
            caller._early.append(self._source())  # It may read a thread-local.
        return caller

    async def bearer(self, timeout: float | None = None) -> Bearer:
        """Return the token for the next attempt. Only the first raises the function's own error."""
        if not self._first:
            self._first = await self._ask(timeout)
        elif self.renewable:
            try:
                renewed = await self._ask(timeout)
            except Exception as error:
                raise CallError(f"the token function failed: {error}", "not-executed") from error
            if renewed.user != self._first.user:
                message = "the client's token now belongs to another user, or has other claims"
                raise CallError(message, "not-executed", 401, "Unauthenticated")
            return renewed
        return self._first

    async def _call_function(self, function: Any, context: Context) -> Any:
        if self._early:
            token = self._early.pop()
        elif inspect.iscoroutinefunction(function):
            token = function()
        else:
            token = await run_blocking.get()(lambda: context.run(function))
        if inspect.isawaitable(token):
            start: Any = asyncio.ensure_future
            token = await context.run(start, token)
        return token

    async def _ask(self, timeout: float | None) -> Bearer:
        token: Any = self._source
        if self._context is not None:
            asking = asyncio.ensure_future(self._call_function(token, self._context.copy()))
            try:
                await asyncio.wait([asking], timeout=min(timeout or _MAX_WAIT, _MAX_WAIT))
                if not asking.done():
                    raise CallError("the token function has timed out", "not-executed")
            finally:
                asking.cancel()
            token = asking.result()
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
