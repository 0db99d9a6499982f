"""The app of entity/tests/sdk/memory_test.go."""

import os

from meshnode import Entity, serve

blob = Entity("blob", state={"data": ""}, storage=os.environ.get("STORAGE", "durable"))


@blob.method("Fill")
def fill(ctx, size):
    """Replaces the data, and returns the length of the old one."""
    before = len(ctx.state["data"])
    ctx.state["data"] = os.urandom(size // 2).hex()
    return before


@blob.method("Touch")
def touch(ctx):
    return len(ctx.state["data"])


serve(blob)
