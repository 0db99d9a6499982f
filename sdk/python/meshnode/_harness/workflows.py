"""The node's side of workflows, for the harness."""

import asyncio
import copy
import itertools
import json
import math
import secrets
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, NoReturn

from .._common.errors import CallError
from .._common.hints import export
from .._common.json import ABSENT
from .._entity.entity import Entity
from .._workflow.instance import Instance, Json
from .._workflow.workflow import Attempt, Workflow
from .node import failure_of

_CANCELED = {"error": {"status": 499, "detail": "the run was canceled", "canceled": True}}
_MAX_TURNS = 100_000  # of one call to the harness


def _is_permanent(status: int) -> bool:
    return status < 499 and status not in (408, 421, 429)


@dataclass
class _Operation:
    command: Json
    due: float  # of its timeout or its next attempt; infinite while a task runs
    attempts: int = 0
    task: "asyncio.Task[Json] | None" = None
    child: "_Run | None" = None


class Engine:
    """Stands in for the client of the handles.

    Invariant: its clock, in milliseconds, moves only while no step or call runs.
    """

    def __init__(
        self,
        entities: Mapping[str, Entity[Any]],
        call_entity: Callable[[str, str, Any], Awaitable[Any]],
        emit: Callable[[Any], None],
        replay: bool,
    ) -> None:
        self.entities, self.call_entity, self.emit, self.replay = (
            entities,
            call_entity,
            emit,
            replay,
        )
        self.workflows: dict[str, Workflow[Any]] = {}
        self.now: float = int(time.time()) * 1000
        self._runs: dict[tuple[str, str], _Run] = {}
        self._turn = asyncio.Lock()

    def start(self, kind: str, id: str, input: Any) -> "_Run":
        if kind not in self.workflows:
            raise LookupError(f"the harness does not serve the workflow {kind}; add it to entities")
        if (kind, id) not in self._runs:
            self._runs[kind, id] = _Run(self, self.workflows[kind], id, input)
        return self._runs[kind, id]

    async def call(
        self, method: str, key: str, request: Any = ABSENT, *, timeout: float | None = None
    ) -> Any:
        async with self._turn:
            run, wants_result = self.receive(method, key, request), method.endswith(".Result")
        await (self.settle(math.inf, run) if wants_result else self.settle(self.now))
        return run.result() if wants_result else run.status()

    def receive(self, method: str, key: str, request: Any) -> "_Run":
        (kind, _, name), request = (
            method.rpartition("."),
            None if request is ABSENT else json.loads(export(request, "request")),
        )
        if (
            run := self.start(kind, key, request)
            if name == "Start"
            else self._runs.get((kind, key))
        ) is None:
            raise CallError(f'{kind} has no run "{key}"', "answered", 404, "NotFound")
        if name == "Signal":
            if (status := run.status()["status"]) in ("completed", "canceled"):
                raise CallError(
                    f'the run "{key}" is {status}, so it takes no signals',
                    "answered",
                    412,
                    "FailedPrecondition",
                )
            run.inbox.append(request)
        elif name == "Cancel":
            run.cancel(bool(request and request.get("force")))
        elif name not in ("Start", "Status", "Result"):
            raise CallError(f"the harness has no method {method}", "answered", 501, "Unimplemented")
        return run

    def subscribe(self, kind: str, key: str, *, after: str | None = None) -> NoReturn:
        raise NotImplementedError("the harness has no subscriptions; read its emitted")

    async def settle(self, until: float, awaited: "_Run | None" = None) -> None:
        """Run everything that is due up to a time, or up to the end of a run."""
        for _ in range(_MAX_TURNS):
            async with self._turn:
                runs = list(self._runs.values())
                if any([await run.turn() for run in runs]) or len(runs) < len(self._runs):
                    continue
            pending = [
                operation for run in self._runs.values() for operation in run.pending.values()
            ]
            due = min((operation.due for operation in pending), default=math.inf)
            if tasks := [operation.task for operation in pending if operation.task]:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            elif awaited and (awaited.end is not None or due == math.inf):
                return
            else:
                self.now = max(self.now, min(due, until))
                if due > until:
                    return
        raise AssertionError(
            f"the workflows are still busy after {_MAX_TURNS} turns; "
            "test an endless one with advance"
        )


class _Run:
    """Invariant: once it has an end, it has no pending operation."""

    def __init__(self, engine: Engine, workflow: Workflow[Any], id: str, input: Any) -> None:
        self._engine, self._workflow, self._id, self._cancel_requested = engine, workflow, id, False
        self.end: Json | None = None
        self.inbox: list[Json] = []  # signals, and {} for a cancellation
        self.pending: dict[str, _Operation] = {}
        self._begin(input)

    def _begin(self, input: Any) -> None:
        self._first: Json = {"seed": secrets.token_hex(16), "patches": []}
        self._instance = self._open()
        self._events: list[Json] = [{"value": input, "time": self._engine.now}]  # for the next turn
        self._journal: list[Json] = []
        self._commands: list[Json] = []

    def _open(self) -> Instance:
        return Instance(self._workflow, self._id, self._first, self._engine.entities)

    def status(self) -> Json:
        if self.end is None:
            return {"status": "waiting", "detail": ", ".join(self.pending)}
        if error := self.end.get("error"):
            return {
                "status": "canceled" if error.get("canceled") else "failed",
                "detail": error["detail"],
            }
        return (
            {"status": "paused", "detail": self.end["invalid"]}
            if "invalid" in self.end
            else {"status": "completed"}
        )

    def result(self) -> Any:
        if self.end is None:
            raise AssertionError(
                f'the run "{self._id}" would wait forever for {", ".join(self.pending)}'
            )
        if "invalid" in self.end:
            raise CallError(
                f'the run "{self._id}" is paused: {self.end["invalid"]}',
                "answered",
                412,
                "FailedPrecondition",
            )
        if error := self._outcome().get("error"):
            raise CallError(error["detail"], "answered", error["status"], data=error["data"])
        return copy.deepcopy(self.end.get("value"))

    def _outcome(self) -> Json:
        """Return the end as a caller or a parent sees it."""
        if not self.end or not (error := self.end.get("error")):
            return self.end or {}
        status = (
            410
            if error.get("canceled")
            else error["status"]
            if _is_permanent(error["status"]) and error["status"] != 410
            else 500
        )
        return {"error": {"status": status, "detail": error["detail"], "data": error.get("data")}}

    def cancel(self, force: bool = False) -> None:
        if force and (self.end is None or "invalid" in self.end):
            self._finish(_CANCELED)
        elif not self._cancel_requested:
            self._cancel_requested = True
            self.inbox.append({})

    def _finish(self, end: Json) -> None:
        for op in list(self.pending):
            self._resolve(op, {})
        self._instance.close()
        self._events = []
        if end.get("continue") and "invalid" not in end:
            self._begin(end.get("value"))
        else:
            self.end = end

    async def turn(self) -> bool:
        """Pass the next events to the function, and report whether there were any."""
        if not self._events and not self._read_inbox():
            await self._poll()
        if not (events := self._events):
            return False
        self._events, progress = [], await self._instance.advance(copy.deepcopy(events))
        commands, end = progress.get("commands", []), progress.get("end")
        self._engine.workflows = {**self._instance.children, **self._engine.workflows}
        self._journal += events
        self._commands += commands
        self._first["patches"] += progress.get("patches", ())
        for command in commands:
            op = command["op"]
            if op.startswith("signal:") and any(
                op.rpartition(":")[0] == other.rpartition(":")[0] for other in self.pending
            ):
                end = {
                    "invalid": f"{op}: the function already waits for the signal; "
                    "a wait that has lost a race goes on, so keep it and await it again"
                }
            self.pending[op] = _Operation(
                command,
                self._engine.now
                + (0 if op.startswith(("step:", "call:")) else command.get("timeout_ms", math.inf)),
            )
        if end is None and not self.pending:
            end = {
                "invalid": "the function waits for something that is not a step, a call, "
                "a sleep or a signal"
            }
        if self._engine.replay and "invalid" not in (end or {}):
            await self._check_replay(end)
        if end is not None:
            if "error" not in end and "invalid" not in end:
                await self._send_calls()  # a call needs no await
            self._finish(end)
        return True

    async def _check_replay(self, end: Json | None) -> None:
        instance = self._open()
        replayed = await instance.advance(
            [{**event, "replay": True} for event in copy.deepcopy(self._journal)]
        )
        instance.close()
        for first, second in itertools.zip_longest(
            [*self._commands, end], [*replayed.get("commands", ()), replayed.get("end")]
        ):
            if first != second:
                detail = (
                    f"{self._workflow.kind} is not deterministic: it gave {first}, and its replay "
                    f"gives {second}; do all I/O in steps, and use only their results"
                )
                self._finish({"invalid": detail})
                raise AssertionError(detail)

    def _resolve(self, op: str, outcome: Json) -> None:
        operation = self.pending.pop(op)
        if operation.task:
            operation.task.cancel()
        if operation.child and outcome is _CANCELED:
            operation.child.cancel()
        self._events.append({**outcome, "op": op, "time": self._engine.now})

    def _read_inbox(self) -> bool:
        shielded = any(operation.command.get("shield") for operation in self.pending.values())
        for item in self.inbox:
            for op in list(self.pending):
                if item and op.rpartition(":")[0] == f"signal:{item['name']}":
                    self._resolve(op, {"value": item.get("value", True)})
                elif not item and not shielded:
                    self._resolve(op, _CANCELED)
            if self._events:
                self.inbox.remove(item)
                return True
        return False

    async def _send_calls(self) -> None:
        for op, operation in list(self.pending.items()):
            target, request = (
                operation.command.get("target", {}),
                copy.deepcopy(operation.command.get("request")),
            )
            if "workflow" in target:
                operation.child, operation.due = (
                    self._engine.start(target["workflow"], target["key"], request),
                    math.inf,
                )
            elif target:
                try:
                    reply = await self._engine.call_entity(
                        target["method"],
                        target["key"],
                        request if "request" in operation.command else ABSENT,
                    )
                    self._resolve(op, {} if reply is ABSENT else {"value": reply})
                except Exception as error:
                    self._resolve(op, {"error": failure_of(error, target["method"], target["key"])})

    async def _poll(self) -> None:
        await self._send_calls()
        for op, operation in list(self.pending.items()):
            if child := operation.child:
                if child.end is not None and "invalid" not in child.end:
                    self._resolve(op, child._outcome())
            elif operation.task and operation.task.done():
                if "invalid" in (outcome := operation.task.result()):
                    return self._finish({"invalid": f"{op}: {outcome['invalid']}"})
                if (
                    "error" in outcome
                    and not _is_permanent(outcome["error"]["status"])
                    and operation.attempts < operation.command.get("attempts", 12)
                ):
                    first = operation.command.get("backoff_ms", 100)
                    operation.task, operation.due = (
                        None,
                        self._engine.now
                        + min(first << operation.attempts - 1, max(64 * first, 60_000)),
                    )
                else:
                    self._resolve(op, outcome)
            elif operation.due <= self._engine.now and op.startswith("step:"):
                operation.task, operation.due = (
                    asyncio.create_task(self._attempt(op, operation)),
                    math.inf,
                )
            elif operation.due <= self._engine.now:
                self._resolve(op, {})

    async def _attempt(self, op: str, operation: _Operation) -> Json:
        def emit(event: bytes) -> Awaitable[None]:
            self._engine.emit(json.loads(event))
            return asyncio.ensure_future(asyncio.sleep(0))

        operation.attempts += 1
        attempt, timeout = (
            Attempt(uuid.uuid5(uuid.UUID(self._first["seed"]), op).hex, operation.attempts, emit),
            operation.command.get("timeout_ms", 300_000) / 1000,
        )
        step = asyncio.create_task(self._instance.step(op, attempt))
        try:
            await asyncio.wait([step], timeout=timeout)
            return (
                step.result() or {}
                if step.done()
                else {
                    "error": {
                        "status": 504,
                        "detail": f"the step has not returned within {timeout} s",
                    }
                }
            )
        finally:
            attempt.cancelled = True
            step.cancel()
