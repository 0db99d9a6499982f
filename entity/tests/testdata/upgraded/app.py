"""The app of entity/tests/upgrade, for the SDKs of 0.2 and of this tree. app.mjs is its twin.

RELEASE is "old" or "new". The old release can finish no pending work, however long it runs.
Each attempt of a step appends a line to the file ATTEMPTS.
"""

import asyncio
import os

from meshnode import Entity, EntityError, serve, workflow

RELEASE = os.environ["RELEASE"]

room = Entity("room", state={"topic": "", "size": 0}, expire="12h")


@room.index("topic")
def topic(state):
    return state["topic"]


@room.index("size", version=2)
def size(state):
    return state["size"]


@room.method("Say")
async def say(ctx, text):
    ctx.state["topic"] = text
    ctx.state["size"] += 1
    await ctx.map("positions").set(text, await ctx.list("lines").push(text))
    return ctx.state["size"]


@room.method("Deliver")
async def deliver(ctx, text):
    if RELEASE == "old":
        raise EntityError(503, "not before the upgrade")
    return await say(ctx, text)


@room.method("Schedule")
async def schedule(ctx):
    ctx.set_timer("soon", "Deliver", request="timer", after="15s")
    ctx.set_timer("late", "Deliver", request="early", after="6h")
    ctx.send("room.Deliver", "delayed", "message", after="15s")
    ctx.send("room.Deliver", "delayed", "early", after="6h")
    for text in "abc":
        ctx.send("room.Deliver", "ordered", text)


@room.query("Read")
async def read(ctx):
    return [await ctx.list("lines").last(10), await ctx.map("positions").range()]


def step(run, name, value=RELEASE):
    async def attempt(info):
        with open(os.environ["ATTEMPTS"], "a") as file:
            file.write(f"{run.id}.{name} {info.id}\n")
        if name == "last" and RELEASE == "old":
            await asyncio.Event().wait()
        return value

    return run.step(name, attempt)


async def wait(run):
    match run.id:
        case "sleeping":
            await run.sleep("rest", "15s")
        case "dormant":
            await run.sleep("rest", "6h")
        case "waiting" | "child":
            return await run.signal("go", timeout="6h")
        case "unread":
            return await run.signal("go") + await run.signal("earlier")
        case "parent":
            return await run.call("child", "job", "child")
        case "calling":
            return await run.call("deliver", "room.Deliver", "called", "call")
        case "parallel":
            return await asyncio.gather(step(run, "last"), step(run, "beside"))
    return None


@workflow("job")
async def job(run):
    drawn = f"{run.uuid()} {run.random()} {run.now()}"
    recorded = await step(run, "draw", drawn)
    both = await asyncio.gather(step(run, "left"), step(run, "right"))
    count = await run.call("count", "room.Say", f"of-{run.id}", "once")
    outcome = await wait(run)
    if run.id != "parallel":
        await step(run, "last")
    return [drawn == recorded, *both, count, outcome]


serve(room, job)
