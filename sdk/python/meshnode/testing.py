"""Unit-test entities and workflows without a node."""

import asyncio
import copy
import json
import secrets
from base64 import b64decode
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar, cast
from weakref import WeakKeyDictionary

from ._client.handle import AsyncWorkflowHandle
from ._client.sync import WorkflowHandle
from ._common.codec import convert, dump_or_plain
from ._common.duration import Duration, milliseconds
from ._common.errors import CallError, EntityError
from ._common.hints import cached_codec_of
from ._common.json import ABSENT, dumps
from ._entity.context import Caller
from ._entity.entity import Entity
from ._entity.index import IndexValue, Match, Page, conditions
from ._entity.method import Method
from ._entity.presence import PresenceEntry
from ._harness.node import APP, NODE, Call, Stored, failure_of
from ._harness.rows import within
from ._harness.workflows import Engine
from ._workflow.workflow import Workflow

__all__ = ["Harness"]

S = TypeVar("S")
T = TypeVar("T")

_MAX_DELIVERIES = 10_000
_DEFAULT_CALLER = Caller("test", "call", True)


@dataclass
class _App:
    """What the harnesses of one app share.

    Invariant: one of their methods runs at a time, apart from its participants.
    """

    kinds: dict[str, Entity[Any]]
    queries: Mapping[str, Callable[..., Any]]
    harnesses: dict[tuple[str, str], "Harness[Any]"]  # by kind and key
    engine: Engine
    # The undelivered messages, with their senders.
    messages: list[tuple["Harness[Any]", dict[str, Any]]] = field(default_factory=list)
    # A lock works on only one loop.
    turns: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = field(
        default_factory=WeakKeyDictionary
    )


class Harness(Generic[S]):
    """One entity without a node. Values make the same JSON round trip as in production.

    It starts as a new entity, or with state. Give an older schema to test a migration. A call
    that raises changes nothing except chunks and emitted.

    entities are the app's other kinds, for participants, queries and messages. queries answers
    ctx.query in their place: each function, under a name such as "stock.Level", takes the key and
    any request.

    entity and entities may be workflows. With replay, their functions are replayed after every
    operation, and a difference raises AssertionError.
    """

    def __init__(
        self,
        entity: Entity[S] | Workflow[S],
        key: str = "test",
        *,
        state: Any = None,
        schema: int | None = None,
        entities: Iterable[Entity[Any] | Workflow[Any]] = (),
        replay: bool = True,
        queries: Mapping[str, Callable[..., Any]] | None = None,
        caller: Caller = _DEFAULT_CALLER,
        metadata: dict[str, str] | None = None,
    ) -> None:
        self.caller, self.metadata = caller, metadata or {}
        self.timers: dict[str, dict[str, Any]] = {}
        """The pending timers by name, as the node receives them."""
        self.sent: list[dict[str, Any]] = []
        """The messages of all calls. Only deliver runs them."""
        self.events: list[Any] = []
        """The events of all calls."""
        self.audiences: list[dict[str, Any] | None] = []
        """The audience of each of events, such as {"to": {"user": "alice"}}, or None for everyone.
        """
        self.presence: list[PresenceEntry] = []
        """What ctx.presence returns. After you change it, call "PresenceChanged" yourself."""
        self.chunks: list[Any] = []
        """The chunks of the last call."""
        self.emitted: list[Any] = []
        """The transient events of all calls. The first harness also has those of all steps."""
        self.emitted_audiences: list[dict[str, Any] | None] = []
        """Like audiences, for emitted."""
        self.late: list[str] = []
        """The effects that were tried after their handler had returned."""
        self.cache: Any = None
        self._entity: Entity[Any] = (
            entity if isinstance(entity, Entity) else Entity[Any](entity.kind, state=None)
        )
        self._key, self._stored, served = key, Stored(), (*entities, entity)
        kinds = {kind.kind: kind for kind in served if isinstance(kind, Entity)}
        self._app = _App(
            kinds,
            queries or {},
            {(entity.kind, key): self},
            Engine(kinds, self._route, self._emit, replay),
        )
        self._app.engine.workflows.update(
            (kind.kind, kind) for kind in served if isinstance(kind, Workflow)
        )
        self._prepare(state, schema)

    def _emit(self, event: Any, audience: dict[str, Any] | None = None) -> None:
        self.emitted.append(event)
        self.emitted_audiences.append(audience)

    def _prepare(self, state: Any, schema: int | None) -> None:
        if state is not None:
            entity, schema = self._entity, schema or self._entity.schema
            text = dumps(
                dump_or_plain(entity._codec, state, "state") if schema == entity.schema else state,
                "state",
            )
            self._stored, self.cache = (
                Stored(text, schema, self._stored.version + 1, self._stored.collections),
                None,
            )

    def entity(
        self, kind: Entity[T], key: str, *, state: Any = None, schema: int | None = None
    ) -> "Harness[T]":
        """Return the harness of another entity of the same app, which then serves that kind.

        A state replaces its own.
        """
        if self._app.kinds.setdefault(kind.kind, kind) is not kind:
            raise ValueError(f"the kind {kind.kind} is defined twice")
        if (other := self._app.harnesses.get((kind.kind, key))) is None:
            other = self._app.harnesses[kind.kind, key] = Harness(
                kind, key, caller=self.caller, metadata=self.metadata
            )
            other._app = self._app
        other._prepare(state, schema)
        return other

    def workflow(self, workflow: Workflow[T], id: str = "test") -> WorkflowHandle[T]:
        """Like Client.workflow.

        Each method returns once no step runs. result skips time, and raises AssertionError if it
        would wait forever.
        """
        return WorkflowHandle(self.aworkflow(workflow, id))

    def aworkflow(self, workflow: Workflow[T], id: str = "test") -> AsyncWorkflowHandle[T]:
        """Like workflow, on the running event loop."""
        self._app.engine.workflows[workflow.kind] = workflow
        return AsyncWorkflowHandle(self._app.engine, workflow, id)

    def advance(self, duration: Duration) -> None:
        """Skip time for the workflows' sleeps, signal timeouts and retries.

        It fires no timers of entities.
        """
        asyncio.run(self.aadvance(duration))

    async def aadvance(self, duration: Duration) -> None:
        """Like advance, on the running event loop."""
        await self._app.engine.settle(self._app.engine.now + (milliseconds(duration) or 0))

    @property
    def exists(self) -> bool:
        """Whether a state is stored."""
        return self._stored.schema > 0

    @property
    def state(self) -> S:
        """A copy of the state that the next call sees."""
        return cast(S, self._entity._load(json.loads(self._stored.state), self._stored.schema))

    def rows(self, name: str, hint: object = Any) -> dict[Any, Any]:
        """Return a copy of a map's values by key, or of a list's by index, in order.

        hint is as for Context.map.
        """
        rows = (
            copy.deepcopy(self._stored.collections[name].rows)
            if name in self._stored.collections
            else {}
        )
        return {
            key: b64decode(row["bytes"])
            if "bytes" in row
            else convert(cached_codec_of(hint, "state").load, row["value"], f"{name}[{key!r}]")
            for key, row in sorted(rows.items())
        }

    def find(
        self,
        index: str,
        *,
        equals: IndexValue = ABSENT,
        prefix: str | None = None,
        from_: IndexValue | None = None,
        to: IndexValue | None = None,
        key_prefix: str = "",
    ) -> Page:
        """Like Client.find, for this one entity."""
        if index not in self._entity._indexes:
            raise CallError(
                f"{self._entity.kind} has no index {index}", "answered", 400, "InvalidArgument"
            )
        given = conditions(equals, prefix, from_, to)
        value = (
            next(
                entry["value"]
                for entry in self._entity._index_entries(self.state)
                if entry["name"] == index
            )
            if self.exists
            else None
        )
        if (
            value is None
            or not self._key.startswith(key_prefix)
            or (given and isinstance(value, str) != (given["type"] == "string"))
        ):
            return Page([])
        return Page(
            [Match(self._key, value)]
            if value == given.get("equals", value) and within(value, given)
            else []
        )

    def call(self, method: str, request: Any = ABSENT) -> Any:
        """Run a handler and return its reply, or raise its error. In an async test, use acall."""
        return asyncio.run(self.acall(method, request))

    def fire(self, name: str) -> Any:
        """Fire a pending timer now.

        It stays pending if it is periodic, or if its handler raises.
        """
        return asyncio.run(self.afire(name))

    async def acall(self, method: str, request: Any = ABSENT) -> Any:
        """Like call, on the running event loop."""
        return await self._call_as(self.caller, method, request)

    async def _call_as(self, caller: Caller, method: str, request: Any) -> Any:
        target = self._method(method)
        reply = await self._execute(
            method,
            request if request is ABSENT else json.loads(target.encode_request(request)),
            caller,
        )
        return convert(target.reply.load, None if reply is ABSENT else reply, "reply")

    def _method(self, name: str) -> Method:
        if name not in self._entity._methods:
            raise EntityError(501, f"{self._entity.kind} has no method {name}")
        return self._entity._methods[name]

    async def _execute(self, method: str, request: Any, caller: Caller) -> Any:
        if self._method(method).is_query:
            return await Call(self, method, caller).execute(request)
        async with self._app.turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            call = Call(self, method, caller)
            reply = await call.execute(request)
            call.commit()
            return reply

    async def afire(self, name: str) -> Any:
        """Like fire, on the running event loop."""
        timer = self.timers.get(name)
        if timer is None:
            raise LookupError(f"no timer {name} is pending")
        reply = await self._call_as(NODE, timer["method"], timer.get("request", ABSENT))
        if "every" not in timer and "cron" not in timer and self.timers.get(name) is timer:
            del self.timers[name]
        return reply

    def deliver(self) -> None:
        """Deliver the messages to the harness's kinds in order, with their outcomes and any
        messages that follow.

        Delayed ones come last. Each gets one attempt. If one without reply_to fails, it is dropped,
        and this raises its error.
        """
        asyncio.run(self.adeliver())

    async def adeliver(self) -> None:
        """Like deliver, on the running event loop."""
        app = self._app
        for _ in range(_MAX_DELIVERIES):
            if not app.messages:
                return
            sender, message = app.messages.pop(
                next(
                    (i for i, (_, pending) in enumerate(app.messages) if "after" not in pending), 0
                )
            )
            message.pop("after", None)
            await sender._deliver(message)
            await self.aadvance(0)
        raise RuntimeError(
            f"messages are still being sent after {_MAX_DELIVERIES} deliveries; look for a cycle"
        )

    async def _route(self, method: str, key: str, request: Any, caller: Caller = APP) -> Any:
        kind, _, name = method.rpartition(".")
        if kind in self._app.engine.workflows:
            return self._app.engine.receive(method, key, request).status()
        if kind not in self._app.kinds:
            raise EntityError(501, f"the harness does not serve {method}; add its kind to entities")
        return await self.entity(self._app.kinds[kind], key)._execute(name, request, caller)

    async def _deliver(self, message: dict[str, Any]) -> None:
        reply_to = message.pop("reply_to", None)
        # The handler may change its request.
        outcome: dict[str, Any] = {"id": secrets.token_hex(16), **copy.deepcopy(message)}
        try:
            reply = await self._route(
                message["method"],
                message["key"],
                message.get("request", ABSENT),
                message.get("caller", APP),
            )
            if reply is not ABSENT:
                outcome["reply"] = reply
        except Exception as error:
            if not reply_to:
                raise
            outcome["error"] = failure_of(error, message["method"], message["key"])
        if reply_to:
            self._app.messages.append(
                (
                    self,
                    {
                        "method": f"{self._entity.kind}.{reply_to}",
                        "key": self._key,
                        "request": outcome,
                        "caller": NODE,
                    },
                )
            )
