import asyncio
import contextvars
import inspect
import json
import re
from collections.abc import Awaitable, Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Generic, Literal, TypeVar

from ._errors import EntityError
from ._json import dumps

S = TypeVar("S")
F = TypeVar("F", bound=Callable[..., Any])

Duration = float | timedelta | str
"""Seconds, a timedelta, or a string such as "90s", "1h30m" or "7d"."""

Write = Callable[[str], Awaitable[None]]

# Threads start on demand. With asyncio's small default pool, a few slow keys would block the rest.
_threads = ThreadPoolExecutor(1024, "meshnode")


def duration(value: Duration | None) -> str | None:
    """Return a duration in the node's format. Raise ValueError if a node would reject it."""
    if value is None:
        return None
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    text = seconds if isinstance(seconds, str) else f"{seconds * 1000:.3f}".rstrip("0").rstrip(".") + "ms"
    if not re.fullmatch(r"0|((\d+(\.\d*)?|\.\d+)([nuµm]?s|m|h|d))+", text, re.ASCII):
        raise ValueError(f'duration {value}: want seconds, a timedelta, or a string such as "90s", "1h30m" or "7d"')
    return text


def _present(**members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value is not None}


@dataclass(frozen=True)
class _Method:
    handler: Callable[..., Any]
    takes_request: bool
    options: dict[str, Any]  # as in the manifest


class Entity(Generic[S]):
    """A kind of entity. It holds no per-key state.

    Each new entity gets a copy of state. expire deletes an entity once its state has not changed
    for that long. schema is the version of the state's shape. migrate(state, schema) converts a
    state of an older schema, and runs on each call until one changes the state. The storage
    "durable" needs a node with a store. With "memory", a crash loses the node's entities.
    """

    def __init__(
        self, kind: str, *, state: S, storage: Literal["durable", "memory"] = "durable", expire: Duration | None = None,
        schema: int = 1, migrate: Callable[[Any, int], S] | None = None,
    ) -> None:
        if storage not in ("durable", "memory"):
            raise ValueError(f'{kind}: storage {storage}: want "durable" or "memory"')
        if schema < 1:
            raise ValueError(f"{kind}: schema {schema}: want an integer from 1")
        if schema > 1 and migrate is None:
            raise ValueError(f"{kind}: schema {schema} needs a migrate function")
        self.kind, self.storage, self.schema = kind, storage, schema
        self._initial, self._expire, self._migrate = dumps(state, "state"), duration(expire), migrate
        self._methods: dict[str, _Method] = {}

    def method(self, name: str, *, timeout: Duration | None = None, attempts: int | None = None, backoff: Duration | None = None) -> Callable[[F], F]:
        """Register a handler, which takes a Context and optionally the request, and returns the reply.

        A plain function runs in a thread, and a coroutine on the event loop. A generator of either
        kind yields chunks. The default timeout is 5 s.

        A message or timer whose handler fails gets 12 attempts by default, with a backoff that starts at
        0.1 s and doubles. Unavailable nodes and the status 503 do not count.
        """
        if not isinstance(name, str):
            raise TypeError('give the method a name, as in @entity.method("Add")')

        def register(handler: F) -> F:
            if name in self._methods:
                raise ValueError(f"{self.kind}.{name} is defined twice")
            options = _present(timeout=duration(timeout), attempts=attempts, backoff=duration(backoff))
            self._methods[name] = _Method(handler, len(inspect.signature(handler).parameters) > 1, options)
            return handler

        return register

    def _manifest(self) -> dict[str, Any]:
        methods = [{"name": name, **method.options} for name, method in self._methods.items()]
        return _present(name=self.kind, expire=self._expire, storage=self.storage, methods=methods)

    def _load(self, state: Any, schema: int) -> Any:
        """Return the state that a handler sees: the initial one, or the stored one in the current schema."""
        if schema == 0:
            return json.loads(self._initial)
        if schema > self.schema:
            raise EntityError(503, f"the state has schema {schema}, and this version of {self.kind} knows only up to {self.schema}")
        if schema == self.schema or self._migrate is None:
            return state
        migrated = self._migrate(state, schema)
        if migrated is None and state is not None:
            raise TypeError(f"{self.kind}: migrate returned no state")
        return migrated

    async def _invoke(self, name: str, envelope: dict[str, Any], write: Write) -> str:
        """Run a handler, and return the JSON text of its response. Raise the handler's errors."""
        method = self._methods.get(name)
        if method is None:
            raise EntityError(501, f"{self.kind} has no method {name}")
        ctx: Context[S] = Context(self, envelope, write)
        before = dumps(ctx.state, "state")
        args = (ctx, envelope.get("request")) if method.takes_request else (ctx,)
        try:
            return ctx._response(await _run(method.handler, args, ctx), before)
        except asyncio.CancelledError:
            ctx.cancelled = True
            raise
        finally:
            ctx._finished = True


class Context(Generic[S]):
    """One call to an entity. Its effects are committed together when the handler returns, or not at all.

    Each effect is encoded when it is added, so later changes to its value do not apply.
    """

    def __init__(self, entity: Entity[S], envelope: dict[str, Any], write: Write) -> None:
        self.state: S = entity._load(envelope.get("state"), envelope["schema"])
        """Change it in place, or assign to it."""
        self.key: str = envelope["key"]
        self.call_id: str = envelope.get("call_id", "")
        """Unique per kind, key, call and tick. In a durable kind, it is the same each time that the handler runs for this call."""
        self.version: int = envelope.get("version", 0)
        """The version of the committed state: 0 for a new or in-memory entity."""
        self.cancelled = False
        """Whether the node has closed the request. Poll it in a thread; a coroutine gets CancelledError."""
        self._entity, self._write, self._loop = entity, write, asyncio.get_running_loop()
        self._timers: dict[str, str | None] = {}  # None cancels the timer
        self._messages: list[str] = []
        self._events: list[str] = []
        self._deleted = self._finished = False

    def set_timer(
        self, name: str, method: str, request: Any = None, *, after: Duration | None = None, every: Duration | None = None,
        at: datetime | str | None = None, cron: str | None = None, zone: str | None = None,
    ) -> None:
        """Schedule a call to a method of this entity, such as "Clear". It replaces the timer of that name.

        Give one of after, every, at and cron. cron has five fields, and zone is an IANA name.
        """
        if method not in self._entity._methods:
            raise ValueError(f"timer {name}: {self._entity.kind} has no method {method}")
        if isinstance(at, datetime):
            if at.utcoffset() is None:
                raise ValueError(f"timer {name}: at needs a time zone")
            at = at.isoformat()
        when = _present(after=duration(after), every=duration(every), at=at, cron=cron)
        if len(when) != 1:
            raise ValueError(f"timer {name}: want exactly one of after, every, at and cron")
        self._timers[name] = dumps(_present(name=name, method=method, request=request, zone=zone, **when), "timer")

    def cancel_timer(self, name: str) -> None:
        """Cancel the timer of that name, if there is one."""
        self._timers[name] = None

    def send(self, method: str, key: str, request: Any = None, *, after: Duration | None = None) -> None:
        """Send a message to a method such as "stock.Reserve" after the commit. after needs a durable kind."""
        self._messages.append(dumps(_present(method=method, key=key, request=request, after=duration(after)), "message"))

    def publish(self, event: Any) -> None:
        """Send an event to the entity's subscribers after the commit."""
        self._events.append(dumps(event, "event"))

    def delete(self) -> None:
        """Delete the state and all timers, including those that this call sets."""
        self._deleted = True

    def chunk(self, value: Any) -> Awaitable[None]:
        """Send a provisional part of the reply at once. Await it; in a plain function, yield instead."""
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError("ctx.chunk needs an async handler; in a plain function, yield the chunk") from None
        return self._chunk(dumps(value, "chunk"))

    async def _chunk(self, text: str) -> None:
        if self._finished:
            raise RuntimeError("the call is already complete")
        await self._write(f'{{"chunk":{text}}}\n')

    def _response(self, reply: Any, state_before: str) -> str:
        """Return the response to the node. It omits an unchanged state, so that reads do not write."""
        text = '{"reply":' + dumps(reply, "reply")
        lists = {"send": self._messages, "publish": self._events}
        if self._deleted:
            text += ',"delete":true'
        else:
            if (state := dumps(self.state, "state")) != state_before:
                text += f',"state":{state},"schema":{self._entity.schema}'
            lists["timers"] = [timer for timer in self._timers.values() if timer]
            lists["cancel_timers"] = [dumps(name, "cancel_timers") for name, timer in self._timers.items() if not timer]
        return text + "".join(f',"{name}":[{",".join(items)}]' for name, items in lists.items() if items) + "}"


async def _run(handler: Callable[..., Any], args: tuple[Any, ...], ctx: Context[Any]) -> Any:
    if inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler):
        result = handler(*args)
    else:
        result = await ctx._loop.run_in_executor(_threads, contextvars.copy_context().run, _run_in_thread, handler, args, ctx)
    if inspect.isasyncgen(result):
        async with aclosing(result):
            async for chunk in result:
                await ctx.chunk(chunk)
        return None
    return await result if inspect.isawaitable(result) else result


def _run_in_thread(handler: Callable[..., Any], args: tuple[Any, ...], ctx: Context[Any]) -> Any:
    try:
        result = handler(*args)
    except StopIteration as error:  # a future cannot carry it
        raise RuntimeError("the handler raised StopIteration") from error
    if not isinstance(result, Generator):
        return result
    with closing(result):
        while not ctx.cancelled:
            try:
                chunk = next(result)
            except StopIteration as stop:
                return stop.value
            asyncio.run_coroutine_threadsafe(ctx._chunk(dumps(chunk, "chunk")), ctx._loop).result()
