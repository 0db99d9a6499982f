"""An app shares its process with other code."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar, copy_context
from functools import partial
from typing import Any

from meshnode import CallInfo, Canceled, Entity, EntityError, Run, workflow
from support import NodeTest

tenant = ContextVar("tenant", default="none")


def take(name: str) -> str:
    """Return the tenant, and leave another one behind."""
    before = tenant.get()
    tenant.set(name)
    return before


async def take_async(name: str) -> str:
    return take(name)


shop = Entity("shop", state={"n": 0})
shop.method("Plain")(lambda ctx: take(ctx.key))
shop.method("Lambda")(lambda ctx: take_async(ctx.key))
shop.method("Thread")(lambda _: threading.get_ident())


@shop.query("Async")
async def read(ctx: Any) -> str:
    return take(ctx.key)


@shop.method("Fail")
def fail(ctx: Any) -> None:
    ctx.state["n"] += 1
    raise EntityError(402, "declined")


@workflow("job")
async def job(run: Run) -> list[str]:
    async def step() -> str:
        return take("step")

    return [
        take("function"),
        await run.step("plain", lambda: take("step")),
        await run.step("lambda", lambda: take_async("step")),
        await run.step("async", step),
    ]


@contextmanager
def label(info: CallInfo) -> Iterator[None]:
    token = tenant.set(f"{info.type} {info.method} {info.key}")
    with suppress(EntityError):
        yield
    tenant.reset(token)


class LibrariesTest(NodeTest):
    def test_each_call_starts_in_the_context_of_serve(self) -> None:
        context = copy_context()
        context.run(tenant.set, "root")
        mesh = context.run(self.start, shop, job)
        with ThreadPoolExecutor(30) as pool:
            methods = ["shop.Plain", "shop.Async", "shop.Lambda"] * 50
            self.assertEqual(set(pool.map(mesh.call, methods, map(str, range(150)))), {"root"})
        self.assertEqual(mesh.workflow(job, "r").run(), ["root"] * 4)

    def test_interceptors_share_the_thread_and_the_context(self) -> None:
        threads = []

        @contextmanager
        def record(_: CallInfo) -> Iterator[None]:
            threads.append(threading.get_ident())
            yield
            threads.append(threading.get_ident())

        mesh = self.start(shop, job, interceptors=[label, record], faults=False)
        self.assertEqual([mesh.call("shop.Thread", "k")] * 2, threads)
        for kind, name in (("method", "Plain"), ("method", "Lambda"), ("query", "Async")):
            self.assertEqual(mesh.call(f"shop.{name}", "k"), f"{kind} shop.{name} k")
        steps = [f"step job/{name} r" for name in ("plain", "lambda", "async")]
        self.assertEqual(mesh.workflow(job, "r").run(), ["none", *steps])
        self.assertEqual((len(threads), threads[::2]), (14, threads[1::2]))

    def test_an_interceptor_cannot_turn_a_failure_into_a_commit(self) -> None:
        mesh = self.start(shop, interceptors=[label])
        self.fails(402, "declined", mesh.call, "shop.Fail", "k")
        self.assertFalse(mesh.entity(shop, "k").exists())

    def test_an_async_interceptor_needs_an_async_handler(self) -> None:
        @asynccontextmanager
        async def session(_: CallInfo) -> AsyncIterator[None]:
            tenant.set("session")
            yield

        mesh = self.start(shop, interceptors=[session])
        self.assertEqual(mesh.call("shop.Async", "k"), "session")
        with self.assertLogs("meshnode") as logs:
            self.fails(500, "handler failed", mesh.call, "shop.Plain", "k")
        self.assertIn("info.is_async", logs.output[0])

    def test_a_cancellation_reaches_a_lambda_inside_interceptors(self) -> None:
        started = threading.Event()

        async def wait() -> None:
            started.set()
            await asyncio.Event().wait()

        @workflow("waiter")
        async def waiter(run: Run) -> None:
            await run.step("wait", lambda: wait(), timeout="1h")

        handle = self.start(waiter, interceptors=[label]).workflow(waiter, "r")
        handle.start()
        self.assertTrue(started.wait(60))
        handle.cancel()
        self.assertRaises(Canceled, handle.result, timeout=60)

    def test_calls_share_the_iterations_of_a_busy_loop(self) -> None:
        iterations = []
        done = threading.Event()

        async def compute() -> None:
            while not done.is_set():
                time.sleep(0.05)
                iterations.append(time.time())
                await asyncio.sleep(0)

        mesh = self.start(shop, faults=False)
        busy = asyncio.run_coroutine_threadsafe(compute(), mesh._loop)
        self.addCleanup(busy.result)
        self.addCleanup(done.set)
        with ThreadPoolExecutor(100) as pool:
            list(pool.map(partial(mesh.call, "shop.Async", timeout=120), map(str, range(300))))
        self.assertLess(len(iterations), 200)  # With a turn for each call, it takes over 600.
