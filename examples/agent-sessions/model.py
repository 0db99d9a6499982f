"""A stand-in for a language model. It runs locally and only repeats your messages."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass


@dataclass
class Turn:
    id: str
    prompt: str
    answer: str | None = None


async def generate(turns: list[Turn]) -> AsyncIterator[str]:
    """Yield the answer to the last turn, token by token. Replace the body with a call to your model."""
    prompts = [turn.prompt for turn in turns]
    answer = f'Message {len(prompts)} is "{prompts[-1]}".'
    if len(prompts) > 1:
        answer += f' Before that, you said "{prompts[-2]}".'
    yield "(stand-in)"
    for word in answer.split(" "):
        await asyncio.sleep(0.05)
        yield " " + word
