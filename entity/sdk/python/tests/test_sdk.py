"""Covers the parts that are specific to this SDK. entity/sdk/conformance covers the protocol."""

import asyncio
import collections
import http
import json
import threading
import unittest
from collections.abc import AsyncIterator, Callable
from datetime import timedelta
from typing import Any, TypedDict

from meshnode import CallError, Context, Entity, EntityError, JsonError
from meshnode.testing import AsyncHarness, Event, Message
from support import NodeTest


class Cart(TypedDict):
    items: list[str]


cart = Entity("cart", state=Cart(items=[]), schema=2, migrate=lambda items, _: Cart(items=items))
stock = Entity("stock", state=0)
stock.method("Reserve")(lambda ctx: None)
stock.query("Level")(lambda ctx: int(ctx.key == "tea"))
barrier = threading.Barrier(50)


@cart.method("Add")
def add(ctx: Context[Cart], item: str) -> int:
    ctx.state["items"].append(item)
    ctx.publish(item)
    ctx.send("stock.Reserve", item, 1)
    ctx.set_timer("idle", "Clear", after=timedelta(hours=1.5))
    if not item:
        raise EntityError(400, "no item")
    return len(ctx.state["items"])


@cart.method("Clear")
async def clear(ctx: Context[Cart]) -> None:
    ctx.delete()


@cart.method("List")
async def list_items(ctx: Context[Cart]) -> AsyncIterator[str]:
    for item in ctx.state["items"]:
        yield item


@cart.method("Block", timeout=30)
def block(ctx: Context[Cart]) -> None:
    barrier.wait(20)


class HarnessTest(NodeTest):
    def test_records_effects_fires_timers_and_discards_a_failed_call(self) -> None:
        h = self.subject(cart, stock)
        before = h.mesh.now()
        self.assertEqual(h.call("Add", "tea"), 1)
        self.assertRaises(CallError, h.call, "Add", "")
        self.assertEqual(list(h.mesh.stream("cart.List", "test")), ["tea"])
        self.assertEqual(h.entity.state(), {"items": ["tea"]})
        self.assertEqual(h.entity.events(), [Event("tea")])
        self.assertEqual(h.mesh.messages(), [Message("stock.Reserve", "tea", 1)])
        (timer,) = h.entity.timers()
        self.assertEqual((timer.name, timer.method), ("idle", "Clear"))
        self.assertTrue(before <= timer.due - timedelta(hours=1.5) <= h.mesh.now())
        h.mesh.advance("90m")
        self.assertEqual((h.entity.exists(), h.entity.timers()), (False, []))

    def test_rejects_unknown_storage(self) -> None:
        with self.assertRaisesRegex(ValueError, 'x: storage disk: want "durable" or "memory"'):
            Entity("x", state=0, storage="disk")  # type: ignore[arg-type]

    def test_migrates(self) -> None:
        self.assertEqual(self.subject(cart, stock, state=["old"], schema=1).call("Add", "tea"), 2)

    def test_refuses_what_json_would_change(self) -> None:
        entity = self.subject(Entity("x", state=0)).entity
        deep = json.loads("[" * 63 + "]" * 63)
        for bad in (
            (1,),
            collections.Counter("a"),
            http.HTTPStatus.OK,
            {True: 1},
            {"\udc00": 1},
            2**64,
            -(2**63) - 1,
            float("nan"),
            deep,
        ):
            for padding in ("", "x" * 1000):  # long values have their own check
                with self.assertRaisesRegex(JsonError, r'^state\["a b"\]\[0\]'):
                    entity.set_state({"a b": [bad], "padding": [padding, {}, 2**64 - 1]})

    def test_refuses_effects_that_would_be_discarded(self) -> None:
        stored: list[Callable[[Any], object]] = [
            lambda ctx: ctx.state.append(1),
            lambda ctx: setattr(ctx, "state", [1]),
            lambda ctx: ctx.set_timer("t", "Run", after=1),
        ]
        others: list[Callable[[Any], object]] = [
            lambda ctx: ctx.send("a.B", "k"),
            lambda ctx: ctx.publish(1),
            lambda ctx: ctx.emit(1),
            lambda ctx: ctx.chunk(1),
            lambda ctx: ctx.delete(),
            lambda ctx: ctx.cancel_timer("t"),
            lambda ctx: setattr(ctx, "cache", 1),
        ]
        for effect in stored + others:
            kind = Entity[Any]("x", state=[])
            kept: list[Any] = []
            kind.query("Read")(effect)
            kind.method("Run")(lambda ctx: kept.append(ctx))
            kind.method("Delete")(lambda ctx: ctx.delete() or effect(ctx))
            h = self.subject(kind, state=[0])
            self.fails(500, "in a query", h.call, "Read")
            h.call("Run")
            with self.assertLogs("meshnode"):
                self.assertRaisesRegex(RuntimeError, "after the handler returned", effect, kept[0])
            if effect in stored:
                self.fails(500, "after ctx.delete", h.call, "Delete")

    def test_durations_are_checked_as_on_a_node(self) -> None:
        timed = Entity("timed", state=0)
        timed.method("Set")(lambda ctx, after: ctx.set_timer("t", "Set", after, after=after))
        self.subject(timed).call("Set", "7d")
        with self.assertRaisesRegex(ValueError, "want seconds"):
            self.subject(timed).entity.run(lambda ctx: ctx.set_timer("t", "Set", after="1w"))


class AsyncHarnessTest(unittest.IsolatedAsyncioTestCase):
    async def test_plain_handlers_do_not_block_each_other(self) -> None:
        async with AsyncHarness(cart) as mesh:
            await asyncio.gather(*(mesh.call("cart.Block", str(n)) for n in range(barrier.parties)))

    async def test_answers_queries_and_keeps_the_cache(self) -> None:
        shop = Entity("shop", state=0)

        @shop.method("Count")
        def count(ctx: Context[int], key: str) -> object:
            ctx.cache = (ctx.cache or 0) + 1
            ctx.emit(ctx.caller.role)
            ctx.state += ctx.query("stock.Level", key)
            return [ctx.state, ctx.cache, ctx.committed() > 0]

        async with AsyncHarness(shop, stock) as mesh:
            self.assertEqual(await mesh.call("shop.Count", "k", "tea"), [1, 1, False])
            self.assertEqual(await mesh.call("shop.Count", "k", "rum"), [1, 2, True])
            self.assertEqual(
                await mesh.entity(shop, "k").events(), [Event("admin", transient=True)] * 2
            )
        async with AsyncHarness(shop) as mesh:
            with self.assertRaisesRegex(CallError, "stock"):
                await mesh.call("shop.Count", "k", "tea")
