"""No acknowledged signal is lost."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from meshnode import Attempt, Context, Entity, Run, workflow
from workflow_support import RunTest


async def first_of(*futures: Any) -> None:
    await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)


class SignalTest(RunTest):
    def check_returns_to_inbox(self, lose: Callable[[Run], Awaitable[Any]]) -> None:
        async def function(run: Run, continued: bool = False) -> Any:
            if continued:
                return await run.signal("m", timeout="1d")
            await lose(run)
            await run.sleep("flush", "1d")
            return run.continue_as_new(True)

        handle = self.begin(function)
        self.mesh.advance("1h")
        handle.signal("m", "kept")
        self.assertEqual(handle.result(), "kept")

    def test_a_kept_future_returns_its_unread_signal(self) -> None:
        wrappers: list[Any] = [asyncio.ensure_future, asyncio.create_task, asyncio.gather]
        for wrap in wrappers:
            with self.subTest(wrap.__name__):
                self.check_returns_to_inbox(
                    lambda run: first_of(wrap(run.signal("m")), run.sleep("idle", 1))
                )

    def test_a_kept_branch_returns_its_unread_signal(self) -> None:
        async def lose(run: Run) -> None:
            kept = run.branch(lambda r: r.signal("m"))
            await run.race({"m": lambda _: kept.result(), "idle": lambda r: r.sleep("idle", 1)})

        self.check_returns_to_inbox(lose)

    def test_a_loser_reports_the_signals_that_it_has_taken(self) -> None:
        async def function(run: Run) -> Any:
            first = await run.race(
                {
                    "pair": lambda r: asyncio.gather(r.signal("m"), r.signal("m")),
                    "idle": lambda r: r.sleep("idle", "1d"),
                }
            )
            return [[signal.name, signal.value] for signal in first.losers["pair"].signals]

        handle = self.begin(function)
        handle.signal("m", 1)
        self.assertEqual(handle.result(), [["m", 1]])
        self.assertFalse(handle.status().get("unread"))

    def test_a_loop_that_abandons_its_sleeps_is_refused_at_once(self) -> None:
        async def function(run: Run) -> None:
            while True:
                await first_of(run.signal("m"), run.sleep("idle", "24h"))

        handle = self.begin(function)
        handle.signal("m")
        self.pauses(handle, "sleep:idle:1 .* abandoned; use run.race or run.all")

    def test_a_signal_starts_its_run_and_waits_are_served_in_order(self) -> None:
        @workflow("w")
        async def pair(run: Run, first: str) -> list[str]:
            return [first, *await asyncio.gather(run.signal("m"), run.signal("m"))]

        handle = self.start(pair, faults=self.faults).workflow(pair, "k")
        handle.signal("m", "b", start="a")
        handle.signal("m", "c", start="ignored")
        self.assertEqual(handle.result(), ["a", "b", "c"])
        self.assertFalse(handle.status().get("unread"))

    def test_a_closed_inbox_is_drained_and_refuses_senders(self) -> None:
        async def function(run: Run) -> Any:
            await run.signal("close")
            await run.close_inbox()
            run.set_progress({"closed": True})
            await run.sleep("later", "1d")
            return [await run.signal("m"), await run.signal("m")]

        handle = self.begin(function)
        handle.signal("m", 1)
        handle.signal("close")
        self.mesh.settle()
        self.assertEqual(handle.status()["progress"], {"closed": True})
        self.fails(412, "", handle.signal, "m", 2)
        self.assertEqual(handle.result(), [1, None])


class SignalWithFaultsTest(SignalTest):
    faults = True


class StreamTest(RunTest):
    def test_a_flood_of_signals_blocks_no_reply_and_leaves_no_sleep(self) -> None:
        source = Entity("source", state=None)
        source.method("Ack")(lambda ctx: None)

        @source.method("Flood")
        def flood(ctx: Context[None]) -> None:
            for _ in range(100):
                ctx.send("w.Signal", "test", {"name": "m"})

        async def function(run: Run) -> None:
            await run.sleep("let the inbox fill", "1h")
            for n in range(1100):
                first = await run.race(
                    {"m": lambda r: r.signal("m"), "idle": lambda r: r.sleep("idle", "24h")}
                )
                self.assertEqual(first.name, "m")
                if n < 10:
                    await run.call("ack", "source.Ack", "k")

        handle = self.begin(function, source)
        for _ in range(11):
            self.mesh.call("source.Flood", "k")
        handle.result()

    def test_events_end_with_the_run(self) -> None:
        def say(attempt: Attempt) -> None:
            attempt.emit("hello")

        async def function(run: Run) -> None:
            await run.signal("go")
            await run.step("say", say)

        handle = self.begin(function)
        events = handle.events()
        self.assertEqual(next(events).type, "open")
        handle.signal("go")
        self.assertEqual([notice.data for notice in events], ["hello"])
        self.assertEqual(list(handle.events()), [])
