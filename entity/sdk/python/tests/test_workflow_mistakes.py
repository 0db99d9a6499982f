"""A forgotten await or an invalid option pauses a run."""

import asyncio
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from meshnode import Run
from workflow_support import RunTest, decline, note


class MistakeTest(RunTest):
    def check_pauses(self, mistakes: dict[str, Callable[[Any], Any]]) -> None:
        async def function(run: Run) -> None:
            with suppress(Exception):
                mistakes[detail](run)
            await run.sleep("later", "1h")

        for detail in mistakes:
            with self.subTest(detail):
                self.pauses(self.begin(function), detail)

    def test_a_dropped_result_pauses_the_run(self) -> None:
        warnings.filterwarnings("ignore", "coroutine 'Run._.*' was never awaited")
        self.check_pauses(
            {
                "never awaited step:pay": lambda run: run.step("pay", decline),
                "never awaited sleep:short": lambda run: run.sleep("short", 1),
                "never awaited sleep:long": lambda run: run.sleep("long", "3d"),
                "never awaited asyncio.gather": lambda run: asyncio.gather(run.step("s", list)),
                "never awaited run.all": lambda run: run.all([lambda r: r.signal("s")]),
                "never awaited run.race": lambda run: run.race({"s": lambda r: r.signal("s")}),
                "signal:s:1 is used as a condition": lambda run: bool(run.signal("s")),
                "continue_as_new; return it": lambda run: run.continue_as_new(),
            }
        )

    def test_an_invalid_option_pauses_the_run(self) -> None:
        self.check_pauses(
            {
                "want seconds.*1 month": lambda run: run.sleep("s", "1 month"),
                "want seconds.*None": lambda run: run.sleep("s", None),
                "timeout: want seconds": lambda run: run.signal("s", timeout=float("inf")),
                "backoff: want seconds": lambda run: run.step("s", list, backoff=[]),
                "attempts: .*not 0": lambda run: run.step("s", list, attempts=0),
                "attempts: .*not 1.5": lambda run: run.step("s", list, attempts=1.5),
                "timeout: want at least": lambda run: run.step("s", list, timeout=-1),
            }
        )

    def test_a_wrong_await_pauses_the_run(self) -> None:
        async def function(run: Run) -> None:
            with suppress(Exception):
                await mistakes[detail](run)

        mistakes: dict[str, Callable[[Any], Any]] = {
            "awaits run.continue_as_new": lambda run: run.continue_as_new(),
            "pay needs a function": lambda run: run.step("pay", "its result"),
            "ship needs a function": lambda run: run.step("ship"),
        }
        for detail in mistakes:
            with self.subTest(detail):
                self.pauses(self.begin(function), detail)

    def test_a_call_that_fails_after_the_return_pauses_the_run(self) -> None:
        async def function(run: Any) -> None:
            run.call("add", "ledger.Missing", "all")

        self.pauses(self.begin(function), "never awaited call:add")

    def test_a_returned_wait_does_not_win_a_race(self) -> None:
        async def approve(run: Run) -> Any:
            return run.signal("ok")

        async def function(run: Run) -> None:
            await run.race({"ok": approve, "late": lambda r: r.sleep("late", "1d")})

        self.pauses(self.begin(function), "never awaited signal:ok")

    def test_kept_canceled_and_late_awaited_futures_are_allowed(self) -> None:
        async def function(run: Any) -> None:
            early = asyncio.gather(note(run, "early"))
            kept = None
            for _ in range(2):
                kept = kept or run.signal("m")
                await asyncio.wait([kept, run.sleep("idle", "1h")], return_when="FIRST_COMPLETED")
            await early
            kept = run.signal("next")
            run.sleep("canceled", 1).cancel()
            asyncio.gather(run.signal("canceled")).cancel()
            asyncio.create_task(run.all([])).cancel()

        self.begin(function).result()
        self.assertEqual(self.notes(), ["early"])
