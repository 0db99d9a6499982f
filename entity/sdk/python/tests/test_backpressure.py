"""Slow handlers are no overload, and a declared concurrency holds."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from meshnode import Entity, Run, workflow
from support import NodeTest


class BackpressureTest(NodeTest):
    def test_slow_handlers_hold_up_no_call(self) -> None:
        model: Entity[Any] = Entity("model", state={})
        all_slow = threading.Barrier(50, timeout=100)
        mixed_slow: set[str] = set()

        @model.method("Slower", timeout="2m")
        def slower(_: Any, is_slow: bool) -> None:
            if is_slow:
                all_slow.wait()

        @model.method("Mixed", timeout="2m")
        async def mixed(ctx: Any, is_slow: bool) -> None:
            if is_slow:
                mixed_slow.add(ctx.key)
            while is_slow and len(mixed_slow) < 72:
                await asyncio.sleep(0.2)

        mesh = self.start(model, faults=False)
        calls = []
        with ThreadPoolExecutor(200) as pool:
            for i in range(240):
                calls.append(pool.submit(mesh.call, "model.Mixed", f"m{i}", i % 10 >= 7))
                if i % 3 == 0:
                    calls.append(pool.submit(mesh.call, "model.Slower", f"s{i}", i >= 90))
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
