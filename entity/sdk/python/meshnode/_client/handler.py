"""Makes a client's request a part of the work of the handler that makes it."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from .._common.errors import CallError
from .._common.json import dumps
from .._entity.context import authority
from .._entity.handling import scope
from .._entity.run import Run, current_run

Messages = AsyncGenerator[dict[str, Any], None]  # any number of {"chunk": …}, then one {"reply": …}

FROM_HANDLER = "from-handler"
_NAME = "a client's request"


def call_params(independent: bool) -> dict[str, str]:
    if independent:
        return {}
    if current_run():
        return {FROM_HANDLER: "true"}
    if current := scope.get():
        current.run.abandoned = _NAME  # this matters only if the run has no result yet
    return {}


async def find_as_caller(kind: str, request: dict[str, Any]) -> Any:
    """Search with the permissions of the running handler's caller."""
    run = current_run()
    if not run:
        raise RuntimeError("find: as_caller works only in a handler")
    key = request.get("key_prefix", "")
    query = {"method": f"{kind}.FindStates", "key": key, "request": request, **authority(run, True)}
    return await run.request("query", dumps(query, "find"), "reply")


def tracked(request: Callable[[], Awaitable[Any]], params: dict[str, str]) -> Awaitable[Any]:
    """Make a request, which its handler must wait for if the parameters say so."""
    run = current_run() if FROM_HANDLER in params else None
    if not run:
        return request()
    _add_task(run)
    return _as_operation(run, request)


def tracked_stream(messages: Messages, params: dict[str, str]) -> Messages:
    run = current_run() if FROM_HANDLER in params else None
    return _as_operations(run, messages) if run else messages


def _add_task(run: Run) -> None:
    if asyncio.get_running_loop() is run.loop:
        run.operations.add_task("a client")


async def _as_operations(run: Run, messages: Messages) -> Messages:
    _add_task(run)
    async with aclosing(messages):
        while message := await _as_operation(run, lambda: anext(messages, None)):
            yield message


async def _as_operation(run: Run, request: Callable[[], Awaitable[Any]]) -> Any:
    with run.operations.waiting(_NAME):
        try:
            with run.operations.external():
                return await request()
        except CallError as error:
            if not run.returned:
                await asyncio.wrap_future(run.submit(run.operations.raise_in_turn(error)))
            raise
