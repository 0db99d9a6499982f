"""The node's side of calls and transactions, for the harness."""

import asyncio
import copy
import json
import secrets
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any

from .._app.connection import problem
from .._common.errors import CallError, EntityError
from .._common.hints import export
from .._common.json import ABSENT, dumps
from .._entity.context import Caller
from .._entity.run import Run, Until
from .rows import READS, Collection, Rows

if TYPE_CHECKING:
    from ..testing import Harness

APP = Caller("app@test", "call", True)  # the caller of messages and of ctx.query
NODE = Caller("test", "admin", True)  # of timers and outcomes

_MAX_PARTICIPANTS = 100
_MAX_KEY, _MAX_COMMIT = 1024, 16 << 20  # bytes
_CODES = {
    401: "Unauthenticated",
    403: "PermissionDenied",
    404: "NotFound",
    408: "DeadlineExceeded",
    409: "AlreadyExists",
    412: "FailedPrecondition",
    413: "ResourceExhausted",
    429: "ResourceExhausted",
    499: "Canceled",
    501: "Unimplemented",
    502: "Unavailable",
    503: "Unavailable",
    504: "DeadlineExceeded",
}


def failure_of(error: Exception, method: str, key: str) -> dict[str, Any]:
    """Return a handler's error as another handler receives it."""
    failure = json.loads(problem(error, {"method": method, "key": key}))
    return {
        **failure,
        "code": _CODES.get(
            failure["status"], "InvalidArgument" if failure["status"] < 500 else "Internal"
        ),
    }


@dataclass(frozen=True)
class Stored:
    """One version of an entity. The default is a new one."""

    state: bytes = b"null"
    schema: int = 0
    version: int = 0
    collections: dict[str, Collection] = field(default_factory=dict)


class Call:
    """Runs one handler, and answers its requests.

    Invariant: only commit changes what a harness stores.
    """

    def __init__(
        self, harness: "Harness[Any]", name: str, caller: Caller, parent: "Call | None" = None
    ) -> None:
        self._harness, self._caller, self._root = harness, caller, parent or self
        self._name, self._method = f"{harness._entity.kind}.{name}", harness._method(name)
        # After execute, it has this call's writes.
        self._stored: Stored = parent._views[harness] if parent else harness._stored
        self._rows = Rows(self._stored.collections)
        self._failed_write: CallError | None = None
        self._done: dict[str, Any] = {}
        self._cache: Any = None
        # A participant's events wait here for the commit, with their audiences.
        self._emitted: list[tuple[Any, Any]] = []
        # Of the whole transaction, in the root:
        self._views: dict[Harness[Any], Stored] = {}
        self._staged: list[Call] = []
        self._size = 0  # of the staged effects, without the states
        self._turn = asyncio.Lock()
        self._tasks: list[asyncio.Task[Any]] = []

    async def execute(self, request: Any) -> Any:
        """Stage the handler's effects, and return its reply as plain data, or ABSENT."""
        harness, stored = self._harness, self._stored
        self._views = {
            participant: participant._stored for participant in self._participants(request)
        }
        call = {
            "method": self._name,
            "key": harness._key,
            "call_id": secrets.token_hex(16),
            "caller": asdict(self._caller),
            "request": request,
            "metadata": self._root._harness.metadata,
            "schema": stored.schema,
            "state": json.loads(stored.state),
        }
        run = Run(harness._app.kinds, call, b'{"call":{"state":%b}}' % stored.state, self)
        if self._root is self and not self._method.is_query:
            harness.chunks, run.cache, harness.cache = [], harness.cache, None
        try:
            self._done = json.loads(await run.execute())
        except asyncio.CancelledError:
            run.cancelled = True
            raise
        finally:
            for task in self._tasks:
                task.cancel()
            if self._failed_write:  # whether or not the handler has awaited or caught it
                raise self._failed_write
        reply, self._cache = (
            self._done.pop("reply", ABSENT),
            run.cache if self._root is self else None,
        )
        if not self._method.is_query:
            self._stage(run.wrote_rows)
        return reply

    def _participants(self, request: Any) -> set["Harness[Any]"]:
        harness, found = self._harness, set["Harness[Any]"]()
        for name, kind in self._method.participants.items():
            entity, keys = harness._app.kinds.get(kind), self._method.keys_in(request, name) or []
            if entity is None:
                raise EntityError(
                    501,
                    f"{self._name} has participants of the kind {kind}, "
                    "which the harness does not serve; add it to entities",
                )
            if entity.storage != "durable":
                raise EntityError(
                    412,
                    f"{self._name} has participants of the kind {kind}, which is in memory; "
                    "make it durable",
                )
            if not all(isinstance(key, str) and 0 < len(key.encode()) <= _MAX_KEY for key in keys):
                raise EntityError(
                    400,
                    f'{self._name}: the field "{name}" must hold the key of a participant, '
                    f"or a list of keys; a key is a string of 1 to {_MAX_KEY} bytes",
                )
            found.update(harness.entity(entity, key) for key in keys)
        if len(found) > _MAX_PARTICIPANTS:
            raise EntityError(
                400,
                f"{self._name} has {len(found)} participants; "
                f"want at most {_MAX_PARTICIPANTS}, so use several calls or messages",
            )
        if harness in found and not self._method.is_query:
            raise EntityError(
                400,
                f'{self._name}: {harness._entity.kind} "{harness._key}" cannot be its own '
                "participant; name another key",
            )
        return found

    def _stage(self, wrote_rows: bool) -> None:
        harness, root, done = self._harness, self._root, self._done
        if done.get("delete"):
            self._stored = Stored()
        elif "state" in done or wrote_rows:
            if any(call._harness is harness and call._done.get("delete") for call in root._staged):
                raise EntityError(
                    412,
                    f'this transaction has deleted {harness._entity.kind} "{harness._key}", '
                    "so it cannot write it again; reset its state instead",
                )
            state = dumps(done.pop("state")) if "state" in done else self._stored.state
            self._stored = Stored(
                state, harness._entity.schema, harness._stored.version + 1, self._rows.collections
            )
        views = {**root._views, harness: self._stored}
        size = (
            root._size
            + self._rows.written_bytes
            + len(json.dumps([done, self._emitted], ensure_ascii=False).encode())
        )
        if (
            total := size
            + sum(
                len(view.state) for of, view in views.items() if view.state is not of._stored.state
            )
        ) > _MAX_COMMIT:
            raise EntityError(
                429, f"{self._name}: the commit has {total} bytes; want at most {_MAX_COMMIT}"
            )
        root._views, root._size = views, size
        root._staged.append(self)

    def commit(self) -> None:
        for call in self._staged:
            harness, done = call._harness, call._done
            harness._stored, harness.cache = call._stored, call._cache
            for name in (
                list(harness.timers) if done.get("delete") else done.get("cancel_timers", ())
            ):
                harness.timers.pop(name, None)
            harness.timers.update((timer["name"], timer) for timer in done.get("timers", ()))
            harness.sent += done.get("send", ())
            harness.events += done.get("publish", ())
            harness.audiences += done.get("audiences") or [None] * len(done.get("publish", ()))
            for event, audience in call._emitted:
                harness._emit(event, audience)
            served = {*harness._app.kinds, *harness._app.engine.workflows}
            harness._app.messages += [
                (harness, copy.deepcopy(message))
                for message in done.get("send", ())
                if message["method"].rpartition(".")[0] in served
            ]

    def request(self, member: str, text: bytes, until: Until) -> "asyncio.Future[Any]":
        line = json.loads(b'{"value":%b}' % text)  # an audience may follow the value
        harness, value = self._harness, line["value"]
        if member == "query":
            return asyncio.create_task(self._query(**value))
        if member == "call":
            self._tasks.append(asyncio.create_task(self._call(**value)))
            return self._tasks[-1]
        future = asyncio.get_running_loop().create_future()
        if member == "committed":
            future.set_result(
                harness._stored.version if harness._entity.storage == "durable" else 0
            )
        elif member == "presence":
            future.set_result(
                json.loads(export([vars(entry) for entry in harness.presence], "presence"))
            )
        elif member == "rows":
            try:
                future.set_result(copy.deepcopy(self._rows.serve(value)))
            except CallError as error:
                if value["op"] not in READS:
                    self._failed_write = self._failed_write or error
                    raise
                future.set_exception(error)
        else:
            if member == "emit" and self._root is self:
                harness._emit(value, line.get("audience"))
            elif member == "emit":
                self._emitted.append((value, line.get("audience")))
            elif self._root is self:
                harness.chunks.append(value)
            future.set_result(None)
        return future

    async def _call(self, method: str, key: str, request: Any = ABSENT) -> Any:
        kind, _, name = method.rpartition(".")
        try:
            async with self._turn:
                call = Call(self._harness._app.harnesses[kind, key], name, self._caller, self)
                if call._method.participants:
                    raise EntityError(
                        412,
                        f"{method} has participants of its own, and transactions do not nest; "
                        f"declare them all in {self._name}",
                    )
                return None if (reply := await call.execute(request)) is ABSENT else reply
        except Exception as error:
            raise _call_error(error, method, key) from error

    async def _query(self, method: str, key: str, request: Any = ABSENT) -> Any:
        harness, (kind, _, name) = self._harness, method.rpartition(".")
        entity, answer = harness._app.kinds.get(kind), harness._app.queries.get(method)
        try:
            if answer and (entity, key) != (harness._entity, harness._key):
                return json.loads(
                    export(answer(key) if request is ABSENT else answer(key, request), "reply")
                )
            if entity is None:
                raise EntityError(501, f"{method} is not in the harness's entities or queries")
            call = Call(harness.entity(entity, key), name, APP)
            if not call._method.is_query:
                raise EntityError(
                    412,
                    f"{method} is not a query; make its entity a participant, or send it a message",
                )
            return None if (reply := await call.execute(request)) is ABSENT else reply
        except EntityError as error:
            raise _call_error(error, method, key) from error

    def report_late(self, report: dict[str, str]) -> None:
        self._harness.late.append(report["detail"])


def _call_error(error: Exception, method: str, key: str) -> CallError:
    failure = failure_of(error, method, key)
    return CallError(failure.pop("detail"), "answered", **failure)
