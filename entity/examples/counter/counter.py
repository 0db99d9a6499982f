from meshnode import Entity, serve

counter = Entity("counter", state={"count": 0})


@counter.method("Add")
def add(ctx, request):
    ctx.state["count"] += request["n"]
    return ctx.state["count"]


@counter.query("Get")
def get(ctx):
    return ctx.state["count"]


if __name__ == "__main__":
    serve(counter)
