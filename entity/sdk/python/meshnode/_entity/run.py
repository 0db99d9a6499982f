"""One run of a handler, from the node's call to its result."""

import asyncio
import concurrent.futures
import contextvars
import weakref
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any, Literal, Protocol

from .._common.errors import EffectError, EntityError, log
from .._common.interceptors import Interceptor
from .._common.json import ABSENT, LARGE, dumps, loads
from .authorize import VERDICTS
from .context import Context, running_loop
from .copies import Copies
from .entity import Entity
from .handling import Handling, Scope, scope
from .method import Method
from .operations import Operations, run_ready_tasks
from .participants import ParticipantCalls
from .tasks import observe_tasks

Until = Literal["written", "reply", "optional-reply"]
"""When a request's future completes. A handler may return without waiting for an optional reply."""

_WATCH_DELAYS = (0.05, 1, 10, 60)  # seconds between the checks for a late change of the state
_INDEX_STATE = Method(lambda ctx: None, {"query": True})  # for backfills and migrations
_OPERATION_NAMES = {"rows": "ctx.map or ctx.list", "call": "a call to a participant"}


class Node(Protocol):
    """What a run needs from its node. Use it only on the event loop."""

    def request(self, member: str, text: bytes, until: Until) -> "asyncio.Future[Any]": ...

    def report_late(self, report: dict[str, str]) -> None: ...


class Run:
    """Invariant: it accepts no effect once it has returned or is cancelled."""

    def __init__(
        self, entities: Mapping[str, Entity[Any]], call: dict[str, Any], line: bytes, node: Node
    ) -> None:
        kind, _, name = call["method"].rpartition(".")
        if kind not in entities or (name not in entities[kind]._methods and name != "IndexState"):
            raise EntityError(501, f"this app has no method {call['method']}")
        self.entities = entities
        self.entity = entities[kind]
        self.method = entities[kind]._methods.get(name, _INDEX_STATE)
        self.is_guarded = "authorize" in call and "Authorize" in self.entity._methods
        if self.is_guarded and "callers" in call["authorize"]:
            self.method = VERDICTS[self.method.is_async]
            self.is_guarded = False
        self.is_authorizing = False
        self.call = call
        self.loop = asyncio.get_running_loop()
        self._line = line
        self._node = node
        self.state: Any = None
        self._baseline = b""  # the state before the handler, if it had to be encoded
        self.cache: Any = None  # after execute, the value for the next run
        self.timers: dict[str, bytes | None] = {}  # None cancels the timer
        self.messages: list[bytes] = []
        self.events: list[tuple[bytes, bytes | None]] = []  # with their audiences
        self.state_at_delete = b""  # empty unless the handler has called delete
        self.cancelled = False
        # What runs for it in a thread, which a cancellation cannot stop.
        self.thread_work: Callable[[], concurrent.futures.Future[Any] | None] | None = None
        self.returned = False
        self.used_cache = False
        self.wrote_rows = False
        self.copies = Copies()
        self.is_committed = False
        self.transaction: str | None = None  # the node's token, once is_committed is set
        self.operations = Operations()
        self.abandoned: str | None = None  # an operation that the handler has not waited for
        self.first_late: EffectError | None = None
        self._scope: Callable[[], Scope | None] = lambda: None  # a weak reference
        # The errors of these tasks fail the call, unless they are retrieved.
        self.children: list[asyncio.Future[Any]] = []

    async def execute(self, interceptors: tuple[Interceptor, ...] = ()) -> bytes:
        """Run the handler, and return the JSON of its result. Raise the handler's errors."""
        ctx: Context[Any] = Context(self, self.call.get("caller"))
        request = self.call.pop("request", ABSENT)
        schema = self.call["schema"]
        calls = ParticipantCalls(self) if self.method.participants else None
        handles = calls.handles(request) if calls else {}
        arguments = self.method.arguments(request)
        if self.method is _INDEX_STATE:
            return await self.entity._answer_index_state(self.call.pop("state", None), schema)
        self.state = self.entity._load(self.call.pop("state", None), schema)
        if 0 < schema < self.entity.schema:
            self._baseline = self.entity._encode(self.state)
        if self.method.is_async:
            observe_tasks(self.loop, _adopt)
        token = scope.set(Scope(self))
        self._scope = weakref.ref(scope.get())
        try:
            reply = await Handling(self, ctx, arguments, handles).call(interceptors)
        finally:
            self.returned = True
            scope.reset(token)
            tasks = self.operations.take_tasks()
        await self._settle(calls, tasks)
        if not self.state_at_delete:
            self.copies.check()
        state = self.entity._encode(self.state)
        before = self.state_at_delete or self._baseline
        changed = state != before if before else self._differs_from_stored(state)
        result = self._result(reply, state, changed)
        self._check_complete()  # threads have run meanwhile
        if self._scope():
            self.loop.call_later(_WATCH_DELAYS[0], self._watch, hash(state), 1)
        return result

    async def _settle(
        self, calls: ParticipantCalls | None, tasks: "dict[asyncio.Task[Any], str]"
    ) -> None:
        """After the handler has returned, raise if a commit could miss a part of its work."""
        self.abandoned = self.abandoned or self.operations.unanswered_read()
        self._check_complete()
        if calls:
            await calls.wait()
        if current := self._scope():
            await run_ready_tasks(scope, current)  # starts new tasks, and ends cancelled ones
        if calls:
            calls.check()
        self.abandoned = self.abandoned or self.operations.awaited()
        for task, name in tasks.items():
            if not task.done():
                self.abandoned = f"a task that uses {name}"
            self.children.append(task)
        tasks.clear()  # they keep the scope alive
        self._check_complete()
        while self.children:
            # Only this private flag tells whether nobody has retrieved a task's exception.
            if (child := self.children.pop()).done() and getattr(child, "_log_traceback", True):
                child.result()

    def _check_complete(self) -> None:
        if self.abandoned:
            raise EffectError(
                f"the handler of {self.call['method']} returned while {self.abandoned} was "
                "pending, so the call has no effect; wait for every task and thread that it starts"
            )
        if self.first_late:
            raise self.first_late

    def end_authorizing(self) -> None:
        """Raise if Authorize has changed a small state. Checking a large one costs too much."""
        is_small = b',"state":' in self._line[-LARGE:]  # it ends the line
        if is_small and not self.method.is_query:
            self._baseline = self.entity._encode(self.state)
            if self._differs_from_stored(self._baseline):
                raise EffectError("Authorize is a query, so it cannot change the state")
        self.is_authorizing = False

    def _differs_from_stored(self, state: bytes) -> bool:
        def reload() -> bytes:
            stored = loads(self._line)["call"].get("state")
            return self.entity._encode(self.entity._load(stored, self.call["schema"]))

        if self.call["schema"]:
            same_text = self._line.endswith(b',"state":%b}}' % state)
        else:
            same_text = state == self.entity._initial
        if same_text:
            return False
        if self.method.is_query or self.is_authorizing:
            stored = reload()
            # A missing field's default, such as the time, may differ with each load.
            return state != stored and stored == reload()
        # Another encoder's spelling costs a large state one write.
        return len(state) > LARGE or state != reload()

    def _result(self, reply: Any, state: bytes, changed: bool) -> bytes:
        if changed and self.state_at_delete:
            raise EffectError("the state was changed after ctx.delete()")
        if changed and self.method.is_query:
            raise EffectError("the state was changed in a query, which cannot have effects")
        cache_is_outdated = (changed or self.wrote_rows) and not self.used_cache
        if self.state_at_delete or cache_is_outdated:
            self.cache = None
        text = self.method.encode_reply(reply)
        members = [b'"reply":' + text] if text else []
        lists = {b"send": self.messages, b"publish": [event for event, _ in self.events]}
        if self.events and any(audience for _, audience in self.events):
            lists[b"audiences"] = [audience or b"null" for _, audience in self.events]
        if changed or (self.call["schema"] < self.entity.schema and self._needs_state()):
            members.append(b'"state":%b,"schema":%d' % (state, self.entity.schema))
            if self.entity._indexes:
                members.append(b'"indexes":' + dumps(self.entity._index_entries(self.state)))
        if self.state_at_delete:
            members.append(b'"delete":true')
        elif self.timers:
            lists[b"timers"] = [timer for timer in self.timers.values() if timer]
            lists[b"cancel_timers"] = [
                dumps(name, "cancel_timers") for name, timer in self.timers.items() if not timer
            ]
        members += [
            b'"%b":[%b]' % (name, b",".join(items)) for name, items in lists.items() if items
        ]
        return b"{%b}" % b",".join(members)

    def _needs_state(self) -> bool:
        """Report whether the other effects need an initial or migrated state to be stored, although
        it is unchanged.
        """
        creates_indexed = (
            self.entity._indexes
            and not self.call["schema"]
            and (self.events or any(self.timers.values()))
        )
        return not self.state_at_delete and bool(self.wrote_rows or creates_indexed)

    def _watch(self, state_hash: int, checks: int) -> None:
        """Report a change through a reference that a task has kept.

        Plain lists and dicts cannot refuse it.
        """
        with suppress(Exception):  # a state that has become invalid has changed too
            if hash(self.entity._encode(self.state)) == state_hash:
                if self._scope() and checks < len(_WATCH_DELAYS):
                    self.loop.call_later(_WATCH_DELAYS[checks], self._watch, state_hash, checks + 1)
                return
        self.late("the state was changed", stack=False)

    def late(self, what: str, stack: bool = True) -> Exception:
        """Return the error of an effect after the handler has returned.

        Report only the first, because a loop would flood the logs.
        """
        detail = (
            f"{what} after the handler returned, which has no effect; "
            "await every task that the handler starts"
        )
        if self.first_late:
            return EffectError(detail)
        self.first_late = EffectError(detail)
        log.error(
            "%s for key %r: %s", self.call["method"], self.call["key"], detail, stack_info=stack
        )
        if not self.loop.is_closed():
            self.loop.call_soon_threadsafe(
                self._node.report_late,
                {"method": self.call["method"], "key": self.call["key"], "detail": detail},
            )
        return EffectError(detail)

    def refusal(self, detail: str) -> EffectError:
        """Return an error that fails the call even if it ends a task that nobody awaits."""
        if running_loop() and (task := asyncio.current_task()):
            self.children.append(task)
        return EffectError(detail)

    def check_running(self, name: str) -> None:
        if self.cancelled:
            raise EffectError(f"{name} was used after the call was cancelled")
        if self.returned:
            raise self.late(f"{name} was used")

    def check_effect(self, name: str, stored: bool = False) -> None:
        """Raise if an effect would be discarded. A deletion discards the stored ones."""
        self.check_running(name)
        if self.method.is_query or self.is_authorizing:
            raise self.refusal(f"{name} was used in a query, which cannot have effects")
        if stored and self.state_at_delete:
            raise self.refusal(f"{name} was used after ctx.delete(), which discards it")

    def request(self, member: str, text: bytes, until: Until = "written") -> Any:
        """Send a request from any thread.

        Return a future if that thread runs an event loop, and otherwise block.
        """
        self.check_running(f"ctx.{member}")
        loop = running_loop()
        name = _OPERATION_NAMES.get(member) or f"ctx.{member}"
        if loop is self.loop:
            answer = self._node.request(member, text, until)
            self.operations.add(name, answer, is_read=until == "reply" and member != "call")
            if member != "committed":  # independent calls need that too
                self.operations.add_task(name)
            return answer

        async def on_loop() -> Any:
            return await self.request(member, text, until)

        if loop:
            return asyncio.wrap_future(self.submit(on_loop()))
        with self.operations.waiting(name):
            return self.submit(on_loop()).result()

    def submit(self, coroutine: Coroutine[Any, Any, Any]) -> "concurrent.futures.Future[Any]":
        """Run a coroutine on the event loop from another thread, outside the handler's scope."""
        return contextvars.Context().run(
            lambda: asyncio.run_coroutine_threadsafe(coroutine, self.loop)
        )

    def ask(self, member: str, text: bytes, then: Callable[[Any], Any]) -> Any:
        """Like request, but convert the reply, and return a coroutine instead of a future."""

        async def wait() -> Any:
            return then(await self.request(member, text, "reply"))

        self.check_running(f"ctx.{member}")
        return wait() if running_loop() else then(self.request(member, text, "reply"))

    @staticmethod
    def then(reply: Any, convert: Callable[[Any], Any]) -> Any:
        """Like ask, for what request has already returned."""

        async def read_rows() -> Any:  # the warning about a missing await shows this name
            return convert(await reply if asyncio.isfuture(reply) else reply)

        return read_rows() if running_loop() else convert(reply)

    def committed(self) -> Any:
        def remember(version: int | None) -> int:
            self.is_committed = True
            return version or 0

        return self.ask("committed", b"true", remember)


def current_run() -> Run | None:
    """Return the run of the calling handler.

    A task that outlives the handler is no part of its call.
    """
    current = scope.get()
    return current.run if current and (current.run.cancelled or not current.run.returned) else None


def _adopt(task: "asyncio.Future[Any]") -> None:
    """Make a new task a child of the calling handler if it fails."""
    if run := current_run():
        children = run.children

        def keep_failure(done: "asyncio.Future[Any]") -> None:
            if getattr(done, "_log_traceback", False):
                children.append(done)

        task.add_done_callback(keep_failure)


async def await_committed() -> None:
    """Inside a handler, wait until its state is committed."""
    if run := current_run():
        run.check_running("a client")
        if not run.is_committed:
            await run.committed()
