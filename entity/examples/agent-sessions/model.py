"""A stand-in for a language model and its tools.

It runs locally, and mostly repeats your messages.
"""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

NEEDS_APPROVAL = {"email"}


@dataclass
class ToolCall:
    name: str
    argument: str
    result: str | None = None


@dataclass
class Turn:
    id: str
    session: str
    prompt: str
    tools: list[ToolCall] = field(default_factory=list)
    answer: str | None = None


async def choose_tool(turns: list[Turn]) -> ToolCall | None:
    """Return the last turn's next tool call, if it needs one.

    Replace the body with a call to your model.
    """
    wanted = re.findall(r"\b(search|email) (\w+)", turns[-1].prompt)[len(turns[-1].tools) :]
    return ToolCall(*wanted[0]) if wanted else None


async def use_tool(call: ToolCall, idempotency_key: str) -> str:
    """A crash can repeat this, so pass the key to a real service."""
    print(f"tool {call.name} {call.argument}, key {idempotency_key}", flush=True)
    return {"search": "3 results", "email": "sent"}[call.name]


async def generate(turns: list[Turn]) -> AsyncIterator[str]:
    """Yield the answer to the last turn, token by token.

    Replace the body with a call to your model.
    """
    prompts = [turn.prompt for turn in turns]
    answer = f'Message {len(prompts)} is "{prompts[-1]}".'
    if len(prompts) > 1:
        answer += f' Before that, you said "{prompts[-2]}".'
    answer += "".join(f" {call.name} {call.argument}: {call.result}." for call in turns[-1].tools)
    yield "(stand-in)"
    for word in answer.split(" "):
        await asyncio.sleep(0.05)
        yield " " + word
