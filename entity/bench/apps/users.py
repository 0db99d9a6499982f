from meshnode import Entity, serve


async def add(ctx, _request=None):
    ctx.state["count"] += 1
    return ctx.state["count"]


async def say(ctx, event):
    ctx.state["count"] += 1
    ctx.publish(event)


async def authorize(ctx):
    return ctx.caller.name not in ctx.state["banned"]


room = Entity("room", state={"count": 0, "banned": ["eve", "trudy"]})
guarded = Entity("guarded", state={"count": 0, "banned": ["eve", "trudy"]})
guarded.query("Authorize")(authorize)
for kind in room, guarded:
    kind.method("Add")(add)
    kind.method("Say")(say)

serve(room, guarded)
