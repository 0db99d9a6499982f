"""One durable entity per conversation. It answers each stored prompt, whether or not a client is connected."""

from dataclasses import dataclass

from meshnode import Context, Entity, serve

from model import Turn, generate

RECENT_TURNS = 100  # that the model and a new client see

OpenTurns = list[Turn]  # the answered ones are in the list "history"
session = Entity[OpenTurns]("session", state=[])


@dataclass
class Question:
    prompt: str
    idle_seconds: int = 30 * 60

    def __post_init__(self) -> None:
        if not 1 <= self.idle_seconds <= 86400:
            raise ValueError("idle_seconds must be from 1 to 86400")


@session.method("Ask", timeout="2m")  # it may have to wait for the previous answer
async def ask(ctx: Context[OpenTurns], question: Question) -> Turn:
    """Commit the prompt together with the message that answers it."""
    ctx.state.append(Turn(ctx.call_id, question.prompt))
    ctx.send("session.Answer", ctx.key, question.idle_seconds)
    ctx.cancel_timer("idle")
    return ctx.state[-1]


@session.method("Answer", timeout="2m")
async def answer(ctx: Context[OpenTurns], idle_seconds: int) -> None:
    """Answer the oldest open turn. After a crash, this runs again, and its tokens start over at offset 0."""
    await ctx.committed()  # a real model is an external system
    if ctx.state:
        turn, answered = ctx.state.pop(0), ctx.list("history", Turn)
        text = ""
        async for token in generate([*await answered.last(RECENT_TURNS), turn]):
            await ctx.emit({"turn": turn.id, "offset": len(text), "token": token})
            text += token
        turn.answer = text
        await answered.push(turn)
        ctx.publish({"turn": turn.id, "answer": text})
    if ctx.state:  # also catches up after a dead letter
        ctx.send("session.Answer", ctx.key, idle_seconds)
    else:
        ctx.set_timer("idle", "Expire", after=idle_seconds)


@session.query("History")
async def history(ctx: Context[OpenTurns]) -> list[Turn]:
    return [*await ctx.list("history", Turn).last(RECENT_TURNS), *ctx.state]


@session.method("Expire")
async def expire(ctx: Context[OpenTurns]) -> None:
    ctx.delete()


if __name__ == "__main__":
    serve(session)
