"""Stands at a breakpoint in a handler, until pdb reads "continue"."""

from meshnode import Entity
from meshnode.testing import Harness

counter = Entity("counter", state=0)


@counter.method("Add")
def add(ctx):
    breakpoint()
    ctx.state += 1
    return ctx.state


with Harness(counter) as mesh:
    print("reply:", mesh.call("counter.Add", "k"))
