"""Serves a test's kinds to its node."""

import asyncio
import copy
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .._app.connection import Connection
from .._common.errors import EntityError
from .._common.interceptors import Interceptor
from .._common.json import dumps
from .._entity.entity import Entity
from .._entity.method import Method
from .._workflow.workflow import Workflow
from . import endpoints
from .node import Node
from .stopwatch import monotonic

Kind = Entity[Any] | Workflow[Any]

RUN_METHOD = "HarnessRun"
"""The method of each kind that runs a test's function. The manifest does not list it."""


class App(Connection):
    """Starts a node, and is its app on the running event loop."""

    def __init__(
        self,
        kinds: Sequence[Kind],
        arguments: list[str],
        folder: Path | None,
        interceptors: tuple[Interceptor, ...],
    ) -> None:
        hello = {"protocol": 2, "secret": "harness", "kinds": [kind._manifest() for kind in kinds]}
        line = dumps({"hello": hello})
        super().__init__(
            {kind.kind: self._extend(kind) for kind in kinds if isinstance(kind, Entity)},
            {kind.kind: kind for kind in kinds if isinstance(kind, Workflow)},
            interceptors,
        )
        self.functions: dict[str, Callable[[Any], Any]] = {}  # by the request of RUN_METHOD
        self.node = Node(arguments, folder, self._deliver)
        self.connection_made(_Pipe(self.node))
        self.write(line)

    def close(self, reason: str, detail: str = "") -> None:
        # A node that rejects the hello exits by itself, and its log says why.
        if self.welcomed.done():
            self.node.stop(f"the node has disconnected the test's handlers: {detail or reason}")
        super().close(reason, detail)

    def stop(self) -> None:
        """Stop the node, and cancel the running handlers. Any thread may call it."""
        self.node.stop("the harness is closed")
        if not self.loop.is_closed():
            self.loop.call_soon_threadsafe(self.connection_lost, None)

    def data_received(self, data: bytes) -> None:
        # The node has no endpoint yet when it sends its first lines.
        self.context.run(endpoints.current.set, self.node.endpoint)
        super().data_received(data)

    def _deliver(self, line: bytes) -> None:
        self.loop.call_soon_threadsafe(self.data_received, line)

    def _extend(self, entity: Entity[Any]) -> Entity[Any]:
        """Return a copy with RUN_METHOD, because other tests share the original."""

        def run(ctx: Any, token: str) -> Any:
            if token not in self.functions:
                raise EntityError(501, f"this app has no method {entity.kind}.{RUN_METHOD}")
            return self.functions[token](ctx)

        extended = copy.copy(entity)
        vars(extended)["_methods"] = {**entity._methods, RUN_METHOD: Method(run, {})}
        return extended


class _Pipe(asyncio.Transport):
    def __init__(self, node: Node) -> None:
        super().__init__({"socket": node.stdin})  # a forked child closes its copy
        self._node = node
        self._aborted = False

    def write(self, data: Any) -> None:
        self._node.write(data)

    def is_closing(self) -> bool:
        return self._aborted

    def abort(self) -> None:
        self._aborted = True


def start_loop() -> asyncio.AbstractEventLoop:
    """Run a new event loop in a thread. Once it is stopped, it cancels its tasks and closes."""

    def run() -> None:
        loop.run_forever()
        if tasks := asyncio.all_tasks(loop):
            for task in tasks:
                task.cancel()
            loop.run_until_complete(asyncio.wait(tasks))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()

    loop = asyncio.new_event_loop()
    if isinstance(loop, asyncio.BaseEventLoop):
        vars(loop)["time"] = monotonic  # its timers fire although a test freezes the time
    threading.Thread(target=run, name="meshnode-handlers", daemon=True).start()
    return loop
