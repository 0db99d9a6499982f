"""Unit-test an entity without a node."""

import asyncio
import copy
import json
import secrets
from base64 import b64decode
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any, Generic, TypeVar, cast

from ._codec import convert, dump_or_plain
from ._context import Caller
from ._entity import Entity
from ._errors import CallError, EntityError
from ._harness_rows import READS, Collection, Rows, within
from ._hints import cached_codec_of, export
from ._index import IndexValue, Match, Page, conditions
from ._json import ABSENT, dumps
from ._run import Run, Until

__all__ = ["Harness"]

S = TypeVar("S")


class Harness(Generic[S]):
    """One entity without a node. Values make the same JSON round trip as in production.

    It starts as a new entity, or with state. Give an older schema to test a migration. A call
    that raises changes nothing except chunks and emitted. queries answers ctx.query for other
    entities: each function, under a name such as "stock.Level", takes the key and any request.
    """

    def __init__(
        self, entity: Entity[S], key: str = "test", *, state: Any = None, schema: int | None = None,
        queries: Mapping[str, Callable[..., Any]] | None = None, caller: Caller = Caller("test", "call", True), metadata: dict[str, str] | None = None,
    ) -> None:
        self.caller, self.metadata = caller, metadata or {}
        self.timers: dict[str, dict[str, Any]] = {}
        """The pending timers by name, as the node receives them."""
        self.sent: list[dict[str, Any]] = []
        """The messages of all calls. They are not delivered."""
        self.events: list[Any] = []
        """The events of all calls."""
        self.chunks: list[Any] = []
        """The chunks of the last call."""
        self.emitted: list[Any] = []
        """The transient events of all calls."""
        self.late: list[str] = []
        """The effects that were tried after their handler had returned."""
        self._entity, self._key, self._queries = entity, key, queries or {}
        self._schema = 0 if state is None else schema or entity.schema
        self._state = dumps(dump_or_plain(entity._codec, state, "state") if self._schema == entity.schema else state, "state")
        self._version = int(self.exists)
        self._collections: dict[str, Collection] = {}
        self.cache: Any = None

    @property
    def exists(self) -> bool:
        """Whether a state is stored."""
        return self._schema > 0

    @property
    def state(self) -> S:
        """A copy of the state that the next call sees."""
        return cast(S, self._entity._load(json.loads(self._state), self._schema))

    def rows(self, name: str, hint: object = Any) -> dict[Any, Any]:
        """Return a copy of a map's values by key, or of a list's by index, in order. hint is as for Context.map."""
        rows = copy.deepcopy(self._collections[name].rows) if name in self._collections else {}
        return {
            key: b64decode(row["bytes"]) if "bytes" in row else convert(cached_codec_of(hint, "state").load, row["value"], f"{name}[{key!r}]")
            for key, row in sorted(rows.items())
        }

    def find(
        self, index: str, *, equals: IndexValue = ABSENT, prefix: str | None = None, from_: IndexValue | None = None, to: IndexValue | None = None,
        key_prefix: str = "",
    ) -> Page:
        """Like Client.find, for this one entity."""
        if index not in self._entity._indexes:
            raise CallError(f"{self._entity.kind} has no index {index}", "answered", 400, "InvalidArgument")
        given = conditions(equals, prefix, from_, to)
        value = next(entry["value"] for entry in self._entity._index_entries(self.state) if entry["name"] == index) if self.exists else None
        if value is None or not self._key.startswith(key_prefix) or given and isinstance(value, str) != (given["type"] == "string"):
            return Page([])
        return Page([Match(self._key, value)] if value == given.get("equals", value) and within(value, given) else [])

    def call(self, method: str, request: Any = ABSENT) -> Any:
        """Run a handler and return its reply, or raise its error. In an async test, use acall."""
        return asyncio.run(self.acall(method, request))

    def fire(self, name: str) -> Any:
        """Fire a pending timer now. It stays pending if it is periodic, or if its handler raises."""
        return asyncio.run(self.afire(name))

    async def acall(self, method: str, request: Any = ABSENT) -> Any:
        """Like call, on the running event loop."""
        if (target := self._entity._methods.get(method)) is None:
            raise EntityError(501, f"{self._entity.kind} has no method {method}")
        reply = await self._execute(method, request if request is ABSENT else json.loads(target.encode_request(request)))
        return convert(target.reply.load, reply, "reply")

    async def _execute(self, method: str, request: Any) -> Any:
        call = {
            "method": f"{self._entity.kind}.{method}", "key": self._key, "call_id": secrets.token_hex(16), "caller": asdict(self.caller),
            "metadata": self.metadata, "schema": self._schema, "state": json.loads(self._state),
        }
        node = _Node(self)
        run = Run({self._entity.kind: self._entity}, {**call, "request": request}, b'{"call":{"state":%b}}' % self._state, node)
        if run.method.is_query:
            return json.loads(await run.execute()).get("reply")
        self.chunks, run.cache, self.cache = [], self.cache, None
        try:
            done = json.loads(await run.execute())
        except asyncio.CancelledError:
            run.cancelled = True
            raise
        finally:
            if node.failed_write:  # whether or not the handler has awaited or caught it
                raise node.failed_write
        self.cache = run.cache
        if done.get("delete"):
            self._state, self._schema, self._version, self._collections = b"null", 0, 0, {}
            self.timers.clear()
        elif "state" in done or run.wrote_rows:
            self._version, self._collections = self._version + 1, node.rows.collections
            if "state" in done:
                self._state, self._schema = dumps(done["state"]), done["schema"]
        for name in done.get("cancel_timers", ()):
            self.timers.pop(name, None)
        self.timers.update((timer["name"], timer) for timer in done.get("timers", ()))
        self.sent += done.get("send", ())
        self.events += done.get("publish", ())
        return done.get("reply")

    async def afire(self, name: str) -> Any:
        """Like fire, on the running event loop."""
        timer = self.timers.get(name)
        if timer is None:
            raise LookupError(f"no timer {name} is pending")
        reply = await self.acall(timer["method"], timer.get("request", ABSENT))
        if "every" not in timer and "cron" not in timer and self.timers.get(name) is timer:
            del self.timers[name]
        return reply


class _Node:
    """Answers the requests of one call."""

    def __init__(self, harness: Harness[Any]) -> None:
        self._harness, self.rows = harness, Rows(harness._collections)
        self.failed_write: CallError | None = None

    def request(self, member: str, text: bytes, until: Until) -> "asyncio.Future[Any]":
        harness, value = self._harness, json.loads(text)
        if member == "query":
            return asyncio.ensure_future(self._query(**value))
        future = asyncio.get_running_loop().create_future()
        if member == "committed":
            future.set_result(harness._version if harness._entity.storage == "durable" else 0)
        elif member == "rows":
            try:
                future.set_result(copy.deepcopy(self.rows.serve(value)))
            except CallError as error:
                if value["op"] not in READS:
                    self.failed_write = self.failed_write or error
                    raise
                future.set_exception(error)
        else:
            (harness.chunks if member == "chunk" else harness.emitted).append(value)
            future.set_result(None)
        return future

    async def _query(self, method: str, key: str, request: Any = ABSENT) -> Any:
        harness, (kind, _, name) = self._harness, method.rpartition(".")
        own = harness._entity._methods.get(name) if (kind, key) == (harness._entity.kind, harness._key) else None
        try:
            if own and own.is_query:
                return await harness._execute(name, request)
            if answer := harness._queries.get(method):
                return json.loads(export(answer(key) if request is ABSENT else answer(key, request), "reply"))
            raise EntityError(501, f"{method} is not in the harness's queries")
        except EntityError as error:
            raise CallError(str(error), "answered", error.status, data=error.data) from error

    def report_late(self, report: dict[str, str]) -> None:
        self._harness.late.append(report["detail"])
