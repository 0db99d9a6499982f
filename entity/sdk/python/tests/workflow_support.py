"""Shorthands for the tests of workflows."""

from collections.abc import Awaitable, Callable
from typing import Any

from meshnode import CallError, Context, Entity, EntityError, Run, WorkflowHandle, workflow
from support import NodeTest

ledger = Entity("ledger", state=list[str]())


@ledger.method("Add")
def add(ctx: Context[list[str]], text: str) -> None:
    ctx.state.append(text)


def note(run: Run, text: str, shield: bool = False) -> Awaitable[Any]:
    """Have an effect that happens exactly once, even with faults."""
    return run.call("note", "ledger.Add", "all", text, key=text, shield=shield)


def decline() -> None:
    raise EntityError(402, "declined")


class RunTest(NodeTest):
    faults = False

    def begin(self, function: Callable[..., Awaitable[Any]], *kinds: Any) -> WorkflowHandle[Any]:
        kind = workflow("w")(function)
        self.mesh = self.start(kind, ledger, *kinds, faults=self.faults)
        handle = self.mesh.workflow(kind, "test")
        handle.start()
        return handle

    def notes(self) -> list[str]:
        return self.mesh.entity(ledger, "all").state()

    def pauses(self, handle: WorkflowHandle[Any], detail: str) -> None:
        self.assertRaisesRegex(CallError, f"paused: .*{detail}", handle.result)
