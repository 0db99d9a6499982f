"""A call runs under the claims with which it was made."""

import asyncio
import json
import unittest
from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any

from aiohttp import web
from meshnode import AsyncClient, CallError, Client
from test_identity import jwt

CASES = Path(__file__).parent / "../../conformance/identities.json"

REQUESTS: dict[str, Callable[[Any], Any]] = {
    "call": lambda client: client.call("c.Add", "k"),
    "send": lambda client: client.send("c.Add", "k"),
    "find": lambda client: client.find("c", "all"),
    "signal": lambda client: client.workflow("c", "k").signal("go"),
    "run": lambda client: client.workflow("c", "k").run(),
    "stream": lambda client: client.stream("c.Add", "k"),
}


def problem(status: int, **members: str) -> web.Response:
    return web.json_response(members, status=status, content_type="application/problem+json")


def refusal(status: int) -> web.Response:
    return problem(status, outcome="not-executed")


def of_company(company: str) -> str:
    return jwt(sub="ann", company_id=company)


class ClaimsTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        """Start a server that records each token, and gives the answers before it succeeds."""
        self.sent: list[str] = []
        self.answers: list[web.Response | str] = []  # a text has events
        self.events_end = asyncio.Event()

        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            self.sent.append(request.headers["authorization"].removeprefix("Bearer "))
            if not self.answers:
                reply = {"reply": 1, "entities": [], "next": "", "incomplete": False}
                return web.Response(text=json.dumps(reply) + "\n")
            answer = self.answers.pop(0)
            if not isinstance(answer, str):
                return answer
            stream = web.StreamResponse(headers={"content-type": "text/event-stream"})
            await stream.prepare(request)
            await stream.write(answer.encode())
            await self.events_end.wait()
            return stream

        runner = web.ServerRunner(web.Server(handle))
        await runner.setup()
        self.addAsyncCleanup(runner.cleanup)
        self.addCleanup(self.events_end.set)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        self.address = f"http://127.0.0.1:{runner.addresses[0][1]}"

    def token(self) -> str:
        """The user switches their company once the server has had a request."""
        return of_company("b" if self.sent else "a")

    async def test_a_retry_takes_a_newer_token_only_if_its_claims_are_equal(self) -> None:
        cases = json.loads(CASES.read_text("utf-8"))
        client = AsyncClient(
            self.address,
            socket=False,
            identity_claims=cases["identityClaims"],
            ignored_claims=cases["ignoredClaims"],
        )

        async def attempts(*pair: Any) -> tuple[list[int], CallError]:
            """Return which token each attempt has sent, and the error."""
            tokens: list[str | None] = [
                jwt(**claims) if isinstance(claims, dict) else claims for claims in pair
            ]
            self.sent.clear()
            self.answers = [refusal(503), refusal(401), refusal(400)]
            with self.assertRaises(CallError) as failure:
                await client.with_token(lambda: tokens[bool(self.sent)]).call("c.Add", "k")
            newer = tokens[1] or "(anonymous)"
            return [int(token == newer) for token in self.sent], failure.exception

        for pair in cases["equalClaims"]:
            sent, _ = await attempts(*pair)
            self.assertEqual(sent[1:], [1, 1], pair)
        for own, newer, text in cases["otherClaims"]:
            sent, error = await attempts(own, newer)
            self.assertEqual((sent, error.status, error.outcome), ([0, 0], 401, "not-executed"))
            self.assertIn(text, str(error))
            self.assertEqual("ignored_claims" in str(error), isinstance(own, dict))
        for pair in cases["otherUser"]:
            sent, error = await attempts(*pair)
            self.assertEqual(sent, [0], pair)
            self.assertIn("another user", str(error))

    async def test_each_kind_of_request_is_repeated_in_its_company(self) -> None:
        client = AsyncClient(self.address, token=self.token)
        blocking = Client(self.address, token=self.token)

        async def make(name: str, blocks: bool) -> None:
            if blocks:
                result = await asyncio.to_thread(REQUESTS[name], blocking)
                if name == "stream":
                    self.assertEqual(await asyncio.to_thread(lambda: list(result)), [])
            elif name == "stream":
                self.assertEqual([chunk async for chunk in REQUESTS[name](client)], [])
            else:
                await REQUESTS[name](client)

        cases = [(name, status) for name in REQUESTS for status in (429, 503, 401)]
        for name, status in [*cases, ("run", 504)]:
            for blocks in (False, True):
                with self.subTest(name=name, status=status, blocks=blocks):
                    self.sent.clear()
                    self.answers = [web.Response(status=504) if status == 504 else refusal(status)]
                    await make(name, blocks)
                    await make(name, blocks)
                    self.assertEqual(self.sent, [of_company(company) for company in "aab"])

    async def test_a_lost_call_whose_token_has_expired_names_the_claim(self) -> None:
        self.answers = [web.Response(status=502), refusal(401)]
        with self.assertRaisesRegex(CallError, r"\(company_id\).*ignored_claims") as failure:
            await AsyncClient(self.address, token=self.token).call("c.Add", "k")
        self.assertEqual((failure.exception.status, failure.exception.outcome), (401, "unknown"))

    async def test_the_blocking_client_has_ignored_claims(self) -> None:
        self.answers = [refusal(401)]
        client = Client(self.address, token=self.token, ignored_claims=["company_id"])
        await asyncio.to_thread(client.call, "c.Add", "k")
        self.assertEqual(self.sent, [of_company("a"), of_company("b")])

    async def test_watches_and_subscriptions_reopen_with_the_new_claims(self) -> None:
        client = AsyncClient(self.address, token=self.token, socket=False)
        events = 'event: open\nid: e-0\ndata: {"seq":0,"result":1,"epoch":"1"}\n\n'
        for source in (client.subscribe("c", "k"), aiter(client.watch("c.Get", "k"))):
            self.sent.clear()
            self.answers = [refusal(503), events]
            async with aclosing(source):
                await anext(source)
            self.assertEqual(self.sent[:2], [of_company("a"), of_company("b")])

    async def test_a_watch_reports_an_error_whose_text_resembles_the_previous_result(self) -> None:
        result = 'data: {"result":1,"epoch":"1"}\n\n'
        self.answers = [result, problem(403, detail="1"), problem(400, detail="the next error")]
        client = AsyncClient(self.address, token=self.token, socket=False)
        async with aclosing(aiter(client.watch("c.Get", "k"))) as results:
            self.assertEqual(await anext(results), 1)
            self.events_end.set()
            with self.assertRaises(CallError) as failure:
                await anext(results)
        self.assertEqual(failure.exception.status, 403)

    async def test_a_proxys_problem_does_not_prove_that_a_call_was_not_executed(self) -> None:
        client = AsyncClient(self.address, token=self.token, retry_for=0)
        for status in (500, 502, 503, 504):
            self.answers = [problem(status, title="failed")]
            with self.assertRaises(CallError) as failure:
                await client.call("c.Add", "k")
            self.assertEqual(failure.exception.outcome, "unknown")
