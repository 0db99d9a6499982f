"""The agent's loop: one run per turn."""

from meshnode import Attempt, Canceled, EntityError, Run, workflow
from model import NEEDS_APPROVAL, ToolCall, Turn, choose_tool, generate, use_tool


@workflow("turn", expire="1h")
async def agent(run: Run, turn: Turn) -> None:
    async def plan() -> ToolCall | None:
        return await choose_tool([*earlier, turn])

    async def tool(attempt: Attempt) -> str:
        return await use_tool(turn.tools[-1], idempotency_key=attempt.id)

    async def answer(attempt: Attempt) -> str:
        text = ""
        async for token in generate([*earlier, turn]):
            text += token
            await attempt.emit(text)  # all of it, so that a subscriber can miss events
        return text

    async def approved(number: int) -> bool:
        await run.call("ask", "session.Save", turn.session, turn, key=number)
        return await run.signal(f"approve-{number}", key=number, timeout="3d") is True

    try:
        history = await run.call("history", "session.History", turn.session, returns=list[Turn])
        earlier = [t for t in history if t.answer is not None]
        while call := await run.step("plan", plan, key=len(turn.tools) + 1):
            turn.tools.append(call)
            number = len(turn.tools)
            allowed = call.name not in NEEDS_APPROVAL or await approved(number)
            call.result = await run.step(call.name, tool, key=number) if allowed else "denied"
        turn.answer = await run.step("answer", answer)
    except Canceled:
        turn.answer = "[stopped]"
    except EntityError as error:
        turn.answer = f"[failed: {error}]"
    await run.call("save", "session.Save", turn.session, turn, shield=True)
