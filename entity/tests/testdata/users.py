"""Two versions of an app with an index. The second renames both fields of its state."""

import os

from meshnode import Entity, serve

VERSION = int(os.environ["VERSION"])
EMAIL, VISITS = ("mail", "count") if VERSION == 1 else ("email", "visits")

user = Entity(
    "user",
    state={EMAIL: None, VISITS: 0},
    schema=VERSION,
    migrate=lambda old, _: {"email": old["mail"], "visits": old["count"]},
)


@user.index("email")
def email(state):
    return state[EMAIL]


@user.method("Create")
async def create(ctx):
    ctx.state[EMAIL] = f"{ctx.key}@example.com"


@user.method("Visit")
async def visit(ctx):
    ctx.state[VISITS] += 1
    return ctx.state[VISITS]


serve(user)
