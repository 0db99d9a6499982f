"""No protection locks a well-behaved user out."""

import asyncio
import unittest
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import Any

from aiohttp import web
from meshnode import AsyncClient, Context, Entity
from meshnode.testing import AsyncHarness
from test_identity import jwt

HERE = Path(__file__).parent


def refusal(status: int, retry_after_ms: int = 0) -> web.Response:
    problem = {"retry_after_ms": retry_after_ms}
    return web.json_response(problem, status=status, content_type="application/problem+json")


class UsersTest(unittest.IsolatedAsyncioTestCase):
    async def fake_node(self, answer: Callable[[str], web.Response]) -> str:
        """Return the URL of a server that answers each call by its token."""

        async def handle(request: web.BaseRequest) -> web.Response:
            return answer(request.headers["authorization"].removeprefix("Bearer "))

        asyncio.get_running_loop().set_debug(False)  # It makes thousands of tasks slow.
        runner = web.ServerRunner(web.Server(handle))
        await runner.setup()
        self.addAsyncCleanup(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        return f"http://127.0.0.1:{runner.addresses[0][1]}"

    async def test_a_server_passes_on_each_visitors_address(self) -> None:
        page = Entity("page", state={"edits": 0})

        @page.query("Claim")
        async def claim(ctx: Context[Any], name: str) -> Any:
            return ctx.caller.claims[name]

        async with AsyncExitStack() as stack:
            mesh = await stack.enter_async_context(AsyncHarness(page, policy=HERE / "users.yaml"))
            client = await stack.enter_async_context(AsyncClient(mesh.addresses, retry_for=0))
            addresses = [f"192.0.2.{i}" for i in range(60)]
            visitors = [client.with_token(None, address=address) for address in addresses]
            for visitor, address in zip(visitors[:2], addresses, strict=False):
                results = aiter(visitor.watch("page.Claim", "k", "address"))
                await stack.enter_async_context(aclosing(results))
                self.assertEqual(await anext(results), address)
            calls = [visitor.call("page.Claim", "k", "address") for visitor in visitors]
            self.assertEqual(await asyncio.gather(*calls), addresses)
        for address in ("192.0.2.1, 192.0.2.2", "1", "192.0.2.1\r\nx: y"):
            with self.assertRaisesRegex(ValueError, "want one IP address"):
                client.with_token(None, address=address)

    async def test_a_throttled_user_takes_neither_the_window_nor_the_retries(self) -> None:
        ann = jwt(sub="ann")
        anns_attempts = 0

        def answer(token: str) -> web.Response:
            nonlocal anns_attempts
            if token != ann:
                return refusal(429, 60_000)
            anns_attempts += 1
            return refusal(429, 1) if anns_attempts % 2 else web.json_response(True)

        client = AsyncClient(await self.fake_node(answer), retry_for=600)
        mallory = client.with_token(jwt(sub="mallory"))
        flood = []
        for _ in range(3):  # A growing backlog would end the retries of a shared budget.
            flood += [asyncio.ensure_future(mallory.call("page.Edit", "k")) for _ in range(2500)]
            behind_flood = asyncio.ensure_future(
                client.with_token(ann).call("page.Edit", "k", timeout=30)
            )
            self.assertTrue(await behind_flood)
        for call in flood:
            call.cancel()
        await asyncio.gather(*flood, return_exceptions=True)
