"""Serves the calls of workflows."""

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Any

from .._common.interceptors import Interceptor
from .._common.json import dumps
from .._entity.entity import Entity
from .attempt import Attempt
from .instance import Instance
from .outcome import Json
from .workflow import Workflow

_MAX_IDLE = 60.0  # seconds


class Instances:
    """The instances of one connection, by call id.

    Invariant: each has a running call, a timer that drops it, or a step that the node will run or
    close it for.
    """

    def __init__(
        self,
        workflows: Mapping[str, Workflow[Any]],
        entities: Mapping[str, Entity[Any]],
        interceptors: tuple[Interceptor, ...] = (),
    ) -> None:
        self.workflows = workflows
        self._entities = entities
        self._interceptors = interceptors
        self._open: dict[str, Instance] = {}
        self._calls: Counter[str] = Counter()
        self._timers: dict[str, asyncio.TimerHandle] = {}

    async def serve(self, call: Json, attempt: Attempt | None) -> bytes:
        """Return the JSON of the result of Advance, Interrupt, Close or, with an attempt, Step."""
        kind, _, method = call["method"].rpartition(".")
        id = call["call_id"]
        request = call.get("request") or {}
        if method == "LimitKey":
            return dumps({"reply": self.workflows[kind]._limit_key(request.get("value"))})
        if method == "Close" or "seed" in request:
            self._drop(id)
        if "seed" in request:
            self._open[id] = Instance(
                self.workflows[kind], call["key"], request["seed"], self._entities
            )
        if (instance := self._open.get(id)) is None:
            return b"{}"
        if timer := self._timers.pop(id, None):
            timer.cancel()
        self._calls[id] += 1
        try:
            if attempt:
                reply = await instance.attempt(request["op"], attempt, self._interceptors)
            elif method == "Interrupt":
                instance.interrupt(request["op"], request["reason"])
                reply = b"true"
            else:
                reply = await instance.advance(request["events"])
                if instance.loop.end is not None and "invalid" not in instance.loop.end:
                    self._drop(id)
            return b'{"reply":%b}' % reply if reply else b"{}"
        finally:
            self._calls[id] -= 1
            if not self._calls[id]:
                del self._calls[id]
                if id in self._open:
                    self._timers[id] = asyncio.get_running_loop().call_later(
                        _MAX_IDLE, self._drop_idle, id
                    )

    def _drop_idle(self, id: str) -> None:
        if not self._open[id].has_pending_step():
            self._drop(id)

    def _drop(self, id: str) -> None:
        if timer := self._timers.pop(id, None):
            timer.cancel()
        if instance := self._open.pop(id, None):
            instance.close()

    def close(self) -> None:
        for id in list(self._open):
            self._drop(id)
