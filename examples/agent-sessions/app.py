"""One durable entity per conversation. It answers each stored prompt, whether or not a client is connected."""

from dataclasses import dataclass

from meshnode import Context, Entity, serve

from model import Turn, generate

History = list[Turn]
session = Entity[History]("session", state=[])


@dataclass
class Question:
    prompt: str
    idle_seconds: int = 30 * 60

    def __post_init__(self) -> None:
        if not 1 <= self.idle_seconds <= 86400:
            raise ValueError("idle_seconds must be from 1 to 86400")


@session.method("Ask", timeout="2m")  # it may have to wait for the previous answer
async def ask(ctx: Context[History], question: Question) -> Turn:
    """Commit the prompt together with the message that answers it."""
    ctx.state.append(Turn(ctx.call_id, question.prompt))
    ctx.send("session.Answer", ctx.key, question.idle_seconds)
    ctx.cancel_timer("idle")
    return ctx.state[-1]


@session.method("Answer", timeout="2m")
async def answer(ctx: Context[History], idle_seconds: int) -> None:
    """Answer the oldest open turn. After a crash, this runs again, and its tokens start over at offset 0."""
    await ctx.committed()  # a real model is an external system
    for index, turn in enumerate(ctx.state):
        if turn.answer is None:
            text = ""
            async for token in generate(ctx.state[: index + 1]):
                await ctx.emit({"turn": turn.id, "offset": len(text), "token": token})
                text += token
            turn.answer = text
            ctx.publish({"turn": turn.id, "answer": text})
            break
    if any(turn.answer is None for turn in ctx.state):  # also catches up after a dead letter
        ctx.send("session.Answer", ctx.key, idle_seconds)
    else:
        ctx.set_timer("idle", "Expire", after=idle_seconds)


@session.query("History")
async def history(ctx: Context[History]) -> History:
    return ctx.state


@session.method("Expire")
async def expire(ctx: Context[History]) -> None:
    ctx.delete()


if __name__ == "__main__":
    serve(session)
