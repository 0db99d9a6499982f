"""Tasks and threads on a connection to a scripted node."""

import asyncio
import json
import os
import queue
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from meshnode import Client, Context, Entity, serve, serving
from meshnode._app.cache import Cache

kind = Entity[Any]("x", state=[])
kind.method("Exit")(lambda ctx: [sys.exit(1)])
kind.method("Stop")(lambda ctx: next(iter(ctx.state)))
kind.method("Nested")(lambda ctx: Client("http://127.0.0.1:1", retry_for=0).call("a.B", "k"))
kind.method("Thread")(
    lambda ctx: [ctx.emit(1), ctx.chunk(2), ctx.query("a.B", "k"), ctx.committed()]
)
kind.method("Rows")(
    lambda ctx: [
        ctx.map("m").set("k", 1),
        ctx.list("l").push(2),
        ctx.list("l").last(0),
        ctx.list("l").length(),
    ]
)
pushers: list["asyncio.Task[None]"] = []


@kind.method("Unawaited")
async def unawaited(ctx: Context[Any]) -> None:
    async def push() -> None:
        await ctx.list("l").push(2)

    ctx.list("l").push(1)
    pushers.append(asyncio.create_task(push()))
    await asyncio.sleep(0)


@kind.query("Size")
async def size(ctx: Context[Any]) -> int:
    return len(ctx.state)


@kind.method("Child")
async def child(ctx: Context[Any]) -> None:
    task = asyncio.create_task(asyncio.sleep(60))
    task.cancel()
    await task


@kind.method("Blocking")
async def blocking(ctx: Context[Any]) -> None:
    Client().call("a.B", "k")


@kind.method("Leak")
async def leak(ctx: Context[Any]) -> None:
    async def change(items: list[int]) -> None:
        await asyncio.sleep(0.001)
        items.append(1)

    asyncio.create_task(change(ctx.state))  # noqa: RUF006 (the mistake under test)


@kind.query("Stray")
async def stray(ctx: Context[Any]) -> None:
    async def publish() -> None:
        ctx.publish(1)

    await asyncio.wait([asyncio.create_task(publish())])


@kind.method("Stuck")
def stuck(ctx: Context[Any]) -> None:
    try:
        ctx.committed()
    finally:
        release.get(timeout=20).put(ctx.state)


release: queue.Queue[queue.Queue[object]] = queue.Queue()
FORKING_APP = """
import meshnode, multiprocessing, os, sys
kind = meshnode.Entity("x", state=[])

@kind.method("Fork")
def fork(ctx):
    child = multiprocessing.get_context("fork").Process(target=os.read, args=(os.dup(0), 1))
    child.start()
    if ctx.state:
        os._exit(0)
    child.terminate()
    child.join()
    return child.exitcode

meshnode.serve(kind, secret="s", socket=sys.argv[1])
"""


class ArgumentsTest(unittest.TestCase):
    def test_a_list_is_rejected(self) -> None:
        with self.assertRaisesRegex(TypeError, "separate arguments.*got list"):
            serve([kind])  # type: ignore[arg-type]


class ServingTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.greeting: object = {"welcome": {}}
        self.greeted = asyncio.Event()

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.reader, self.writer = reader, writer
            self.addCleanup(writer.close)
            self.hello = json.loads(await reader.readline())["hello"]
            self.write(self.greeting)
            self.greeted.set()

        server = await asyncio.start_server(accept, "127.0.0.1", 0)
        self.addCleanup(server.close)
        self.socket = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        self.block = serving(kind, secret="s", socket=self.socket)
        await self.block.__aenter__()
        self.addAsyncCleanup(self.block.__aexit__, None, None, None)
        self.addCleanup(self.writer.write, b'{"close":{"reason":"drained"}}\n')

    def write(self, line: object) -> None:
        self.writer.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")

    async def read(self) -> Any:
        """Return the next line, except for reports of started calls, which depend on timing."""
        line = json.loads(await asyncio.wait_for(self.reader.readline(), 20))
        return await self.read() if "started" in line else line

    async def call(self, method: str, state: object = ()) -> Any:
        self.write(
            {"id": 1, "call": {"method": f"x.{method}", "key": "k", "schema": 1, "state": state}}
        )
        return await self.read()

    async def test_any_exception_is_a_500_with_a_traceback(self) -> None:
        for method, text in (
            ("Child", "CancelledError"),
            ("Exit", "SystemExit"),
            ("Stop", "StopIteration"),
            ("Blocking", "use AsyncClient"),
        ):
            with self.assertLogs("meshnode") as logs:
                self.assertEqual((await self.call(method))["error"]["status"], 500)
            self.assertRegex(logs.output[0], f"(?s)Traceback.*test_serving.py.*{text}")

    async def test_leaving_the_block_completes_a_plain_handler(self) -> None:
        lines = [await self.call("Thread"), await self.read(), await self.read()]
        self.assertEqual(
            [line.popitem() for line in lines],
            [("emit", 1), ("chunk", 2), ("query", {"method": "a.B", "key": "k"})],
        )
        leaving = asyncio.create_task(self.block.__aexit__(None, None, None))
        self.assertEqual(await self.read(), {"drain": True})
        self.write({"id": 1, "seq": 3, "reply": "level"})
        self.assertEqual(await self.read(), {"id": 1, "seq": 4, "committed": True})
        self.write({"id": 1, "seq": 4, "reply": 7})
        self.assertEqual(
            (await self.read(), leaving.done()),
            ({"id": 1, "done": {"reply": [None, None, "level", 7]}}, False),
        )
        self.write({"close": {"reason": "drained"}})
        await leaving

    async def test_a_plain_handler_blocks_only_for_the_rows_that_have_a_reply(self) -> None:
        self.assertEqual(
            [line["rows"]["op"] for line in (await self.call("Rows"), await self.read())],
            ["set", "push"],
        )
        self.write({"id": 1, "seq": 2, "reply": 7})
        self.assertEqual((await self.read())["rows"], {"list": "l", "op": "length"})
        self.write({"id": 1, "seq": 3, "reply": 8})
        self.assertEqual(await self.read(), {"id": 1, "done": {"reply": [None, 7, [], 8]}})

    async def test_a_task_that_still_waits_for_a_push_fails_the_call(self) -> None:
        with self.assertLogs("meshnode"):
            lines = (await self.call("Unawaited"), await self.read())
            self.assertEqual([line["rows"]["value"] for line in lines], [1, 2])
            self.assertIn("was pending", (await self.read())["error"]["detail"])
        with self.assertRaises(asyncio.CancelledError):
            await pushers.pop()

    async def test_a_blocking_client_waits_for_the_commit(self) -> None:
        self.assertEqual(await self.call("Nested"), {"id": 1, "seq": 1, "committed": True})
        self.write({"id": 1, "seq": 1, "reply": 0})
        self.assertEqual((await self.read())["error"]["status"], 503)

    async def test_reports_a_late_change_through_a_reference(self) -> None:
        with self.assertLogs("meshnode"):
            self.assertEqual(await self.call("Leak"), {"id": 1, "done": {}})
            self.assertIn("the state was changed after", (await self.read())["late"]["detail"])

    async def test_another_spelling_of_the_state_is_no_change(self) -> None:
        for length in (1, 20000):  # json.dumps escapes each é
            self.assertEqual(
                await self.call("Size", ["é"] * length), {"id": 1, "done": {"reply": length}}
            )

    async def test_a_refused_effect_of_a_child_task_fails_the_call(self) -> None:
        with self.assertLogs("meshnode"):
            self.assertIn("in a query", (await self.call("Stray"))["error"]["detail"])

    async def test_cancelled_handlers_exhaust_the_threads_and_can_read_the_state(self) -> None:
        await self.call("Stuck", [7])
        self.write({"id": 1, "cancel": True})
        with mock.patch("meshnode._entity.threads.MAX_THREADS", 1), self.assertLogs("meshnode"):
            self.assertRegex(str(await self.call("Thread")), "503.*threads are stuck")
        seen: queue.Queue[object] = queue.Queue()
        release.put(seen)
        self.assertEqual(await asyncio.to_thread(seen.get, timeout=20), [7])

    async def test_a_forked_child_shares_neither_signals_nor_the_connection(self) -> None:
        self.greeted.clear()
        stdin, keep_child = os.pipe()
        app = subprocess.Popen(
            [sys.executable, "-W", "ignore", "-c", FORKING_APP, self.socket], stdin=stdin
        )
        os.close(stdin)
        self.addCleanup(os.close, keep_child)
        self.addCleanup(app.wait)
        self.addCleanup(app.kill)
        await asyncio.wait_for(self.greeted.wait(), 20)
        self.assertEqual(await self.call("Fork"), {"id": 1, "done": {"reply": -15}})
        with self.assertRaises(json.JSONDecodeError):  # the end of the connection
            await self.call("Fork", ["exit"])

    async def test_a_wrong_secret_fails_the_startup(self) -> None:
        self.greeting = {"close": {"reason": "wrong-secret"}}
        with self.assertLogs("meshnode"), self.assertRaisesRegex(ConnectionError, "wrong-secret"):
            await serving(kind, secret="s", socket=self.socket).__aenter__()

    async def test_the_file_of_a_secret_may_have_a_byte_order_mark(self) -> None:
        self.greeting = {"close": {"reason": "wrong-secret"}}
        for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory, "secret")
                path.write_bytes("\ufeffclé".encode(encoding))
                with self.assertLogs("meshnode"), self.assertRaises(ConnectionError):
                    await serving(kind, secret=f"@{path}", socket=self.socket).__aenter__()
            self.assertEqual(self.hello["secret"], "clé")

    async def test_an_absent_node_holds_up_neither_startup_nor_shutdown(self) -> None:
        with self.assertLogs("meshnode") as logs:
            async with serving(kind, secret="s", socket="127.0.0.1:1"):
                self.assertIn("retrying", logs.output[0])

    async def test_the_cache_evicts_old_and_idle_values(self) -> None:
        cache = Cache()
        for id in range(1001):
            cache.put(("x", str(id)), id, "value", 1)
        self.assertEqual([cache.take(("x", str(id)), id) for id in (0, 1)], [None, "value"])
        with mock.patch("time.monotonic", return_value=1e12):
            cache._evict_idle()
        self.assertIsNone(cache.take(("x", "2"), 2))

    async def test_the_cache_evicts_the_values_of_large_states(self) -> None:
        cache = Cache()
        for id in range(17):
            cache.put(("x", str(id)), id, "value", 4 << 20)
        self.assertEqual([cache.take(("x", str(id)), id) for id in (0, 1)], [None, "value"])
