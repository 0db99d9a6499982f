"""Who makes a request."""

import asyncio
import inspect
import ipaddress
from collections.abc import Awaitable, Callable
from contextvars import Context, ContextVar, copy_context
from typing import Any, NamedTuple

from .._common.errors import CallError
from .._common.json import ABSENT
from .._entity.context import running_loop
from .identity import ClaimRules, Identity, claims_of, describe_change, identity_of

Token = str | Callable[[], str | Awaitable[str | None] | None] | None

_ANONYMOUS = "(anonymous)"
_MAX_WAIT = 10.0  # seconds, for the token function

run_blocking: ContextVar[Callable[[Callable[[], Any]], Awaitable[Any]]] = ContextVar(
    "meshnode.run_blocking", default=asyncio.to_thread
)
"""Runs a plain token function. The blocking client does that in the thread of its caller."""


class Bearer(NamedTuple):
    """A token as it is sent. Only equal ones may share a socket, because claims can be forged."""

    token: str | None = None
    token_only: bool = False  # the node must not add the rights of an open port or a certificate
    is_user: bool = False
    address: str | None = None  # of an anonymous visitor for whom a server calls

    def visitor_headers(self) -> dict[str, str]:
        """Return the headers that name a visitor, in a request or a handshake."""
        return {"x-forwarded-for": self.address} if self.address else {}

    def headers(self) -> dict[str, str]:
        headers = self.visitor_headers()
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"
        return {**headers, "token-only": "true"} if self.token_only else headers


class Caller:
    """Makes one call, watch or subscription. It is shared only if it is not renewable.

    Invariant: all tokens that it returns belong to the same user, and the tokens from bearer()
    also have the claims of the first token.
    """

    def __init__(
        self,
        source: Token,
        token_only: bool,
        rules: ClaimRules,
        address: str | None = None,
    ) -> None:
        self.claims_change: str | None = None  # why bearer() has rejected the newest token
        self._rules = rules
        self._address = address
        self.renewable = callable(source)
        self._source = source
        self._token_only = token_only or self.renewable
        self._own = Bearer() if source is ABSENT else None
        self._context = copy_context() if self.renewable else None
        self._early: list[Any] = []  # what the function has returned before the first attempt

    def for_request(self) -> "Caller":
        """Return the caller of a request that is made now, whoever may await or iterate it."""
        if not callable(self._source):
            return self
        caller = Caller(self._source, True, self._rules, self._address)
        if not running_loop() and not inspect.iscoroutinefunction(self._source):
            caller._early.append(self._source())  # It may read a thread-local.
        return caller

    async def bearer(self, timeout: float | None = None) -> Bearer:
        """Return the token for the next attempt of a call."""
        self.claims_change = None
        newest = await self.newest(timeout)
        if self._own and newest != self._own:
            self.claims_change = describe_change(self._identity(self._own), self._identity(newest))
            if self.claims_change:
                return self._own
            self._own = newest
        return newest

    async def newest(self, timeout: float | None = None) -> Bearer:
        """Return the token for the next attempt of a watch or subscription, whatever its claims.

        Only the first attempt raises the function's own error.
        """
        if not self._own:
            self._own = await self._ask(timeout)
        elif self.renewable:
            try:
                renewed = await self._ask(timeout)
            except Exception as error:
                raise CallError(f"the token function failed: {error}", "not-executed") from error
            if self._identity(renewed).user != self._identity(self._own).user:
                message = "the client's token now belongs to another user or tenant"
                raise CallError(message, "not-executed", 401, "Unauthenticated")
            return renewed
        return self._own

    def _identity(self, bearer: Bearer) -> Identity:
        if bearer.token == _ANONYMOUS:
            return Identity(_ANONYMOUS, {})
        return identity_of(bearer.token or "", self._rules)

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
        if token is None or token == _ANONYMOUS:
            return Bearer(_ANONYMOUS, token_only=True, is_user=True, address=self._address)
        text = token.strip() if isinstance(token, str) else ""
        if not (text and text.isascii() and text.isprintable()):
            message = "the token is empty or malformed; for a visitor, use None"
            raise CallError(message, "not-executed", 401, "Unauthenticated")
        return Bearer(text, self._token_only, is_user=claims_of(text) is not None)


def parse_address(text: str) -> str:
    """Accept exactly one IP address. In a list, the visitor may have added entries."""
    try:
        return str(ipaddress.ip_address(str(text).strip())).partition("%")[0]
    except ValueError:
        message = "address: want one IP address, as your proxy or framework has determined it"
        raise ValueError(message) from None
