import asyncio
import contextvars
import os
import sys
import time
import unittest
from contextlib import suppress
from typing import Any
from unittest import mock

from meshnode import AsyncClient, CallError, Context, Entity, workflow
from meshnode.testing import AsyncHarness

counter = Entity("counter", state=0)
scratch = Entity("scratch", state=0, storage="memory")


@counter.method("Add")
@scratch.method("Add")
async def add(ctx: Context[int], _padding: str = "") -> int:
    ctx.state += 1
    return ctx.state


@counter.query("Get")
def get(ctx: Context[int]) -> int:
    return ctx.state


@counter.query("Text", cached_read=True)
async def text(_ctx: Context[int], length: int) -> str:
    return "x" * length


@workflow("double")
async def double(_run: Any, n: int) -> int:
    return 2 * n


FORKS = """
import os, sys
from meshnode import Client

client = Client(sys.argv[1], retry_for=0)
client.call("scratch.Add", "k")
child = os.fork()
for n in range(1, 50):
    assert client.call("scratch.Add", str(child)) == n
if child:
    assert os.wait()[1] == 0
    assert client.call("scratch.Add", "k") == 2
"""


class Proxy:
    """Forwards connections to a node."""

    def __init__(self, target: str) -> None:
        self.port = int(target.rpartition(":")[2])
        self.address = ""
        self.connections = 0
        self.forgotten = 0  # so many connections are reset when the client writes to them
        self.bytes = 0  # towards the node
        self.upgrades = "pass"  # or "refuse", "hang"
        self.answers = "pass"  # or "drop", "reset once"

    async def serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.connections += 1
        number = self.connections
        answers, node = await asyncio.open_connection("127.0.0.1", self.port)
        answering = asyncio.create_task(self.answer(answers, client))
        with suppress(OSError, asyncio.CancelledError):
            while (data := await requests.read(1 << 16)) and number > self.forgotten:
                self.bytes += len(data)
                if self.upgrades == "pass" or b"/v1/connect" not in data:
                    node.write(data)
                elif self.upgrades == "refuse":
                    client.write(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n")
        answering.cancel()
        client.close()
        node.close()

    async def answer(self, answers: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        while data := await answers.read(1 << 16):
            if self.answers == "pass":
                client.write(data)
            elif self.answers == "reset once":
                self.answers = "pass"
                client.close()


class BackendTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.mesh = await AsyncHarness(counter, scratch, double).__aenter__()
        self.addAsyncCleanup(self.mesh.aclose)
        self.proxy = await self.start_proxy()
        self.client = AsyncClient(self.proxy.address, retry_budget=0)
        self.addAsyncCleanup(self.client.aclose)
        await self.client.call("counter.Text", "k", 0)

    async def start_proxy(self) -> Proxy:
        proxy = Proxy(self.mesh.addresses[0])
        server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
        self.addCleanup(server.close)
        proxy.address = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        return proxy

    async def test_a_burst_beyond_the_limits_of_a_node_waits_in_the_client(self) -> None:
        burst = asyncio.gather(
            *(self.client.call("counter.Add", "k", timeout=120) for _ in range(2500))
        )
        with self.assertRaises(CallError) as late:
            await asyncio.create_task(self.client.call("counter.Add", "k", timeout=0))
        self.assertEqual((late.exception.status, late.exception.outcome), (504, "not-executed"))
        self.assertEqual(len(set(await burst)), 2500)
        self.assertEqual(await self.client.workflow(double, "r").run(4), 8)
        self.assertLess(self.proxy.connections, 4)

    async def test_large_requests_and_replies_fail_no_other_call(self) -> None:
        others = asyncio.gather(
            *(self.client.call("counter.Text", "k", 1 << 20, timeout=120) for _ in range(24)),
            *(self.client.call("scratch.Add", "k", timeout=120) for _ in range(50)),
        )
        with self.assertRaises(CallError) as refused:
            await self.client.call("counter.Add", "k", "x" * (5 << 20))
        self.assertEqual(refused.exception.status, 413)
        await others

    async def test_only_a_durable_call_is_retried_after_a_lost_reply(self) -> None:
        self.proxy.answers = "reset once"
        self.assertEqual(await self.client.call("counter.Add", "k"), 1)
        self.proxy.answers = "reset once"
        with self.assertRaises(CallError) as lost:
            await self.client.call("scratch.Add", "k")
        self.assertEqual(lost.exception.outcome, "unknown")
        self.assertEqual(await self.client.call("scratch.Add", "k"), 2)

    async def test_a_thawed_process_does_not_write_to_its_old_connection(self) -> None:
        self.proxy.forgotten = self.proxy.connections
        now = time.time
        with mock.patch("time.time", lambda: now() + 60):
            self.assertEqual(await self.client.call("scratch.Add", "k"), 1)

    async def test_calls_take_http_where_upgrades_fail_and_keep_their_keys(self) -> None:
        for self.proxy.upgrades in ("pass", "refuse", "hang"):
            async with AsyncClient(self.proxy.address, retry_for=0) as client:
                self.assertEqual(await client.call("counter.Add", "k", idempotency_key="é€"), 1)

    async def test_a_call_never_uses_the_socket_of_another_token(self) -> None:
        for token in ("another", "", None):  # The port is open, and the client has a socket.
            with self.assertRaises(CallError) as refusal:
                await self.client.with_token(token).call("scratch.Add", "k")
            self.assertEqual(refusal.exception.status, 401)

    async def test_a_watch_keeps_the_token_of_its_creator(self) -> None:
        token = contextvars.ContextVar[str]("token")
        token.set("")
        watch = self.client.with_token(token.get).watch("counter.Get", "k")
        token.set("another")
        with self.assertRaisesRegex(CallError, "empty or malformed"):
            async for _ in watch:
                break

    async def test_the_timeout_includes_the_token_function(self) -> None:
        client = self.client.with_token(lambda: asyncio.sleep(60, "late"))
        with self.assertRaisesRegex(CallError, "token function has timed out"):
            await client.call("counter.Add", "k", timeout=0.01)

    async def test_a_watch_shares_the_socket_and_survives_other_calls(self) -> None:
        async for count in self.client.watch("counter.Get", "watched"):
            if count == 20:
                break
            self.assertEqual(await self.client.call("counter.Add", "watched"), count + 1)
        self.assertEqual(self.proxy.connections, 1)

    async def test_a_cancellation_is_never_swallowed(self) -> None:
        client = AsyncClient(self.proxy.address, socket=False, timeout=30)

        async def repeat() -> None:
            while True:
                await client.call("scratch.Add", "k")

        for turns in range(60):
            task = asyncio.create_task(repeat())
            for _ in range(turns):
                await asyncio.sleep(0.0001)
            task.cancel()
            await asyncio.wait([task], timeout=20)
            self.assertTrue(task.cancelled())

    async def test_calls_spread_over_the_addresses_and_leave_a_silent_one(self) -> None:
        other = await self.start_proxy()
        async with AsyncClient([self.proxy.address, other.address]) as client:
            replies = []
            while min(self.proxy.bytes, other.bytes) < 3000:
                replies.append(await client.call("counter.Add", "k"))
            other.answers = "drop"
            before = other.bytes
            while other.bytes == before:
                replies.append(await client.call("counter.Add", "k"))
        self.assertEqual(replies, list(range(1, len(replies) + 1)))

    @unittest.skipUnless(hasattr(os, "fork"), "the system has no fork")
    async def test_a_forked_child_shares_no_connection_with_its_parent(self) -> None:
        script = await asyncio.create_subprocess_exec(
            sys.executable, "-c", FORKS, self.proxy.address
        )
        self.assertEqual(await script.wait(), 0)
