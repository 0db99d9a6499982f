from meshnode import Entity, serve, workflow

counter = Entity("counter", state={"n": 0})
doc = Entity("doc", state={"text": ""})


@counter.method("Add")
async def add(ctx):
    ctx.state["n"] += 1
    return ctx.state["n"]


@doc.method("Fill")
async def fill(ctx, size):
    ctx.state["text"] = f"text of {ctx.key}.".ljust(size)
    return True


@doc.method("Check")
async def check(ctx):
    return ctx.state["text"].startswith(f"text of {ctx.key}.")


@doc.method("Drop")
async def drop(ctx):
    ctx.delete()
    return True


@doc.method("Remind")
async def remind(ctx, other):
    ctx.state["text"] = other
    ctx.send("doc.Fill", other, 1)
    ctx.set_timer("again", "Remind", after=0.02, request=other)


@doc.method("Push")
async def push(ctx):
    ctx.list("lines").push(ctx.key)
    ctx.set_timer("later", "Check", after="1h")
    return True


@doc.method("CheckRows")
def check_rows(ctx):
    return ctx.list("lines").last(9) == [ctx.key]


@workflow("report", cron="* * * * *")
async def report(run):
    await run.step("count", lambda: 1)


@workflow("approval")
async def approval(run):
    return await run.signal("decision")


serve(counter, doc, report, approval)
