import asyncio
import unittest
from typing import Any
from unittest import mock

from meshnode import Run, workflow
from meshnode._workflow.instances import Instances


@workflow("w")
async def waiter(run: Run, waits_for: str) -> None:
    await (run.step("s", list) if waits_for == "step" else run.signal("s"))


class InstancesTest(unittest.IsolatedAsyncioTestCase):
    async def test_an_idle_instance_stays_only_while_its_step_is_queued(self) -> None:
        async def advance(id: str, event: dict[str, Any], **members: Any) -> bytes:
            request = {"events": [{"time": 1000, **event}], **members}
            call = {"method": "w.Advance", "key": id, "call_id": id, "request": request}
            return await instances.serve(call, None)

        instances = Instances({"w": waiter}, {})
        self.addCleanup(instances.close)
        for id in ("step", "signal"):
            with mock.patch("meshnode._workflow.instances._MAX_IDLE", 0):
                await advance(id, {"value": id}, seed="s")
        await asyncio.sleep(0.001)  # timers fire in order
        self.assertIn(b'"end"', await advance("step", {"op": "step:s:1", "value": []}))
        self.assertEqual(await advance("signal", {"op": "signal:s:1"}), b"{}")
