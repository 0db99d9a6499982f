import debugpy
from meshnode import Entity, serve

counter = Entity("counter", state=0)


@counter.method("Add")
def add(ctx):
    debugpy.breakpoint()
    ctx.committed()
    ctx.state += 1
    return ctx.state


serve(counter)
