"""Makes a client's request a part of the work of the handler that makes it."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from .._common.errors import CallError
from .._common.json import dumps
from .._entity.context import authority
from .._entity.run import Run, current_run, scope

Messages = AsyncGenerator[dict[str, Any], None]  # any number of {"chunk": …}, then one {"reply": …}

FROM_HANDLER = "mesh-from-handler"
_NAME = "a client's request"


def call_headers(accept: str, independent: bool) -> dict[str, str]:
    headers = {"accept": accept}
    if independent:
        return headers
    if current_run():
        headers[FROM_HANDLER] = "true"
    elif current := scope.get():
        current.run.abandoned = _NAME  # this matters only if the run has no result yet
    return headers


async def find_as_caller(kind: str, request: dict[str, Any]) -> Any:
    """Search with the permissions of the running handler's caller."""
    run = current_run()
    if not run:
        raise RuntimeError("find: as_caller works only in a handler")
    key = request.get("key_prefix", "")
    query = {"method": f"{kind}.FindStates", "key": key, "request": request, **authority(run, True)}
    return await run.request("query", dumps(query, "find"), "reply")


def tracked(messages: Messages, headers: dict[str, str]) -> Messages:
    """Return the messages of a request, which its handler must wait for if the headers say so."""
    run = current_run() if FROM_HANDLER in headers else None
    return _as_operations(run, messages) if run else messages


async def _as_operations(run: Run, messages: Messages) -> Messages:
    if asyncio.get_running_loop() is run.loop:
        run.operations.add_task("a client")
    async with aclosing(messages):
        while message := await _next(run, messages):
            yield message


async def _next(run: Run, messages: Messages) -> dict[str, Any] | None:
    with run.operations.waiting(_NAME):
        try:
            with run.operations.external():
                return await anext(messages, None)
        except CallError as error:
            if not run.returned:
                await asyncio.wrap_future(run.submit(run.operations.raise_in_turn(error)))
            raise
