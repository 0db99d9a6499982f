"""Chat sessions by key: one turn at a time, a streamed answer, and expiry after idleness."""

import asyncio
import os

from meshnode import Entity, EntityError, serve

IDLE = os.environ.get("IDLE", "30m")
chat = Entity("chat", state={"turns": []}, storage=os.environ.get("STORAGE", "durable"))


async def model(turns, text):  # stands in for a language model
    for word in f"Turn {len(turns) + 1}: you said {text}".split(" "):
        await asyncio.sleep(0.02)
        yield word + " "


@chat.method("Say", timeout="2m")
async def say(ctx, request):
    if not isinstance(request, dict) or not isinstance(request.get("text"), str):
        raise EntityError(400, 'want {"text": "…"}')
    turn = {"text": request["text"], "answer": ""}
    async for token in model(ctx.state["turns"], turn["text"]):
        turn["answer"] += token
        await ctx.chunk(token)
    ctx.state["turns"].append(turn)
    ctx.publish(turn)
    ctx.set_timer("idle", "Expire", after=IDLE)  # replaces the previous turn's timer
    return len(ctx.state["turns"])


@chat.query("History")
async def history(ctx):
    return ctx.state["turns"]


@chat.method("Expire")
async def expire(ctx):
    if archive := os.environ.get("ARCHIVE"):
        ctx.send(archive, ctx.key, ctx.state["turns"])
    ctx.publish({"expired": True})
    ctx.delete()


if __name__ == "__main__":
    serve(chat)
