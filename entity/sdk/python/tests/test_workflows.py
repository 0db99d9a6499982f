"""Workflows on the harness, and the lifetime of their instances."""

import asyncio
import gc
import itertools
import json
import sys
import unittest
import weakref
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast
from unittest import mock

from meshnode import (
    AsyncClient,
    Attempt,
    CallError,
    Canceled,
    Client,
    Context,
    Entity,
    EntityError,
    Run,
    WorkflowHandle,
    workflow,
)
from meshnode._workflow.instances import Instances
from support import NodeTest


@dataclass
class Order:
    count: int


stock = Entity("stock", state=5)
stock.method("Buy")(lambda ctx: ctx.send("checkout.Start", "sent", Order(1)))


@stock.method("Take")
def take(ctx: Context[int], count: int) -> None:
    if count > ctx.state:
        raise EntityError(409, "sold out", ctx.state)
    ctx.state -= count


@workflow("checkout")
async def checkout(run: Run, order: Order) -> Order | None:
    await run.call("reserve", "stock.Take", "tea", order.count)
    try:
        approved: Order | None = await run.signal("approved", timeout="3d", returns=Order)
        return approved
    except Canceled:
        await run.call("release", "stock.Take", "tea", -order.count, shield=True)
        raise


class WorkflowTest(NodeTest):
    def begin(self, function: Callable[..., Awaitable[Any]]) -> WorkflowHandle[Any]:
        kind = workflow("w")(function)
        handle = self.start(kind, faults=True).workflow(kind, "test")
        handle.start()
        return handle

    def test_a_signal_is_typed_and_times_out(self) -> None:
        harness = self.start(checkout, stock, faults=True)
        early, late, wrong = runs = [harness.workflow(checkout, id) for id in "abc"]
        for run in runs * 2:
            run.start(Order(1))
        harness.advance("2d23h")
        early.signal("approved", Order(7))
        wrong.signal("approved")
        harness.settle()
        self.assertEqual((wrong.status()["status"], late.status()["status"]), ("failed", "waiting"))
        harness.advance(3600)
        self.assertEqual(
            (
                late.status()["status"],
                late.result(),
                early.result(),
                harness.entity(stock, "tea").state(),
            ),
            ("completed", None, Order(7), 2),
        )

    def test_a_handler_starts_a_run_whose_call_fails(self) -> None:
        harness = self.start(stock, checkout, faults=True)
        harness.entity(stock, "tea").set_state(0)
        harness.call("stock.Buy", "tea")
        harness.settle()
        with self.assertRaisesRegex(CallError, "sold out") as caught:
            harness.workflow(checkout, "sent").result()
        self.assertEqual((caught.exception.status, caught.exception.data), (409, 0))

    def test_canceling_a_parent_lets_its_child_compensate(self) -> None:
        @workflow("parent")
        async def parent(run: Run) -> None:
            await run.sleep("first", "1h", shield=True)
            await run.call("child", checkout, run.id, Order(2))

        harness = self.start(stock, parent, checkout, faults=True)
        tea = harness.entity(stock, "tea")
        early, late = harness.workflow(parent, "a"), harness.workflow(parent, "b")
        early.start(), late.start()
        harness.settle()
        early.cancel()
        harness.settle()
        self.assertEqual(early.status()["status"], "waiting")
        harness.advance("1h")
        self.assertEqual(tea.state(), 3)
        late.cancel()
        harness.settle()
        self.assertEqual((late.status()["status"], tea.state()), ("canceled", 5))
        self.assertRaises(Canceled, early.result)

    def test_a_step_is_retried_with_one_id(self) -> None:
        def pay(attempt: Attempt) -> Order:
            attempt.emit(attempt.id)
            return Order(6 // (attempt.attempt // 3))

        @workflow("w")
        async def paying(run: Run) -> Any:
            began = run.now()
            with self.assertRaisesRegex(EntityError, "ZeroDivisionError"):
                await run.step("pay", pay, attempts=1)
            with self.assertRaisesRegex(EntityError, "not returned"):
                await run.step("hang", asyncio.Event().wait, attempts=1, timeout=0.001)
            return [(await run.step("pay", pay, backoff="1m")).count, (run.now() - began).seconds]

        harness = self.start(paying)
        harness.workflow(paying, "k").start()
        count, seconds = harness.workflow(paying, "k").result()
        self.assertEqual(count, 6)
        self.assertGreaterEqual(seconds, 90)  # jitter may halve the waits of 1 and 2 minutes
        ids = [event.data for event in harness.entity(paying, "k").events() if event.transient]
        self.assertEqual([ids.count(id) for id in ids], [1, 3, 3, 3])

    def test_deep_nesting_and_sets_replay(self) -> None:
        async def function(run: Run) -> Any:
            async def nest(depth: int) -> int:
                return (
                    (await asyncio.gather(nest(depth - 1)))[0] + 1
                    if depth
                    else await run.step("leaf", lambda: 0)
                )

            async def delayed(n: int) -> int:
                await run.sleep("delay", n)
                return n

            done, _ = await asyncio.wait([asyncio.create_task(delayed(n)) for n in range(10)])
            await run.sleep(
                f"{[task.result() for task in done]} {run.uuid()} {run.random()} "
                f"{run.patched('p')}",
                0,
            )
            return [
                await nest(100),
                [
                    await next
                    for next in asyncio.as_completed(
                        [asyncio.create_task(delayed(n)) for n in (3, 1, 2)]
                    )
                ],
            ]

        self.assertEqual(self.begin(function).result(), [100, [1, 2, 3]])

    def test_a_cancelled_loser_is_withdrawn(self) -> None:
        async def function(run: Run, left: int = 2) -> Any:
            _, (loser,) = await asyncio.wait(
                [run.sleep("a", 1), asyncio.create_task(run.sleep("b", 2))],
                return_when=asyncio.FIRST_COMPLETED,
            )
            loser.cancel()
            await run.sleep("c", 5)
            return run.continue_as_new(left - 1) if left else loser.cancelled()

        self.assertIs(self.begin(function).result(), True)

    @unittest.skipIf(sys.version_info < (3, 11), "TaskGroup")
    def test_a_task_group_is_canceled(self) -> None:
        async def function(run: Run) -> None:
            async with cast(Any, asyncio).TaskGroup() as group:
                for name in "ab":
                    group.create_task(run.signal(name))

        handle = self.begin(function)
        handle.cancel()
        self.assertRaises(Canceled, handle.result)

    def test_mistakes_pause_a_run_that_catches_everything(self) -> None:
        mistakes: list[tuple[str, Callable[[Run], Any]]] = [
            ("a timer", lambda run: asyncio.sleep(1)),
            ("a timer", lambda run: asyncio.wait_for(run.signal("s"), 1)),
            ("a thread", lambda run: asyncio.to_thread(int)),
            ("I/O", lambda run: asyncio.open_connection("127.0.0.1", 1)),
            ("a client", lambda run: AsyncClient().call("a.B", "k")),
            ("a client", lambda run: Client().call("a.B", "k")),
            ("random order", lambda run: next(iter(asyncio.as_completed([asyncio.sleep(0)])))),
            ("not a step", lambda run: asyncio.Event().wait()),
            ("inside a step", lambda run: run.step("s", lambda: run.sleep("s", 1))),
            ("never awaited", lambda run: [run.step("s", int)]),
            ("declare its type", lambda run: run.step("s", lambda: Order(1))),
            ("cannot be encoded", lambda run: run.call("c", "a.B", "k", b"")),
            ("shield=True", lambda run: asyncio.shield(run.signal("s"))),
            ("run.race", lambda run: next(iter(asyncio.as_completed([run.sleep("s", 1)])))),
            ("create_future", lambda run: asyncio.Future()),
            ("want functions", lambda run: run.all([cast(Any, run.signal("s"))])),
            ("key: want", lambda run: run.sleep("s", 1, key=cast(Any, object()))),
        ]
        for text, mistake in mistakes:

            async def function(run: Run) -> None:
                with suppress(BaseException):
                    await mistake(run)

            with self.subTest(text):
                self.assertRaisesRegex(CallError, f"paused: .*{text}", self.begin(function).result)

    def test_the_replay_exposes_a_changing_name(self) -> None:
        async def function(run: Run) -> None:
            await run.sleep(str(next(names)), 1)

        names = itertools.count()
        self.assertRaisesRegex(CallError, "paused: .*sleep:0:1", self.begin(function).result)


class InstanceTest(unittest.IsolatedAsyncioTestCase):
    @mock.patch("meshnode._workflow.instances._MAX_IDLE", 0)
    async def test_an_idle_instance_is_freed_without_running_its_handlers(self) -> None:
        async def inner(run: Run) -> None:
            try:
                await run.signal("s")
            finally:
                dropped.set()
                await run.step("cleanup", int)
                reached.append("after the cleanup")

        async def function(run: Run) -> None:
            runs.add(run)
            try:
                await inner(run)
            except (Exception, asyncio.CancelledError):
                reached.append("except")

        reached, runs, dropped = list[str](), weakref.WeakSet[Run](), asyncio.Event()
        instances, call = (
            Instances({"w": workflow("w")(function)}, {}),
            {"method": "w.Advance", "key": "k", "call_id": "i"},
        )
        reply = await instances.serve(
            {**call, "request": {"seed": "s", "events": [{"time": 0}]}}, None
        )
        self.assertEqual(
            (json.loads(reply)["reply"]["reactions"][0]["commands"], len(runs)),
            ([{"type": "begin", "op": "signal:s:1"}], 1),
        )
        await asyncio.wait_for(dropped.wait(), 20)
        gc.collect()
        self.assertEqual((reached, len(runs)), ([], 0))
        self.assertEqual(
            await instances.serve(
                {**call, "request": {"events": [{"op": "signal:s:1", "time": 0}]}}, None
            ),
            b"{}",
        )
