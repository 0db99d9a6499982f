"""The app of workflow_test.go.

SERVICE is the URL of its external service, and PATCHED selects the second version.
"""

import asyncio
import json
import os
import time
from urllib.request import urlopen

from meshnode import Entity, EntityError, serve, workflow


def begin(run):
    """Returns a function that runs a step, and the receipts of those steps."""
    execution = {
        "run": run.id,
        "began": int(time.time() * 1000),
        "node": os.environ["MESHNODE_NAME"],
        "pid": os.getpid(),
    }
    receipts = {}

    async def step(name, **options):
        def request(attempt):
            with urlopen(
                os.environ["SERVICE"],
                json.dumps({**execution, "step": name, "id": attempt.id}).encode(),
            ) as response:
                if name == "crash":
                    os._exit(1)
                if name == "hang":
                    time.sleep(3600)
                if name == "hold":
                    # A step may use its node.
                    urlopen(os.environ["MESHNODE_HTTP"] + "/livez").close()
                return json.load(response)

        receipts[name] = await run.step(name, request, **options)

    return step, receipts


tally = Entity("tally", state={"count": 0})


@tally.method("Add")
def add(ctx, n):
    ctx.state["count"] += n
    return ctx.state["count"]


@workflow("order")
async def order(run, amount):
    step, receipts = begin(run)
    await step("reserve")
    if "PATCHED" in os.environ and run.patched("audit"):
        await step("audit")
    await asyncio.gather(step("charge"), step("pack"))
    count = await run.call("count", "tally.Add", run.id, amount)
    await run.sleep("rest", "200ms")
    approval = await run.race(
        {"approved": lambda r: r.signal("approved"), "expired": lambda r: r.sleep("expiry", "24h")}
    )
    await run.close_inbox()
    await step("ship")
    return {"receipts": receipts, "note": f"{count} {approval.value}"}


@workflow("trouble")
async def trouble(run, name):
    step, receipts = begin(run)
    note = ""
    while name == "loop":
        time.sleep(1)  # spares the CPU
    await step("before")
    try:
        await step(name, attempts=2, timeout="1s" if name == "hang" else "5m")
    except EntityError as error:
        note = str(error)
    await step("after", attempts=1)
    return {"receipts": receipts, "note": note}


serve(tally, order, trouble)
