"""Prepares and inspects one entity of a test."""

import asyncio
import inspect
import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar, cast

from .._client.bridge import _wait
from .._client.client import AsyncClient
from .._common.codec import dump_or_plain
from .._common.errors import CallError, EntityError
from .._common.json import dumps
from .._entity.context import Context
from .._entity.entity import Entity
from .app import RUN_METHOD, App
from .records import Event, Timer, event_of, timer_of

S = TypeVar("S")


class AsyncEntityHandle(Generic[S]):
    """One entity of a test.

    Before a method reads, the node delivers the messages that are due, and waits up to a second for
    running handlers.
    """

    def __init__(self, client: AsyncClient, app: App, kind: str, key: str) -> None:
        self.key = key
        self._client = client
        self._app = app
        self._kind = kind

    async def exists(self) -> bool:
        """Report whether it is stored: from its first change until its deletion or expiry."""
        return await self._command("inspect") is not None

    async def state(self) -> S:
        """Return the state that the next call sees: the initial, the stored or the migrated one."""
        entity = self._entity("state")
        stored = await self._command("inspect") or {}
        return cast(S, entity._load(stored.get("state"), stored.get("schema", 0)))

    async def set_state(self, state: Any, *, schema: int | None = None) -> None:
        """Replace the state, and keep the rows and timers.

        state has the kind's type, or is plain data. Give an older schema to test its migration.
        """
        entity = self._entity("set_state")
        schema = entity.schema if schema is None else schema
        if type(schema) is not int or not 1 <= schema < 2**32:
            raise ValueError(f"set_state: schema {schema!r}: want an integer from 1")
        if schema == entity.schema:
            state = dump_or_plain(entity._codec, state, "state")
        await self._command("set_state", state=dumps(state, "state"), schema=schema)

    async def run(self, function: Callable[[Context[S]], Any]) -> Any:
        """Run a plain or async function as a method of the entity, and return its result.

        Use it to read and write rows, set timers, and publish events. If the function raises,
        nothing changes, and this raises the same exception. With faults it runs twice.
        """
        self._entity("run")
        await self.exists()  # delivers the due messages
        token = secrets.token_hex(16)
        recorder = self._app.functions[token] = _Recorder(function)
        try:
            await self._client.call(f"{self._kind}.{RUN_METHOD}", self.key, token)
            return recorder.result
        except CallError as error:
            failure = recorder.error or error
        finally:
            del self._app.functions[token]
        raise failure

    async def timers(self) -> list[Timer]:
        """Return up to 1,000 timers, the earliest first."""
        self._entity("timers")
        timers = (await self._command("inspect") or {}).get("timers") or ()
        return [timer_of(timer) for timer in timers]

    async def events(self) -> list[Event]:
        """Return all that it has published or emitted in this test, in order."""
        return [event_of(event) for event in await self._command("events")]

    async def _command(self, op: str, **members: Any) -> Any:
        reply = self._app.node.command(op, kind=self._kind, key=self.key, **members)
        return await asyncio.wrap_future(reply)

    def _entity(self, method: str) -> Entity[Any]:
        if self._kind not in self._app.entities:
            raise TypeError(
                f"{method}: {self._kind} is a workflow, so only exists and events apply; "
                "use the handle from workflow(…) for the rest"
            )
        return self._app.entities[self._kind]


class _Recorder:
    """A handler that keeps the latest outcome of a test's function, which need not be JSON."""

    def __init__(self, function: Callable[[Any], Any]) -> None:
        self._function = function
        self.result: Any = None
        self.error: BaseException | None = None

    def __call__(self, ctx: Context[Any]) -> Awaitable[None] | None:
        self.error = None
        with self._recording():
            self.result = self._function(ctx)
        return self._complete() if inspect.isawaitable(self.result) else None

    async def _complete(self) -> None:
        with self._recording():
            self.result = await self.result

    @contextmanager
    def _recording(self) -> Iterator[None]:
        try:
            yield
        except (asyncio.CancelledError, GeneratorExit, KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:  # pytest's failures are not of the class Exception
            self.error = error
            raise EntityError(400, "the test's function has failed") from None


class EntityHandle(Generic[S]):
    """The blocking form of AsyncEntityHandle, which describes the methods."""

    def __init__(self, handle: AsyncEntityHandle[S]) -> None:
        self.key = handle.key
        self._handle = handle

    def exists(self) -> bool:
        """Report whether it is stored: from its first change until its deletion or expiry."""
        return _wait(self._handle.exists())

    def state(self) -> S:
        """Return the state that the next call sees: the initial, the stored or the migrated one."""
        return _wait(self._handle.state())

    def set_state(self, state: Any, *, schema: int | None = None) -> None:
        """Replace the state, and keep the rows and timers."""
        _wait(self._handle.set_state(state, schema=schema))

    def run(self, function: Callable[[Context[S]], Any]) -> Any:
        """Run a plain or async function as a method of the entity, and return its result."""
        return _wait(self._handle.run(function))

    def timers(self) -> list[Timer]:
        """Return up to 1,000 timers, the earliest first."""
        return _wait(self._handle.timers())

    def events(self) -> list[Event]:
        """Return all that it has published or emitted in this test, in order."""
        return _wait(self._handle.events())
