"""Limits per key, and steps that are asked to wait."""

from dataclasses import dataclass
from typing import Any

from meshnode import CallError, EntityError, Limit, Run, workflow
from workflow_support import RunTest


@dataclass
class Job:
    tenant: str


class LimitTest(RunTest):
    def test_limit_queues_the_runs_of_each_key(self) -> None:
        @workflow("job", limit=Limit(key=lambda job: job.tenant, concurrency=1, rate="10/s"))
        async def job(run: Run, _: Job) -> Any:
            return await run.signal("go")

        mesh = self.start(job)
        runs = {id: mesh.workflow(job, id) for id in ("a1", "a2", "b1")}
        for id, handle in runs.items():
            handle.start(Job(id[0]))
        runs["a2"].signal("go", 2)
        runs["b1"].signal("go")
        runs["b1"].result()
        self.assertEqual(runs["a2"].status()["status"], "queued")
        runs["a1"].signal("go")
        self.assertEqual(runs["a2"].result(), 2)
        self.assertRaisesRegex(CallError, "tenant: required", mesh.workflow("job", "bad").start, {})

    def test_retry_after_uses_no_attempt_unless_its_call_may_have_run(self) -> None:
        errors = [
            EntityError(429, "slow down", retry_after="30s"),
            CallError("paused", "not-executed", 503, retry_after=1),
            CallError("perhaps", "unknown", 503, retry_after=1),
        ]

        def ask() -> None:
            raise errors.pop(0)

        async def job(run: Run) -> None:
            await run.step("ask", ask, attempts=1)

        with self.assertLogs("meshnode"), self.assertRaisesRegex(CallError, "perhaps"):
            self.begin(job).result()
