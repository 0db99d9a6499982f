"""The conformance app in Python. See README.md."""

import asyncio
import datetime
import itertools
import math
import os
import sys
import time
from dataclasses import asdict, dataclass
from functools import partial

from meshnode import CallError, Canceled, Client, Entity, EntityError, serve, workflow

interrupted = set()
cyclic = []
cyclic.append(cyclic)
invalid = {
    "binary": b"x",
    "nan": math.nan,
    "infinity": math.inf,
    "set": set(),
    "date": datetime.date.min,
    "instance": object(),
    "key": {1: 2},
    "surrogate": "\ud800",
    "integer": 2**64,
    "cycle": cyclic,
    "function": len,
}
effects = {
    "state": lambda ctx: ctx.state.update(value=1),
    "send": lambda ctx: ctx.send("probe.Get", "k"),
    "publish": lambda ctx: ctx.publish(1),
    "timer": lambda ctx: ctx.set_timer("t", "Get", after="1s"),
    "delete": lambda ctx: ctx.delete(),
    "emit": lambda ctx: ctx.emit(1),
    "chunk": lambda ctx: ctx.chunk(1),
    "rows": lambda ctx: ctx.map("m").set("k", 1),
    "cache": lambda ctx: setattr(ctx, "cache", 1),
}


def note_interruption(ctx, message):
    interrupted.add(ctx.key)
    print(message, file=sys.stderr)


storage = {"storage": os.environ["STORAGE"]} if "STORAGE" in os.environ else {}
probe = Entity(
    "probe",
    state={"value": None},
    expire="1h",
    schema=2,
    migrate=lambda state, schema: {"value": [schema, state]},
    **storage,
)
probe.method("Get")(lambda ctx: ctx.state["value"])


@probe.method("Replied", internal=True)
@probe.method("Set")
async def set_value(ctx, value):
    ctx.state["value"] = value
    return value


@probe.method("Add")
def add(ctx, n):
    ctx.state["value"] = (ctx.state["value"] or 0) + n
    return ctx.state["value"]


probe.method("Info")(
    lambda ctx: [
        ctx.key,
        ctx.call_id,
        {k: v for k, v in asdict(ctx.caller).items() if v is not None},
        ctx.metadata,
    ]
)
probe.method("Key")(lambda ctx: ctx.key)


@probe.method("Delete")
def delete(ctx) -> None:
    ctx.delete()


@probe.method("Publish")
def publish(ctx, events) -> None:
    for event in events:
        ctx.publish(event)


@probe.method("Send")
def send(ctx, message) -> None:
    ctx.send(**{"key": ctx.key, **message})


@probe.method("Timers")
def timers(ctx, changes) -> None:
    for change in changes:
        if "cancel" in change:
            ctx.cancel_timer(change["cancel"])
        else:
            ctx.set_timer(**change)


probe.method("Invalid")(lambda ctx, name: ctx.state.update(value=[invalid[name]]))


@probe.method("Fail")
def fail(ctx, request):
    ctx.state["value"] = "uncommitted"
    raise (
        EntityError(request["status"], "refused", request.get("data"))
        if "status" in request
        else RuntimeError("secret")
    )


@probe.method("Stream")
def stream(ctx, request):
    ctx.state["value"] = request["chunks"]
    yield from request["chunks"]
    if "status" in request:
        raise EntityError(request["status"], "refused")
    return len(request["chunks"])


@probe.method("Hang", timeout="300ms", attempts=2, backoff="1d")
def hang(ctx):
    while not ctx.cancelled:
        time.sleep(0.01)


blocked = itertools.count(1)


@probe.method("Block")
async def block(ctx, milliseconds):
    time.sleep(milliseconds / 1000)
    return next(blocked)


@probe.method("Wait", timeout="1m")
async def wait(ctx, label=""):
    ctx.state["value"] = "uncommitted"
    try:
        await ctx.chunk("waiting")
        await asyncio.sleep(60)
    finally:
        note_interruption(ctx, f"canceled {label}")


probe.method("Interrupted")(lambda ctx: ctx.key in interrupted)


@probe.method("AwaitCanceled")
async def await_canceled(ctx):
    child = asyncio.create_task(asyncio.sleep(60))
    child.cancel()
    await child


@probe.method("Default")
async def default(ctx, value="absent"):
    return await set_value(ctx, value)


@dataclass
class Item:
    qty: int


@dataclass
class Order:
    items: list[Item]


@probe.method("Order")
def order(ctx, request: Order) -> int:
    return sum(item.qty for item in request.items)


@probe.method("Version")
async def version(ctx):
    return await ctx.committed()


probe.method("Ask")(lambda ctx, query: ctx.query(**query))


@probe.method("Call")
def call(ctx, request):
    addresses = [request.pop("address")] if "address" in request else None
    return Client(addresses, retry_for=0).call(**request)


@probe.method("Emit")
async def emit(ctx, request) -> None:
    for _ in range(request["times"]):
        ctx.emit(request["event"])


@probe.method("Cache")
def cache(ctx, value):
    previous, ctx.cache = ctx.cache, value
    return [previous]


@probe.method("AfterDelete")
def after_delete(ctx, effect):
    ctx.delete()
    effects[effect](ctx)


@probe.method("Late")
async def late(ctx, effect) -> None:
    async def task():
        await asyncio.sleep(0.001)
        try:
            effects[effect](ctx)
        except RuntimeError:
            note_interruption(ctx, f"refused {effect}")
            raise

    asyncio.create_task(task())  # noqa: RUF006 (the mistake under test)


probe.query("Peek")(lambda ctx: ctx.state["value"])
probe.query("InQuery")(lambda ctx, effect: effects[effect](ctx))


@probe.query("Refuse")
def refuse(ctx, status):
    raise EntityError(status, "refused", [status])


def migrate_shelf(state, _):
    if state == "broken":
        raise TypeError("cannot convert")
    return {"value": state}


shelf = Entity("shelf", state={"value": None}, schema=2, migrate=migrate_shelf, **storage)
shelf.method("Get")(lambda ctx: ctx.state["value"])


@shelf.method("Set")
def set_shelf(ctx, value) -> None:
    ctx.state["value"] = value


@shelf.method("Effect")
def add_effect(ctx, effect) -> None:
    effects[effect](ctx)


def argument(value):
    match value:
        case {"bytes": numbers}:
            return bytes(numbers)
        case {"invalid": name}:
            return invalid[name]
        case {"repeat": text, "times": times}:
            return text * times
    return value


def printable(value):
    if isinstance(value, bytes):
        return {"bytes": list(value)}
    return list(map(printable, value)) if isinstance(value, (list, tuple)) else value


def operate(ctx, operation, n=0):
    shape, name, op, *args = (str(n) if value == "$I" else argument(value) for value in operation)
    options = args.pop() if op == "range" and args else {}
    return getattr(getattr(ctx, shape)(name), op)(
        *args, **{option.replace("from", "from_"): value for option, value in options.items()}
    )


async def execute(ctx, instruction):
    match instruction:
        case ["fail"]:
            raise EntityError(409, "refused")
        case ["delete"]:
            ctx.delete()
        case ["count", *operation]:
            try:
                return len(await operate(ctx, operation))
            except CallError:
                return "failed"
        case ["start", times, *operation]:
            for n in range(times):
                operate(ctx, operation, n)
        case operation:
            return await operate(ctx, operation)


@shelf.method("Run", timeout="25s")
@shelf.query("Read", timeout="25s")
async def program(ctx, instructions):
    return [printable(await execute(ctx, instruction)) for instruction in instructions]


def indexed(value):
    if value == "throw":
        raise EntityError(409, "secret")
    return argument(value)


if shelf.storage == "durable":
    shelf.index("value")(lambda state: indexed(state["value"]))
    if scale := int(os.environ.get("SCALE") or 0):
        shelf.index("scaled", version=scale)(lambda state: float(state["value"]) * scale)

deal = Entity(
    "deal",
    state={"value": 0},
    schema=int(os.environ.get("SCHEMA") or 1),
    migrate=lambda state, _: state,
)
deal.query("Get")(lambda ctx: ctx.state["value"])
deal.method("Add")(lambda ctx: add(ctx, 1))


async def call_participant(handle, call):
    if "method" not in call:
        return handle.key
    method = getattr(handle, call["method"])
    reply = method(call["request"]) if "request" in call else method()
    try:
        # Closing only silences Python's warning.
        return reply.close() if call.get("mode") == "forget" else await reply
    except EntityError as error:
        if call.get("mode") != "catch":
            raise
        return [error.status, str(error), error.data]


@deal.query("Read", participants={"to": "probe"})
async def call_participants(ctx, request, *, to, shelf=None):
    handles = [*to, shelf] if isinstance(to, list) else [to, shelf]
    results = [
        await call_participant(handles[call.get("at", 0)], call) for call in request["calls"]
    ]
    if request.get("fail"):
        raise EntityError(409, "refused")
    return results


@deal.method("Probe", participants={"to": "probe"})
@deal.method("Shelf", participants={"to": "shelf"})
@deal.method("Deal", participants={"to": "deal"}, timeout="25s")
@deal.method("Note", participants={"to": "note"})
@deal.method("Absent", participants={"to": "absent"})
@deal.method("Both", participants={"to": "probe", "shelf": "shelf"})
async def transact(ctx, request, **participants):
    ctx.state["value"] += 1
    return await call_participants(ctx, request, **participants)


@deal.method("Maybe", participants={"to?": "probe"})
async def maybe(ctx, *, to):
    return "nobody" if to is None else await to.Add(1)


@deal.method("Pause", timeout="25s")
async def pause(ctx, file) -> None:
    print(f"paused {os.getpid()}.", file=sys.stderr)
    while not os.path.exists(file):
        await asyncio.sleep(0.01)


@workflow("script", expire="1h", concurrency=50)
async def script(run, instructions=()):
    async def perform(instruction):
        result = operations[instruction[0]](*instruction[1:])
        result = await result if hasattr(result, "__await__") else result
        return {"bytes": list(result)} if isinstance(result, bytes) else result

    def function_of(instruction):
        return lambda _: perform(instruction)

    async def race(*branches):
        return (await run.race({str(i): function_of(b) for i, b in enumerate(branches)})).value

    def branch(instruction, options=None):
        run.branch(function_of(instruction), **(options or {}))

    async def sequence(*parts):
        for part in parts:
            await perform(part)

    async def catch(*instruction):
        try:
            return await perform(instruction)
        except Canceled:
            return "canceled"
        except EntityError as error:
            return [error.status, str(error), error.data]

    def forget(op, *args):
        operations[op](*args)

    operations = {
        "step": lambda name, value=None, options={}: run.step(
            name, partial(attempt_step, run, name, value), **options
        ),
        "call": lambda method, *args: run.call(
            "c", script if method == "script" else method, *args[:2], **dict(*args[2:])
        ),
        "sleep": lambda name, duration, options={}: run.sleep(name, duration, **options),
        "signal": lambda name, options={}: run.signal(name, **options),
        "values": lambda: [run.id, round(run.now().timestamp() * 1000), run.random(), run.uuid()],
        "all": lambda *branches: run.all(map(function_of, branches)),
        "together": lambda *parts: asyncio.gather(*(operations[op](*args) for op, *args in parts)),
        "branch": branch,
        "sequence": sequence,
        "progress": run.set_progress,
        "close": run.close_inbox,
        "patched": run.patched,
        "race": race,
        "catch": catch,
        "forget": forget,
        "invalid": lambda: math.nan,
    }
    results = []
    for instruction in instructions:
        if instruction[0] == "continue":
            return run.continue_as_new(instruction[1])
        results.append(await perform(instruction))
    return results


async def attempt_step(run, name, value, attempt):
    if name == "refuse":
        raise EntityError(value, "refused", [attempt.attempt])
    if name == "flaky" and attempt.attempt < value:
        raise TypeError("flaky")
    if name == "nest":
        await run.sleep("nested", "1s")
    if name == "bytes":
        return bytes(value)
    if name == "linger":
        try:
            await attempt.emit(value)
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            return value
    if name == "hang":
        try:
            await attempt.emit(value)
            await asyncio.sleep(60)
        finally:
            print(f"canceled {value}", file=sys.stderr, flush=True)
    return {"attempt": [attempt.id, attempt.attempt], "invalid": math.nan}.get(name, value)


note = Entity("note", state=None, storage="memory")
note.method("Get")(lambda ctx: None)
entities = [probe, shelf, deal, script, note] if probe.storage == "durable" else [probe, shelf]

if __name__ == "__main__":  # the tests of the harness import it
    serve(*entities)
