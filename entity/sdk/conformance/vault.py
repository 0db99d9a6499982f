"""The app of the tests of export and import, in Python."""

from meshnode import Entity, serve

vault = Entity("vault", state={"value": None})


@vault.method("Put")
async def put(ctx, value):
    ctx.state["value"] = value
    await ctx.list("log").push(value)
    await ctx.map("files").set("photo", bytes([0, 255]))
    ctx.set_timer("later", "Get", after="1h")


@vault.method("Get")
async def get(ctx):
    photo = await ctx.map("files").get("photo")
    return [ctx.state["value"], await ctx.list("log").last(10), list(photo)]


serve(vault)
