"""Covers the parts that are specific to this SDK. sdk/conformance covers the protocol."""

import asyncio
import collections
import http
import threading
import unittest
from collections.abc import AsyncIterator
from datetime import timedelta
from typing import TypedDict

from meshnode import App, Context, Entity, EntityError, JsonError
from meshnode._server import _Connection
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
        for bad in ((1,), collections.Counter("a"), http.HTTPStatus.OK, {True: 1}, {"\udc00": 1}):
            with self.assertRaisesRegex(JsonError, r'^request\["a b"\]\[0\]'):
                Harness(cart).call("Add", {"a b": [bad]})

    def test_durations_are_checked_as_on_a_node(self) -> None:
        timed = Entity("timed", state=0)
        timed.method("Set")(lambda ctx, after: ctx.set_timer("t", "Set", after=after))
        Harness(timed).call("Set", "7d")
        with self.assertRaisesRegex(ValueError, "want seconds"):
            Harness(timed).call("Set", "1w")


class ServerTest(unittest.IsolatedAsyncioTestCase):
    async def test_plain_handlers_do_not_block_each_other(self) -> None:
        await asyncio.gather(*(Harness(cart).acall("Block") for _ in range(barrier.parties)))

    async def test_rejects_malformed_requests(self) -> None:
        server = await asyncio.get_running_loop().create_server(lambda: _Connection(App(cart), set()), "127.0.0.1", 0)
        self.addCleanup(server.close)
        for header in (b"no colon", b"content-length: -1", b"content-length: 99999999999", b"content-length: 1\r\ntransfer-encoding: chunked"):
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(b"POST /cart.Add HTTP/1.1\r\n" + header + b"\r\n\r\n")
            self.assertRegex(await asyncio.wait_for(reader.read(), 20), b"^HTTP/1.1 400 ")
            writer.close()
