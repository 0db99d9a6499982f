"""A durable entity for the tests of operating mistakes."""

import os

from meshnode import Entity, serve

box = Entity("box", state={"count": 0, "data": ""}, expire="12h")


@box.method("Add")
def add(ctx, request):
    ctx.state["count"] += request["n"]
    if "bytes" in request:
        ctx.state["data"] = os.urandom(request["bytes"] // 2).hex()
    if "after" in request:
        ctx.set_timer("add", "Add", request={"n": 1}, after=request["after"])
    return ctx.state["count"]


@box.method("Delete")
def delete(ctx):
    ctx.delete()


serve(box)
