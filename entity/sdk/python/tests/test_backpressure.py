"""Slow handlers are no overload, and a declared concurrency holds."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from meshnode import Entity, Run, workflow
from support import NodeTest


class Barrier:
    """Opens once that many names have arrived. A retry on a stalled machine repeats a name."""

    def __init__(self, parties: int) -> None:
        self.parties = parties
        self.arrived: set[str] = set()
        self.complete = threading.Event()

    def wait(self, name: str) -> None:
        self.arrived.add(name)
        if len(self.arrived) >= self.parties:
            self.complete.set()
        if not self.complete.wait(100):
            raise TimeoutError(f"only {len(self.arrived)} have arrived")


class BackpressureTest(NodeTest):
    def test_slow_handlers_hold_up_no_call(self) -> None:
        model: Entity[Any] = Entity("model", state={})
        all_slow = Barrier(50)
        mixed_slow: set[str] = set()

        @model.method("Slower", timeout="2m")
        def slower(ctx: Any, is_slow: bool) -> None:
            if is_slow:
                all_slow.wait(ctx.key)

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
        everyone = Barrier(100)

        @workflow("job")
        async def job(run: Run) -> None:
            await run.step("meet", lambda: everyone.wait(run.id))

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
