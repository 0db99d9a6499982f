"""A call commits all of its handler's work or none, and its reads miss none of that."""

import asyncio
import itertools
import json
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from meshnode import AsyncClient, CallError, Client, Entity, EntityError
from meshnode._entity.run import Run
from support import NodeTest

Body = Callable[[Any, Any], Any]  # gets the context and the participants

UNFINISHED = "was pending|after the handler returned"


def check(ctx: Any, sold_out: str = "") -> None:
    if ctx.key == sold_out:
        raise EntityError(409, "sold out")


def take(ctx: Any, sold_out: str = "") -> None:
    check(ctx, sold_out)
    ctx.state += 1
    ctx.list("log").push(1)


async def request(name: str, *arguments: Any, **options: Any) -> Any:
    async with AsyncClient() as client:
        return await getattr(client, name)(*arguments, **options)


def blocking_call(*arguments: Any) -> Any:
    with Client() as client:
        return client.call(*arguments)


class PendingTest(NodeTest):
    def setUp(self) -> None:
        async def run(ctx: Any) -> Any:
            ctx.state += 1
            return await self.body(ctx, [])

        async def read(ctx: Any) -> Any:
            return await self.body(ctx, [])

        async def transact(ctx: Any, *, to: Any) -> Any:
            return await self.body(ctx, to)

        def block(ctx: Any) -> None:
            self.entered.set()
            self.release.wait()

        super().setUp()
        self.entered = threading.Event()
        self.release = threading.Event()
        x = self.kind = Entity("x", state=0)
        x.index("value")(lambda state: state)
        x.method("Run")(run)
        x.method("Transact", participants={"to": "x"})(transact)
        x.method("Plain", participants={"to": "x"})(lambda ctx, *, to: self.body(ctx, to))
        x.method("Delegate", participants={"to": "x"})(lambda ctx, *, to: to[0].Run())
        x.method("Take")(take)
        x.query("Read")(read)
        x.query("Check")(check)
        x.query("Block")(block)
        x.query("Get")(lambda ctx: [ctx.state, ctx.list("log").length()])
        x.query("Via")(lambda ctx, key: ctx.query("x.Get", key))
        x.query("ViaClient")(lambda ctx, key: blocking_call("x.Get", key))
        self.mesh = self.start(x)
        self.addCleanup(self.release.set)

    def call(self, method: str, body: Body) -> Any:
        self.body: Body = body
        return self.mesh.call(f"x.{method}", "a", {"to": list("bcd")})

    def states(self) -> list[int]:
        return [self.mesh.entity(self.kind, key).state() for key in "abcd"]

    def test_a_task_that_is_left_behind_fails_the_call(self) -> None:
        async def leave(operation: Body, started: bool, ctx: Any, to: Any) -> None:
            async def task() -> None:
                with suppress(Exception):
                    await operation(ctx, to)
                    await asyncio.sleep(60)

            tasks.append(asyncio.create_task(task()))
            if started:
                await asyncio.sleep(0)

        tasks: list[asyncio.Task[None]] = []
        reads: list[Body] = [
            lambda ctx, _: ctx.map("m").get("a"),
            lambda ctx, _: ctx.list("l").range(),
            lambda ctx, _: ctx.query("x.Get", "z"),
            lambda ctx, _: asyncio.wait_for(asyncio.gather(ctx.presence()), 60),
            lambda ctx, _: ctx.committed(),
            lambda *_: request("call", "x.Get", "z"),
            lambda *_: request("find", "x", "value"),
        ]
        writes: list[Body] = [
            lambda ctx, _: ctx.map("m").set("a", 1),
            lambda ctx, _: ctx.list("l").push(1),
            lambda ctx, _: ctx.emit(1),
            lambda ctx, _: ctx.chunk(1),
        ]
        cases: dict[str, list[Body]] = {
            "Run": reads + writes,
            "Delegate": reads + writes,
            "Read": reads,
            "Transact": [lambda _, to: to[0].Take(), lambda _, to: to[0].Get()],
        }
        for method, started in itertools.product(cases, (False, True)):
            for i, operation in enumerate(cases[method]):
                with self.subTest(method=method, started=started, operation=i):
                    body = partial(leave, operation, started)
                    self.fails(500, UNFINISHED, self.call, method, body)
        self.assertEqual(self.states(), [0, 0, 0, 0])

    def test_a_thread_that_is_left_behind_fails_the_call(self) -> None:
        def leave(operation: Body, ctx: Any, to: Any) -> None:
            def work() -> None:
                with suppress(Exception):
                    operation(ctx, to)

            ctx.state += 1
            self.entered.clear()
            threading.Thread(target=work).start()
            self.entered.wait()

        query = partial(leave, lambda ctx, _: ctx.query("x.Block", "z"))
        self.fails(500, "ctx.query was pending", self.call, "Plain", query)
        self.assertEqual(self.states(), [0, 0, 0, 0])

    def test_a_cancelled_task_is_not_pending(self) -> None:
        async def give_up(ctx: Any, _: Any) -> None:
            task = asyncio.create_task(ctx.query("x.Block", "z"))
            await asyncio.sleep(0)
            task.cancel()

        self.call("Run", give_up)

    def test_a_caught_gather_has_the_same_outcome_wherever_it_fails(self) -> None:
        async def gather(first: Callable[..., Any], sold_out: str, ctx: Any, to: Any) -> Any:
            async def task(item: Any) -> None:
                await first(ctx, item, sold_out)
                await ctx.map("m").set(item.key, 1)
                await item.Take()

            try:
                return await asyncio.gather(*map(task, to))
            except (EntityError, CallError) as error:
                return error.status

        checks: list[Callable[..., Any]] = [
            lambda _, item, key: item.Check(key),
            lambda ctx, item, key: ctx.query("x.Check", "z" + item.key, "z" + key),
            lambda _, item, key: request("call", "x.Check", "z" + item.key, "z" + key),
        ]
        for first, sold_out in itertools.product(checks, "bcd"):
            self.assertEqual(self.call("Transact", partial(gather, first, sold_out)), 409)
        self.assertEqual(self.states(), [0, 6, 6, 6])

    def test_no_read_misses_the_writes_of_its_transaction(self) -> None:
        def reads_of(key: str) -> list[Body]:
            return [
                lambda ctx, _: ctx.query("x.Get", key),
                lambda ctx, _: ctx.query("x.Via", "z", key),
                lambda ctx, _: ctx.query("x.ViaClient", "z", key),
                lambda *_: request("call", "x.Get", key),
                lambda *_: request("find", "x", "value"),
            ]

        self.assertEqual(self.call("Plain", lambda _, to: to[0].Take() or to[0].Get()), [1, 1])
        for method, keys in {"Run": "a", "Transact": "ab", "Delegate": "abc"}.items():
            for read in itertools.chain(*map(reads_of, keys)):
                self.fails(412, "would miss", self.call, method, read)
        for read in reads_of("a"):
            self.call("Read", read)
        self.call("Transact", lambda *_: request("find", "x", "value", independent=True))
        self.call("Transact", lambda *_: request("call", "x.Get", "b", independent=True))

    def test_a_task_that_raises_before_it_uses_the_context_fails_the_call(self) -> None:
        async def wait(retrieve: bool, ctx: Any, _: Any) -> None:
            async def work() -> None:
                raise EntityError(409, "bad")

            await asyncio.wait([task := asyncio.create_task(work())])
            if retrieve:
                task.exception()

        self.fails(409, "bad", self.call, "Run", partial(wait, False))
        self.call("Run", partial(wait, True))
        self.assertEqual(self.states(), [1, 0, 0, 0])

    def test_the_error_of_a_task_has_the_same_outcome_at_any_participant(self) -> None:
        async def gather(sold_out: str, _: Any, to: Any) -> None:
            async def task(item: Any) -> None:
                await item.Get()
                check(item, sold_out)
                await item.Take()

            with suppress(EntityError):
                await asyncio.gather(*map(task, to))

        for sold_out in "bcd":
            self.call("Transact", partial(gather, sold_out))
        self.assertEqual(self.states(), [0, 2, 2, 2])

    def test_a_job_converts_states_off_the_event_loop(self) -> None:
        async def convert(node: Any) -> bytes:
            call = {"method": "y.IndexState", "key": "a", "schema": 1, "state": 0}
            return await Run({"y": y}, call, b"", node).execute()

        y = Entity("y", state=0, schema=2, migrate=lambda *_: threading.get_ident())
        self.assertNotEqual(json.loads(asyncio.run(convert(None)))["state"], threading.get_ident())
