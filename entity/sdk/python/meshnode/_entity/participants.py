"""The handles of a transaction's participants, and its calls to them."""

import asyncio
import contextvars
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, get_origin, overload

from .._common.codec import load_reply
from .._common.errors import CallError, EntityError
from .._common.json import ABSENT, dumps, python_name
from .context import encode_request, running_loop, with_request
from .entity import Entity

if TYPE_CHECKING:
    from .run import Run

Req = TypeVar("Req")
Reply = TypeVar("Reply")
Async = Coroutine[Any, Any, Reply]


class _Handle:
    def __init__(
        self, calls: "ParticipantCalls", entity: Entity[Any], field: str, key: str
    ) -> None:
        self.key = key
        self._calls = calls
        self._entity = entity
        self._field = field

    if not TYPE_CHECKING:  # which must still reject the use as a list

        def __getitem__(self, index=None):
            raise self._calls.wrong_shape(self._field, is_list=False)

        __len__ = __getitem__

    def __bool__(self) -> bool:
        return True

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name.startswith("_"):  # copy and pickle probe an instance that has no attributes yet
            raise AttributeError(name)
        return partial(self._call, self._name(name))

    def _name(self, method: object) -> str:
        for name, declared in self._entity._methods.items():
            if method in (name, declared.handler):
                return name
        raise AttributeError(
            f"{self._entity.kind} has no method {getattr(method, '__name__', method)}"
        )

    def _call(self, name: str, request: Any = ABSENT) -> Any:
        target = self._entity._methods[name]
        if not target.is_query and self._calls.run.method.is_query:
            self._calls.run.check_effect(f"the method {self._entity.kind}.{name}")
        text = with_request(
            dumps({"method": f"{self._entity.kind}.{name}", "key": self.key}),
            encode_request(target, request),
        )
        return self._calls.call(text, lambda reply: load_reply(target.reply, reply))


class AsyncParticipant(_Handle):
    """Another entity in the transaction of an async handler.

    It has key, and its kind's methods and queries: await to.Deposit(5).

    Calls run one at a time, in order. One that fails has no effect, and raises EntityError. A call
    that you do not await still belongs to the transaction, and its failure fails that.
    """

    @overload
    def call(self, method: Callable[[Any], Async[Reply]]) -> Async[Reply]: ...
    @overload
    def call(self, method: Callable[[Any], Reply]) -> Async[Reply]: ...
    @overload
    def call(self, method: Callable[[Any, Req], Async[Reply]], request: Req) -> Async[Reply]: ...
    @overload
    def call(self, method: Callable[[Any, Req], Reply], request: Req) -> Async[Reply]: ...
    @overload
    def call(self, method: str, request: Any = ...) -> Async[Any]: ...

    def call(self, method: object, request: Any = ABSENT) -> Any:
        """Call a method or a query by its name, or by its handler, which lets a type checker see
        the request and the reply.
        """
        return self._call(self._name(method), request)


class Participant(_Handle):
    """The blocking form of AsyncParticipant, which a plain handler gets."""

    @overload
    def call(self, method: Callable[[Any], Async[Reply]]) -> Reply: ...
    @overload
    def call(self, method: Callable[[Any], Reply]) -> Reply: ...
    @overload
    def call(self, method: Callable[[Any, Req], Async[Reply]], request: Req) -> Reply: ...
    @overload
    def call(self, method: Callable[[Any, Req], Reply], request: Req) -> Reply: ...
    @overload
    def call(self, method: str, request: Any = ...) -> Any: ...

    def call(self, method: object, request: Any = ABSENT) -> Any:
        """See AsyncParticipant.call."""
        return self._call(self._name(method), request)


class _Handles(list[_Handle]):
    """The handles of a list of keys. Using it as one handle blames the request."""

    def __init__(
        self, calls: "ParticipantCalls", entity: Entity[Any], field: str, handles: Iterable[_Handle]
    ) -> None:
        super().__init__(handles)
        self._calls = calls
        self._entity = entity
        self._field = field

    def __getattr__(self, name: str) -> Any:
        if not name.startswith("_") and name in ("key", "call", *self._entity._methods):
            raise self._calls.wrong_shape(self._field, is_list=True)
        raise AttributeError(f"a list of participants has no attribute {name}")


class ParticipantCalls:
    """One run's calls to its participants.

    Invariant: each call's answer is in _unseen until the handler's code gets it.
    """

    def __init__(self, run: "Run") -> None:
        self.run = run
        self._unseen: dict[asyncio.Future[Any], None] = {}  # an ordered set

    def handles(self, request: Any) -> dict[str, Any]:
        """Return the handler's keyword arguments.

        The node has checked the keys in the raw request.
        """
        handles: dict[str, Any] = {}
        for field, kind in self.run.method.participants.items():
            if kind not in self.run.entities:
                raise EntityError(
                    501,
                    f"{self.run.call['method']} has participants of the kind {kind}, "
                    "which this app does not serve; serve both kinds in one app",
                )
            if self.run.method.keys_in(request, field) is None:
                handles[python_name(field)] = None
                continue
            entity = self.run.entities[kind]
            keys = request[field]
            hint = self.run.method.handle_hints.get(field)
            is_list = isinstance(keys, list)
            wrong_hints = (Participant, AsyncParticipant) if is_list else (list, Sequence, Iterable)
            if (get_origin(hint) or hint) in wrong_hints:
                raise self.wrong_shape(field, is_list)
            handle_type = AsyncParticipant if self.run.method.is_async else Participant
            handle = partial(handle_type, self, entity, field)
            handles[python_name(field)] = (
                _Handles(self, entity, field, map(handle, keys)) if is_list else handle(keys)
            )
        return handles

    def wrong_shape(self, field: str, is_list: bool) -> EntityError:
        want = "one key, not a list" if is_list else "a list of keys, not one key"
        return EntityError(400, f'{self.run.call["method"]}: the field "{field}" must hold {want}')

    def call(self, text: bytes, decode: Callable[[Any], Any]) -> Any:
        """Send a call at once, from any thread.

        Return a coroutine if that thread runs an event loop, and otherwise block.
        """
        run = self.run
        answer: asyncio.Future[Any]
        batch: asyncio.Event | None = None

        async def answered() -> "asyncio.Future[Any]":
            await asyncio.wait([answer := self._send(text)])
            return answer

        async def call_participant() -> Any:  # the warning about a missing await shows this name
            run.children.extend(_awaiting())
            if batch:
                await batch.wait()
            if not answer.done():
                # Unlike await, this does not cancel the answer with this task.
                await asyncio.wait([answer])
            self._unseen.pop(answer, None)
            return decode(_reply(answer))

        run.check_running("a participant")
        if running_loop() is run.loop:
            answer = self._send(text)
            batch = run.operations.add_call(answer)
        else:
            with run.operations.waiting("a call to a participant"):
                answer = run.submit(answered()).result()
        if running_loop():
            return call_participant()
        if not run.returned:  # or nobody has waited for this thread
            del self._unseen[answer]
        return decode(_reply(answer))

    def _send(self, text: bytes) -> "asyncio.Future[Any]":
        answer: asyncio.Future[Any] = self.run.request("call", text, "reply")
        # Without this, asyncio would log the error if the handler fails first.
        answer.add_done_callback(
            lambda _: answer.cancelled() or answer.exception(), context=contextvars.Context()
        )
        self._unseen[answer] = None
        return answer

    async def wait(self) -> None:
        """After the handler has returned, wait for all answers."""
        if self._unseen:
            await asyncio.wait(list(self._unseen))

    def check(self) -> None:
        """After wait, raise the first error that the handler has not seen."""
        for answer in list(self._unseen):
            _reply(answer)
        if self.run.first_late:  # a task has done only a part of its work
            raise self.run.first_late
        tasks = (child for child in self.run.children if isinstance(child, asyncio.Task))
        if any(not task.done() and task is not asyncio.current_task() for task in tasks):
            raise self.run.late("a task of the transaction was still running", stack=False)


def _reply(answer: "asyncio.Future[Any]") -> Any:
    try:
        return answer.result()
    except CallError as error:
        raise EntityError(error.status, str(error), error.data) from error.__cause__


def _awaiting() -> Iterator["asyncio.Future[Any]"]:
    """Yield the current task, and any gather or shield of it.

    Those retrieve its error even if nobody awaits them.
    """
    if task := asyncio.current_task():
        yield task
        # asyncio has no public way to find them.
        for callback, _ in getattr(task, "_callbacks", None) or ():
            if getattr(callback, "__module__", None) == "asyncio.tasks":
                cells = getattr(callback, "__closure__", None) or ()
                yield from (
                    cell.cell_contents for cell in cells if asyncio.isfuture(cell.cell_contents)
                )
