"""The app of "bench overload" with the Python SDK. main.go describes it."""

import asyncio
import os
import time
from datetime import datetime

from meshnode import Entity, serve

busy = Entity("busy", state={"count": 0})
other = Entity("other", state={"count": 0})
slots_free_at = []
concurrency = os.environ["BENCH_CONCURRENCY"]


def log(line):
    with open(os.environ["BENCH_LOG"], "a") as file:
        print(line, file=file)


def book_slot(seconds, slots):
    """Books the earliest free slot, and returns the seconds until the booking ends."""
    slots_free_at.extend([0] * (slots - len(slots_free_at)))
    now = time.monotonic()
    slot = slots_free_at.index(min(slots_free_at))
    slots_free_at[slot] = max(now, slots_free_at[slot]) + seconds
    return slots_free_at[slot] - now


@busy.method("Work", concurrency=int(concurrency) if concurrency.isdigit() else concurrency or None)
async def perform(ctx, work):
    seconds = work["ms"] / 1000
    if work["logged"]:
        log("run")
    if work["shape"] == "block":
        time.sleep(seconds)
    elif work["shape"] == "pool":
        await asyncio.sleep(book_slot(seconds, work["slots"]))
    else:
        await asyncio.sleep(seconds)
    ctx.state["count"] += 1
    return ctx.state["count"]


@busy.method("Arm")
async def arm(ctx, request):
    at = datetime.fromisoformat(request["at"].replace("Z", "+00:00"))
    ctx.set_timer("work", "Work", at=at, request=request["work"])


@busy.method("Count")
async def count(ctx):
    return ctx.state["count"]


@other.method("Add")
async def add(ctx):
    ctx.state["count"] += 1
    return ctx.state["count"]


log(f"start {os.getpid()}")
serve(busy, other)
