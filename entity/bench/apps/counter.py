"""entity/examples/counter, with a state that can be large."""

from meshnode import Entity, serve

counter = Entity("counter", state={"count": 0})


@counter.method("Add")
def add(ctx, request):
    ctx.state["count"] += request["n"]
    return ctx.state["count"]


@counter.method("Fill")
def fill(ctx, length):
    ctx.state["items"] = [
        {"id": i, "title": f"item number {i}", "done": False} for i in range(length)
    ]


serve(counter)
