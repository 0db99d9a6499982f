"""A replay sees what the run has seen, or pauses it."""

import asyncio
import random
import time
from dataclasses import dataclass
from typing import Any, cast

from meshnode import Attempt, Entity, EntityError, Run, workflow
from workflow_support import RunTest, decline

USERS = {"ann", "bob", "cy"}


class ReplayTest(RunTest):
    faults = True

    def test_a_step_that_has_begun_is_not_replaced_by_a_deploy(self) -> None:
        def charge(attempt: Attempt) -> str:
            if attempt.attempt < 3:
                raise EntityError(503, "busy")
            return "old"

        async def function(run: Run) -> str:
            if deployed and (not guarded or run.patched("v2")):
                return await run.step("charge-v2", lambda: "new")
            return await run.step("charge", charge, backoff="1h")

        for guarded in (True, False):
            deployed = False
            handle = self.begin(function)
            self.mesh.settle()
            deployed = True
            if guarded:
                self.assertEqual(handle.result(), "old")
            else:
                self.pauses(handle, "step:charge:1")

    def test_a_changed_conversion_or_draw_pauses_the_run(self) -> None:
        @dataclass
        class Price:
            currency: str = "EUR"

        @dataclass
        class NewPrice:
            currency: str

            def __post_init__(self) -> None:
                self.currency = "USD"

        async def function(run: Run) -> None:
            await run.signal("price", returns=NewPrice if change == "currency" else Price)
            for _ in range(2 if change == "random" else 1):
                run.uuid()
            await run.sleep("later", "1d")

        for detail in ("currency", "random"):
            change = ""
            handle = self.begin(function)
            handle.signal("price", {"currency": "EUR"})
            self.mesh.settle()
            change = detail
            self.pauses(handle, detail)

    def test_a_large_and_slow_journal_replays_in_pages(self) -> None:
        sink = Entity("sink", state=None)
        sink.method("Take")(lambda ctx, text: None)

        async def function(run: Run) -> None:
            executions.append(run.id)
            for n in range(20):
                await run.call("send", "sink.Take", "k", "x" * 900_000, key=n)
                time.sleep(0.11 if n < 2 else 0)
            await run.sleep("later", "1d")

        executions: list[str] = []
        self.faults = False
        self.begin(function, sink).result()
        self.assertGreater(len(executions), 1)

    def test_a_retry_repeats_a_step_whose_failure_was_caught(self) -> None:
        async def function(run: Run) -> Any:
            try:
                return await run.step("pay", (lambda: "paid") if fixed else cast(Any, decline))
            except EntityError:
                await run.step("alert", lambda: None)
                raise

        fixed = False
        handle = self.begin(function)
        self.fails(402, "declined", handle.result)
        fixed = True
        self.mesh.call("w.Retry", "test", {"from": "pay"})
        self.assertEqual(handle.result(), "paid")

    def test_a_loop_over_a_set_needs_keys(self) -> None:
        async def loop(run: Run) -> None:
            for user in USERS:
                await run.step("charge", user.upper)

        async def branches(run: Run) -> None:
            for _, user in enumerate(USERS):
                await run.all([lambda r: r.step("charge", user.upper)])

        async def generator(run: Run) -> None:
            await asyncio.gather(*(run.step("charge", user.upper) for user in USERS))

        async def tasks(run: Run) -> None:
            async def charge(user: str) -> None:
                await run.step("charge", user.upper)

            await asyncio.gather(*(asyncio.create_task(charge(user)) for user in USERS))

        for function in (loop, branches, generator, tasks):
            with self.subTest(function.__name__):
                self.pauses(self.begin(function), "over a set.*key=")

    def test_keys_match_in_another_order_or_pause_the_run(self) -> None:
        async def together(run: Run) -> Any:
            users.reverse()
            steps = {user: run.step("charge", user.upper, key=user) for user in users}
            return {user: await step for user, step in steps.items()}

        async def in_turn(run: Run) -> None:
            users.reverse()
            for user in users.copy():
                await run.step("charge", user.upper, key=user)

        users = sorted(USERS)
        self.assertEqual(self.begin(together).result(), {user: user.upper() for user in USERS})
        self.pauses(self.begin(in_turn), "does not match")

    def test_random_nestings_of_gather_and_wait_replay_exactly(self) -> None:
        async def combine(run: Run, path: str) -> str:
            choices = random.Random(run.id + path)
            if len(path) == 2:
                return await run.step("leaf", lambda: path) if choices.random() < 0.4 else path
            futures = [asyncio.gather(combine(run, path + name)) for name in "abc"]
            garbage.append(futures)  # the next execution gets other addresses
            order: list[Any] = []
            if choices.random() < 0.3:
                await asyncio.wait(futures)
                order = [await future for future in asyncio.as_completed(futures)]
            else:
                pending = set(futures)
                while pending:
                    when = choices.choice([asyncio.FIRST_COMPLETED, asyncio.ALL_COMPLETED])
                    done, pending = await asyncio.wait(pending, return_when=when)
                    order += [future.result() for future in done]
            text = "".join(value for (value,) in order)
            self.assertEqual(await run.step("order", lambda: text), text)
            return text

        @workflow("w")
        async def program(run: Run) -> str:
            return await combine(run, "")

        garbage: list[Any] = []
        mesh = self.start(program, faults=True)
        for seed in range(15):
            handle = mesh.workflow(program, str(seed))
            handle.start()
            self.assertEqual(sorted(handle.result()), sorted("abc" * 6))
