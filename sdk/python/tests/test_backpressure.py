"""Slow handlers are no overload, and a declared concurrency holds."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from meshnode import Entity, Run, workflow
from support import NodeTest


class BackpressureTest(NodeTest):
    def test_slow_handlers_fail_no_call(self) -> None:
        model: Entity[Any] = Entity("model", state={})

        @model.method("Slower")
        def slower(_: Any, seconds: float) -> None:
            time.sleep(seconds)

        @model.method("Mixed")
        async def mixed(_: Any, seconds: float) -> None:
            await asyncio.sleep(seconds)

        mesh = self.start(model, faults=False)
        calls = []
        with ThreadPoolExecutor(200) as pool:
            for i in range(240):
                calls.append(
                    pool.submit(mesh.call, "model.Mixed", f"m{i}", 0.005 if i % 10 < 7 else 3)
                )
                if i % 3 == 0:
                    calls.append(
                        pool.submit(mesh.call, "model.Slower", f"s{i}", 0.3 if i < 90 else 3)
                    )
                time.sleep(1 / 30)
        for call in calls:
            call.result()

    def test_100_slow_steps_run_at_once(self) -> None:
        everyone = threading.Barrier(100, timeout=60)

        @workflow("job")
        async def job(run: Run) -> None:
            await run.step("meet", everyone.wait)

        mesh = self.start(job, faults=False)
        runs = [mesh.workflow(job, f"r{i}") for i in range(100)]
        for handle in runs:
            handle.start()
        for handle in runs:
            handle.result()

    def test_concurrency_caps_handlers(self) -> None:
        mail: Entity[Any] = Entity("mail", state={})
        running: set[str] = set()

        @mail.method("Send", concurrency=3)
        async def send(ctx: Any) -> int:
            running.add(ctx.key)
            await asyncio.sleep(0.05)
            count = len(running)
            running.remove(ctx.key)
            return count

        mesh = self.start(mail)
        with ThreadPoolExecutor(30) as pool:
            self.assertEqual(
                max(pool.map(lambda i: int(mesh.call("mail.Send", f"k{i}")), range(30))), 3
            )
