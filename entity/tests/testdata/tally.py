"""Two versions of an app. The second renames the field of its state."""

import os

from meshnode import Entity, serve

VERSION = int(os.environ["VERSION"])
FIELD = "count" if VERSION == 1 else "total"

tally = Entity(
    "tally", state={FIELD: 0}, schema=VERSION, migrate=lambda old, _: {"total": old["count"]}
)


@tally.method("Add")
def add(ctx):
    ctx.state[FIELD] += 1
    return get(ctx)


@tally.query("Get")
def get(ctx):
    return {"count": ctx.state[FIELD], "version": VERSION}


@tally.method("AddTo", participants={"to": "tally"})
async def add_to(ctx, *, to):
    return await to.Add()


@tally.method("Transfer", participants={"to": "tally"})
async def transfer(ctx, *, to):
    ctx.state[FIELD] -= 1
    return await to.Add()


serve(tally)
