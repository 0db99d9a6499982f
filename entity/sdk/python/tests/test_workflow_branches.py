"""Branches, tasks and cancellation."""

import asyncio
import json
import sys
import threading
import unittest
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, cast

from meshnode import Attempt, Canceled, EntityError, Run, workflow
from meshnode._workflow.instance import Instance
from workflow_support import RunTest, decline, note


def charge_on_retry(attempt: Attempt) -> str:
    if attempt.attempt < 3:
        raise EntityError(503, "busy")
    return "charged"


async def book_slowly(run: Run) -> None:
    await run.sleep("book", "1h", shield=True)
    await note(run, "booked", shield=True)
    await note(run, "confirmed")


async def fail(run: Run) -> None:
    await run.step("pay", decline)


class BranchTest(RunTest):
    def test_no_payment_starts_after_a_cancellation_that_is_caught(self) -> None:
        async def worker(run: Run, name: str) -> None:
            for n in range(10):
                with suppress(Canceled):
                    await note(run, f"{name}{n}")
                    await run.sleep("pace", "1h")

        async def function(run: Run) -> None:
            await asyncio.gather(*(worker(run, name) for name in "abcd"))

        handle = self.begin(function)
        self.mesh.settle()
        handle.cancel()
        self.assertRaises(Canceled, handle.result)
        self.assertCountEqual(self.notes(), ["a0", "b0", "c0", "d0"])

    def test_a_task_stays_canceled_and_ends_after_what_it_has_left(self) -> None:
        async def stubborn(run: Run) -> None:
            run.branch(book_slowly)
            with suppress(asyncio.CancelledError):
                await run.signal("never")
            with suppress(Canceled):
                await note(run, "paid")
            await asyncio.Queue[None]().get()

        async def function(run: Run) -> bool:
            task = asyncio.create_task(stubborn(run))
            await run.sleep("first", 1)
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
            await note(run, "refunded")
            return task.cancelled()

        self.assertTrue(self.begin(function).result())
        self.assertEqual(self.notes(), ["booked", "refunded"])

    def test_a_cancellation_ends_stalled_waits_but_spares_a_compensation_lock(self) -> None:
        async def function(run: Run) -> None:
            async def listen() -> None:
                queue.put_nowait(await run.signal("m"))
                event.set()

            async def undo(name: str) -> None:
                async with lock:
                    await note(run, name, shield=True)

            queue = asyncio.Queue[Any]()
            event = asyncio.Event()
            lock = asyncio.Lock()
            run.branch(lambda _: listen())
            with suppress(Canceled):
                await event.wait()
            try:
                await asyncio.create_task(queue.get())
            except Canceled:
                await asyncio.gather(undo("a"), undo("b"))
                raise

        handle = self.begin(function)
        self.mesh.settle()
        handle.cancel()
        self.assertRaises(Canceled, handle.result)
        self.assertEqual(self.notes(), ["a", "b"])

    def check_refund_is_last(self, both: Callable[[Run], Awaitable[Any]]) -> None:
        async def function(run: Run) -> None:
            try:
                await both(run)
            except Exception:
                await note(run, "refunded")
                raise

        self.fails(402, "declined", self.begin(function).result)
        self.assertEqual(self.notes(), ["booked", "refunded"])

    def test_all_fails_after_its_other_branches_and_starts_no_more(self) -> None:
        self.check_refund_is_last(
            lambda run: run.all(
                [book_slowly, fail, lambda r: note(r, "third", True)], concurrency=2
            )
        )

    def test_a_nested_gather_fails_after_its_siblings(self) -> None:
        self.check_refund_is_last(
            lambda run: asyncio.gather(
                book_slowly(run), asyncio.gather(run.signal("s"), run.step("pay", decline))
            )
        )

    @unittest.skipIf(sys.version_info < (3, 11), "TaskGroup")
    def test_a_task_group_raises_the_real_failure_and_spares_its_parent(self) -> None:
        async def both(run: Run) -> None:
            try:
                async with cast(Any, asyncio).TaskGroup() as group:
                    group.create_task(book_slowly(run))
                    group.create_task(fail(run))
                    await run.signal("never")
            except Exception as errors:
                (error,) = cast(Any, errors).exceptions
                raise error from None

        self.check_refund_is_last(both)

    def test_a_step_that_loses_a_race_is_not_retried(self) -> None:
        async def function(run: Run) -> Any:
            first = await run.race(
                {
                    "charge": lambda r: r.step("charge", charge_on_retry, backoff="1m"),
                    "timeout": lambda r: r.sleep("timeout", 1),
                }
            )
            return [first.name, first.losers["charge"].status]

        self.assertEqual(self.begin(function).result(), ["timeout", "canceled"])

    def test_a_step_that_loses_a_wait_must_be_withdrawn(self) -> None:
        async def function(run: Run) -> None:
            charge = run.step("charge", charge_on_retry, backoff="1m")
            both: list[Any] = [charge, run.sleep("timeout", 1)]
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
            if withdraws:
                charge.cancel()
                with self.assertRaises(Canceled):
                    await charge
            await note(run, "voided")

        withdraws = False
        self.pauses(self.begin(function), "step:charge:1 goes on.*run.race or run.all")
        withdraws = True
        self.begin(function).result()
        self.assertEqual(self.notes(), ["voided"])

    def test_a_shielded_branch_obeys_only_its_own_cancellation(self) -> None:
        async def renew(run: Run) -> None:
            while True:
                await run.sleep("renew", "1h")
                await note(run, "renewed")

        async def function(run: Run) -> None:
            lease = run.branch(renew, shield=True)
            with suppress(Canceled):
                await run.signal("never")
            await run.sleep("clean", "150m", shield=True)
            await lease.cancel()

        handle = self.begin(function)
        self.mesh.settle()
        handle.cancel()
        self.assertRaises(Canceled, handle.result)
        self.assertEqual(self.notes(), ["renewed"] * 2)

    def test_a_failure_that_nobody_reads_fails_the_parent(self) -> None:
        async def function(run: Run) -> None:
            run.branch(fail)
            await run.sleep("later", "1h")

        self.fails(402, "declined", self.begin(function).result)

    def test_a_child_is_new_in_each_period_or_refused_or_joined(self) -> None:
        @workflow("invoice")
        async def invoice(run: Run, period: int) -> None:
            await note(run, str(period))

        async def function(run: Run, period: int = 1) -> Any:
            await run.call("bill", invoice, id, period, join=join)
            return run.continue_as_new(period + 1) if period < 3 else None

        id: str | None = None
        join = False
        self.begin(function, invoice).result()
        self.assertEqual(self.notes(), ["1", "2", "3"])
        id = "fixed"
        self.fails(409, "", self.begin(function, invoice).result)
        join = True
        self.begin(function, invoice).result()
        self.assertEqual(self.notes(), ["1"])


class BranchWithFaultsTest(BranchTest):
    faults = True


class StepTest(RunTest):
    def test_long_steps_delay_no_branch_and_are_told_and_awaited(self) -> None:
        def threaded(attempt: Attempt) -> Any:
            running.release()
            attempt.stopping.wait()
            return attempt.reason

        async def asynchronous(attempt: Attempt) -> Any:
            running.release()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            return attempt.reason

        async def renew(run: Run) -> None:
            for _ in range(2):
                await run.step("renew", lambda: running.acquire())

        async def function(run: Run) -> Any:
            first = await run.race(
                {
                    "a": lambda r: r.step("a", threaded),
                    "b": lambda r: r.step("b", asynchronous),
                    "renew": renew,
                }
            )
            return [[loser.status, loser.value] for loser in first.losers.values()]

        running = threading.Semaphore(0)
        self.assertEqual(self.begin(function).result(), [["completed", "canceled"]] * 2)

    def test_a_timed_out_step_has_an_id_and_an_unknown_outcome(self) -> None:
        async def function(run: Run) -> Any:
            try:
                await run.step("hang", asyncio.Event().wait, attempts=1, timeout=0.01)
            except EntityError as error:
                return [bool(error.step_id), error.outcome]

        self.assertEqual(self.begin(function).result(), [True, "unknown"])

    def test_results_may_be_bytes(self) -> None:
        def render() -> bytes:
            return b"\xff"

        @workflow("child")
        async def child(run: Run) -> bytes:
            return await run.step("render", render) + await run.step("empty", lambda: b"")

        async def function(run: Run) -> bytes:
            return await run.call("child", child) + b"\0"

        self.faults = True
        self.assertEqual(self.begin(function, child).result(), b"\xff\0")


class AttemptTest(unittest.IsolatedAsyncioTestCase):
    async def attempt(self, step: Callable[..., Any]) -> Any:
        async def function(run: Run) -> None:
            await run.step("s", step)

        self.instance = Instance(workflow("w")(function), "id", "seed", {})
        self.addCleanup(self.instance.close)
        await self.instance.advance([{"time": 0}])
        attempt = Attempt("id", 1, lambda _: asyncio.sleep(0))
        reply = await asyncio.create_task(self.instance.attempt("step:s:1", attempt, ()))
        return json.loads(reply or "")

    async def test_a_shutdown_fails_an_attempt_without_canceling_the_step(self) -> None:
        async def step() -> None:
            self.instance.interrupt("step:s:1", "shutdown")
            await asyncio.Event().wait()

        error = (await self.attempt(step))["error"]
        self.assertEqual(error["status"], 500)
        self.assertIn("shutting down", error["detail"])

    async def test_a_long_traceback_keeps_its_end(self) -> None:
        def descend(depth: int = 100) -> Any:
            return (lambda: descend(depth - 1))() if depth else decline()

        stack = (await self.attempt(descend))["error"]["stack"]
        self.assertIn("in decline", stack)
        self.assertLessEqual(len(stack), 4096)
