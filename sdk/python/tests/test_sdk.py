"""Covers the parts that are specific to this SDK. sdk/conformance covers the protocol."""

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
from meshnode.testing import Harness


class Cart(TypedDict):
    items: list[str]


cart = Entity("cart", state=Cart(items=[]), schema=2, migrate=lambda items, _: Cart(items=items))
barrier = threading.Barrier(50)


@cart.method("Add")
def add(ctx: Context[Cart], item: str) -> int:
    ctx.state["items"].append(item)
    ctx.publish(item)
    ctx.send("stock.Reserve", item, 1)
    ctx.set_timer("idle", "Clear", after=timedelta(seconds=1.5))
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


@cart.method("Block")
def block(ctx: Context[Cart]) -> None:
    barrier.wait(20)


class HarnessTest(unittest.TestCase):
    def test_records_effects_fires_timers_and_discards_a_failed_call(self) -> None:
        h = Harness(cart)
        self.assertEqual(h.call("Add", "tea"), 1)
        self.assertRaises(EntityError, h.call, "Add", "")
        h.call("List")
        self.assertEqual((h.state, h.events, h.chunks), ({"items": ["tea"]}, ["tea"], ["tea"]))
        self.assertEqual(h.sent, [{"method": "stock.Reserve", "key": "tea", "request": 1}])
        self.assertEqual(h.timers["idle"]["after"], "1500ms")
        h.fire("idle")
        self.assertEqual((h.exists, h.timers), (False, {}))

    def test_rejects_unknown_storage(self) -> None:
        with self.assertRaisesRegex(ValueError, 'x: storage disk: want "durable" or "memory"'):
            Entity("x", state=0, storage="disk")  # type: ignore[arg-type]

    def test_migrates(self) -> None:
        self.assertEqual(Harness(cart, state=["old"], schema=1).call("Add", "tea"), 2)

    def test_refuses_what_json_would_change(self) -> None:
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
                    Harness(
                        Entity("x", state=0),
                        state={"a b": [bad], "padding": [padding, {}, 2**64 - 1]},
                    )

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
            h = Harness(kind, state=[0])
            self.assertRaisesRegex(RuntimeError, "in a query", h.call, "Read")
            h.call("Run")
            with self.assertLogs("meshnode"):
                self.assertRaisesRegex(RuntimeError, "after the handler returned", effect, kept[0])
            if effect in stored:
                self.assertRaisesRegex(RuntimeError, "after ctx.delete", h.call, "Delete")

    def test_durations_are_checked_as_on_a_node(self) -> None:
        timed = Entity("timed", state=0)
        timed.method("Set")(lambda ctx, after: ctx.set_timer("t", "Set", after, after=after))
        Harness(timed).call("Set", "7d")
        with self.assertRaisesRegex(ValueError, "want seconds"):
            Harness(timed).call("Set", "1w")


class AsyncHarnessTest(unittest.IsolatedAsyncioTestCase):
    async def test_plain_handlers_do_not_block_each_other(self) -> None:
        await asyncio.gather(*(Harness(cart).acall("Block") for _ in range(barrier.parties)))

    async def test_answers_queries_and_keeps_the_cache(self) -> None:
        shop = Entity("shop", state=0)

        @shop.method("Count")
        def count(ctx: Context[int], key: str) -> object:
            ctx.cache = (ctx.cache or 0) + 1
            ctx.emit(ctx.caller.name)
            ctx.state += ctx.query("cart.Size", key)
            return [ctx.state, ctx.cache, ctx.committed()]

        h = Harness(shop, queries={"cart.Size": {"alice": 1, "bob": 0}.get})
        self.assertEqual(
            [await h.acall("Count", "alice"), await h.acall("Count", "bob")], [[1, 1, 0], [1, 2, 1]]
        )
        self.assertEqual(h.emitted, ["test", "test"])
        with self.assertRaisesRegex(CallError, "cart.Size is not in the harness"):
            await Harness(shop).acall("Count", "alice")
