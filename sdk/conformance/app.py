"""The conformance app in Python. See README.md."""
import asyncio
import datetime
import math
import os
import time

from meshnode import App, Entity, EntityError, serve

canceled = set()
cyclic = []
cyclic.append(cyclic)
invalid = {
    "binary": b"x", "nan": math.nan, "infinity": math.inf, "set": set(), "date": datetime.date.min, "instance": object(),
    "key": {1: 2}, "surrogate": "\ud800", "integer": 2**64, "cycle": cyclic, "function": len,
}

storage = {"storage": os.environ["STORAGE"]} if "STORAGE" in os.environ else {}
probe = Entity("probe", state={"value": None}, expire="1h", schema=2, migrate=lambda state, schema: {"value": [schema, state]}, **storage)
probe.method("Get")(lambda ctx: ctx.state["value"])


@probe.method("Set")
async def set_value(ctx, value):
    ctx.state["value"] = value
    return value


@probe.method("Add")
def add(ctx, n):
    ctx.state["value"] = (ctx.state["value"] or 0) + n
    return ctx.state["value"]


probe.method("Info")(lambda ctx: [ctx.key, ctx.call_id, ctx.version])
probe.method("Key")(lambda ctx: ctx.key)
probe.method("Delete")(lambda ctx: ctx.delete())


@probe.method("Publish")
def publish(ctx, events):
    for event in events:
        ctx.publish(event)


@probe.method("Send")
def send(ctx, message):
    ctx.send(**{"key": ctx.key, **message})


@probe.method("Timers")
def timers(ctx, changes):
    for change in changes:
        if "cancel" in change:
            ctx.cancel_timer(change["cancel"])
        else:
            ctx.set_timer(**change)


probe.method("Invalid")(lambda ctx, name: ctx.state.update(value=[invalid[name]]))


@probe.method("Fail")
def fail(ctx, request):
    ctx.state["value"] = "uncommitted"
    raise EntityError(request["status"], "refused", request.get("data")) if "status" in request else RuntimeError("secret")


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


@probe.method("Wait", timeout="1m")
async def wait(ctx):
    ctx.state["value"] = "uncommitted"
    await ctx.chunk("waiting")
    try:
        await asyncio.sleep(60)
    finally:
        canceled.add(ctx.key)


probe.method("Canceled")(lambda ctx: ctx.key in canceled)

app = App(probe)
if __name__ == "__main__":
    serve(probe)
