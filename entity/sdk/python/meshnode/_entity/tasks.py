"""Finds a handler's tasks, including those that never use its context."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

Observer = Callable[["asyncio.Future[Any]"], None]


@dataclass
class _Factory:
    """Invariant: it creates the tasks that the loop would create without it."""

    previous: Any
    observer: Observer

    def __call__(self, loop: asyncio.AbstractEventLoop, coro: Any, **options: Any) -> Any:
        if self.previous:
            task = self.previous(loop, coro, **options)
        else:
            task = asyncio.Task(coro, loop=loop, **options)
        self.observer(task)
        return task


def observe_tasks(loop: asyncio.AbstractEventLoop, observer: Observer) -> None:
    """Pass each new task of a loop to the observer, unless the loop already has one."""
    previous = loop.get_task_factory()
    if not isinstance(previous, _Factory):
        loop.set_task_factory(_Factory(previous, observer))
