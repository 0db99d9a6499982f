"""The app of entity/tests/mixed: a durable counter that publishes each total."""

from meshnode import Entity, serve

score = Entity("score", state={"total": 0})


@score.method("Add")
def add(ctx, points):
    ctx.state["total"] += points
    ctx.publish(ctx.state["total"])
    return ctx.state["total"]


@score.query("Get")
def get(ctx):
    return ctx.state["total"]


serve(score)
