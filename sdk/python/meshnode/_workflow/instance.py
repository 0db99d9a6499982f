"""The instances of workflows. See "Workflows" in docs/reference/app-connection.md."""

import asyncio
import concurrent.futures
import contextvars
import hashlib
import inspect
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, cast

from .._common.codec import ANY, Codec, convert
from .._common.errors import Canceled, EffectError, EntityError, JsonError, log
from .._common.hints import export
from .._common.json import ABSENT, dumps, loads
from .._entity.context import encode_request, running_loop
from .._entity.entity import Entity
from .loop import Future, Loop, Operation
from .workflow import Attempt, Continue, Run, Workflow

Json = dict[str, Any]

_MAX_IDLE = 60.0  # seconds
# Steps may wait for handlers, so they cannot share their pool.
_threads = concurrent.futures.ThreadPoolExecutor(1024, "meshnode-step")

current_attempt: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar(
    "meshnode.attempt", default=None
)


class Instance:
    """One invocation of a workflow's function.

    Invariant: it runs only during advance, so the events determine all that it does.
    """

    def __init__(
        self,
        workflow: Workflow[Any],
        id: str,
        first_turn: Json,
        entities: Mapping[str, Entity[Any]],
    ) -> None:
        self.entities = entities
        self.loop = Loop(first_turn["seed"])
        self._workflow = workflow
        self._id = id
        self._seed = first_turn["seed"]
        self._patches = dict.fromkeys(first_turn.get("patches", ()), True)
        self._counts: Counter[tuple[str, str]] = Counter()
        self._pending: dict[str, tuple[Future[Any], Codec, Any]] = {}  # with a step's function
        self._event: Json = {}  # the latest
        self._draws = 0  # of random values since then
        self._progress: Json = {}

    async def advance(self, events: list[Json]) -> Json:
        """Pass events to the function, and return the reply of Advance."""

        def consume() -> None:
            for event in events:
                if self._event and event["op"] not in self._pending:
                    break
                self._event = event
                self._draws = 0
                progress["consumed"] += 1
                self.loop.run(self._deliver, event)

        progress = self._progress = {"consumed": 0}
        asyncio.get_running_loop().call_soon(consume, context=contextvars.Context())
        await asyncio.sleep(0)  # callbacks run in order
        return progress if self.loop.end is None else {**progress, "end": self.loop.end}

    def _deliver(self, event: Json) -> None:
        if not (op := event.get("op")):
            self.loop.create_task(self._main(event.get("value")))
            return
        future, codec, _ = self._pending.pop(op)
        is_signal = op.startswith("signal:")
        try:
            if future.done():  # cancelled
                return
            if "error" in event:
                future.set_exception(_error_of(event["error"]))
            elif is_signal and "value" not in event:
                future.set_result(None)
            else:
                future.set_result(convert(codec.load, event.get("value"), "value"))
        except Exception as error:
            if is_signal:  # its sender's fault
                future.set_exception(
                    EntityError(400, f"the value of {op} does not fit its type: {error}")
                )
            else:
                self.loop.invalid(f"the recorded result of {op} does not fit its type: {error}")

    async def _main(self, input: Any) -> None:
        method = self._workflow._method
        try:
            request = ABSENT if input is None and not method.needs_request else input
            result = await method.handler(Run(self._id, self), *method.arguments(request))
        except BaseException as error:
            if self.loop.end is None:
                self.loop.end = self._failure(error, "the function")
            return
        for op, (future, _, function) in self._pending.items():
            if function and not future.awaited and not future.cancelled():
                self.loop.invalid(
                    f"the function has returned, but {op} was never awaited; await it"
                )
        if self.loop.end is None and isinstance(result, Continue):
            self.loop.end = {
                **_success(lambda: encode_request(method, result.input)),
                "continue": True,
            }
        elif self.loop.end is None:
            self.loop.end = _success(lambda: method.encode_reply(result))

    def current_event(self) -> Json:
        """Return the latest event.

        Refuse any caller but the function, which the garbage collector may resume after its end.
        """
        if running_loop() is not self.loop and (self.loop.end is None or current_attempt.get()):
            detail = (
                "run was used inside a step, or outside its function; "
                "operations cannot nest, so return a value from the step"
            )
            self.loop.invalid(detail)
            raise EffectError(detail)
        return self._event

    def begin(
        self,
        kind: str,
        name: str,
        shield: bool,
        codec: Codec = ANY,
        function: Any = None,
        **members: Any,
    ) -> Operation[Any]:
        self.current_event()
        future = self.loop.create_future()
        if self.loop.end is None:
            self._counts[kind, name] += 1
            op = f"{kind}:{name}:{self._counts[kind, name]}"
            command = {
                key: value
                for key, value in {"op": op, "shield": shield or None, **members}.items()
                if value is not None or key == "request"
            }
            self._pending[op] = future, codec, function
            self._progress.setdefault("commands", []).append(command)
        return cast("Operation[Any]", future)

    def draw(self) -> bytes:
        op = self.current_event().get("op", "")
        self._draws += 1
        return hashlib.sha256(f"{self._seed}:{op}:{self._draws}".encode()).digest()

    def patched(self, name: str) -> bool:
        replaying = self.current_event().get("replay")
        if not replaying and name not in self._patches and self.loop.end is None:
            self._patches[name] = True
            self._progress.setdefault("patches", []).append(name)
        return self._patches.setdefault(name, False)

    async def step(self, op: str, attempt: Attempt) -> Json | None:
        """Return the outcome of one attempt, or None if the step is not pending.

        Call it in a task of its own.
        """
        if op not in self._pending:
            return None
        _, codec, function = self._pending[op]
        current_attempt.set(attempt)
        try:
            result = await _invoke(function, attempt)
            outcome = _success(lambda: dumps(convert(codec.dump, result, "result"), "result"))
        except BaseException as error:
            if attempt.cancelled:
                raise
            outcome = self._failure(error, op)
        attempt.cancelled = True
        if op not in self._pending:
            return None
        return self.loop.end if self.loop.end and "invalid" in self.loop.end else outcome

    def _failure(self, error: BaseException, where: str) -> Json:
        while type(error).__name__.endswith("ExceptionGroup"):  # of a TaskGroup
            error = cast(Any, error).exceptions[0]
        detail = str(error).encode(errors="replace").decode()
        if isinstance(error, Canceled):
            return {"error": {"status": 499, "detail": detail, "canceled": True}}
        if not isinstance(error, EntityError):
            if not isinstance(error, GeneratorExit):  # of an instance that was dropped
                log.error("%s %r: %s failed", self._workflow.kind, self._id, where, exc_info=error)
            return {"error": {"status": 500, "detail": f"{type(error).__name__}: {detail}"}}
        failure = {"status": error.status, "detail": detail}
        try:
            if error.data is not None:
                failure["data"] = loads(export(error.data, "data"))
            return {"error": failure}
        except Exception as invalid:
            return {"invalid": f"the error cannot be encoded: {invalid}"}

    def close(self) -> None:
        contextvars.Context().run(self.loop.close)
        self._pending.clear()


def _error_of(failure: Json) -> Exception:
    if failure.get("canceled"):
        return Canceled(failure["detail"])
    return EntityError(failure["status"], failure["detail"], failure.get("data"))


def _success(encode: Callable[[], bytes | None]) -> Json:
    try:
        return {"value": loads(text)} if (text := encode()) else {}
    except Exception as error:
        return {"invalid": f"the result cannot be encoded: {error}"}


async def _invoke(function: Callable[..., Any], attempt: Attempt) -> Any:
    def call() -> Any:
        try:
            return function(attempt) if takes_attempt else function()
        except (StopIteration, GeneratorExit) as error:  # a future cannot carry these
            raise RuntimeError(f"the step raised {type(error).__name__}") from error

    takes_attempt = False
    with suppress(ValueError):  # some built-in functions have no signature
        takes_attempt = any(
            p.default is p.empty and p.kind <= p.POSITIONAL_OR_KEYWORD
            for p in inspect.signature(function).parameters.values()
        )
    if inspect.iscoroutinefunction(function):
        result = call()
    else:
        loop = asyncio.get_running_loop()
        result = await loop.run_in_executor(_threads, contextvars.copy_context().run, call)
    return await result if inspect.isawaitable(result) else result


class Instances:
    """The instances of one connection, by call id.

    Invariant: each has either a running call, or a timer that drops it.
    """

    def __init__(
        self, workflows: Mapping[str, Workflow[Any]], entities: Mapping[str, Entity[Any]]
    ) -> None:
        self.workflows = workflows
        self._entities = entities
        self._open: dict[str, Instance] = {}
        self._calls: Counter[str] = Counter()
        self._timers: dict[str, asyncio.TimerHandle] = {}

    async def serve(self, call: Json, attempt: Attempt | None) -> bytes:
        """Return the JSON of the result of Advance, Close or, with an attempt, Step."""
        kind, _, method = call["method"].rpartition(".")
        id = call["call_id"]
        request = call.get("request") or {}
        if method == "Close" or "seed" in request:
            self._drop(id)
        if "seed" in request:
            self._open[id] = Instance(self.workflows[kind], call["key"], request, self._entities)
        if (instance := self._open.get(id)) is None:
            return b"{}"
        if timer := self._timers.pop(id, None):
            timer.cancel()
        self._calls[id] += 1
        try:
            if attempt:
                reply = await instance.step(request["op"], attempt)
            else:
                reply = await instance.advance(request["events"])
            if reply and "end" in reply and not request["events"][-1].get("replay"):
                self._drop(id)
            return b"{}" if reply is None else dumps({"reply": reply})
        except JsonError as error:
            outcome: Json = {"invalid": f"an operation cannot be encoded: {error}"}
            return dumps({"reply": outcome if attempt else {"consumed": 0, "end": outcome}})
        finally:
            self._calls[id] -= 1
            if not self._calls[id]:
                del self._calls[id]
                if id in self._open:
                    self._timers[id] = asyncio.get_running_loop().call_later(
                        _MAX_IDLE, self._drop, id
                    )

    def _drop(self, id: str) -> None:
        if timer := self._timers.pop(id, None):
            timer.cancel()
        if instance := self._open.pop(id, None):
            instance.close()

    def close(self) -> None:
        for id in list(self._open):
            self._drop(id)
