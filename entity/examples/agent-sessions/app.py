"""One durable entity per conversation.

It keeps the history, and starts the agent for each prompt.
"""

from dataclasses import dataclass, field

from agent import agent
from meshnode import Context, Entity, serve
from model import Turn

RECENT_TURNS = 100  # that the model and a new client see


@dataclass
class Session:
    # The answered turns are in the list "history".
    open: dict[str, Turn] = field(default_factory=dict)
    idle_seconds: int = 0


session = Entity("session", state=Session())


@dataclass
class Question:
    prompt: str
    idle_seconds: int = 30 * 60

    def __post_init__(self) -> None:
        if not 1 <= self.idle_seconds <= 86400:
            raise ValueError("idle_seconds must be from 1 to 86400")


@session.method("Ask")
async def ask(ctx: Context[Session], question: Question) -> Turn:
    turn = ctx.state.open[ctx.call_id] = Turn(ctx.call_id, ctx.key, question.prompt)
    ctx.state.idle_seconds = question.idle_seconds
    ctx.send("turn.Start", turn.id, turn)
    ctx.cancel_timer("idle")
    return turn


@session.method("Stop")
async def stop(ctx: Context[Session]) -> None:
    for turn_id in ctx.state.open:
        ctx.send("turn.Cancel", turn_id, {})


@session.method("Save")
async def save(ctx: Context[Session], turn: Turn) -> None:
    """Store a turn that has its answer, or waits for the approval of its last tool."""
    ctx.state.open[turn.id] = turn
    ctx.publish(turn.id)
    if turn.answer is not None:
        await ctx.list("history", Turn).push(ctx.state.open.pop(turn.id))
    if not ctx.state.open:
        ctx.set_timer("idle", "Expire", after=ctx.state.idle_seconds)


@session.query("History")
async def history(ctx: Context[Session]) -> list[Turn]:
    return [*await ctx.list("history", Turn).last(RECENT_TURNS), *ctx.state.open.values()]


@session.method("Expire")
async def expire(ctx: Context[Session]) -> None:
    ctx.delete()


if __name__ == "__main__":
    serve(session, agent)
