import asyncio
import unittest
from typing import Any

from meshnode import AsyncClient, Caller, CallError, Context, Entity, PresenceEntry
from meshnode.testing import Harness


class HandlerTest(unittest.TestCase):
    def test_the_harness_supplies_users_and_presence_and_records_audiences(self) -> None:
        room = Entity("room", state=0)
        room.method("Role")(lambda ctx: ctx.caller.role)

        @room.method("Say")
        def say(ctx: Context[int]) -> None:
            ctx.publish(ctx.caller.claims["plan"], except_connection=None)
            ctx.publish(ctx.presence(), to_user=ctx.caller.name)
            ctx.emit(3, except_connection=ctx.caller.connection)
            ctx.set_timer("t", "Role", after=1)

        h = Harness(room)
        h.caller, h.presence = (
            Caller("alice", "user", claims={"plan": "pro"}, connection="c"),
            [PresenceEntry("c", "alice", 1)],
        )
        h.call("Say")
        self.assertEqual(h.events, ["pro", [{"connection": "c", "user": "alice", "value": 1}]])
        self.assertEqual(h.audiences, [None, {"to": {"user": "alice"}}])
        self.assertEqual((h.emitted, h.emitted_audiences), ([3], [{"except": {"connection": "c"}}]))
        self.assertEqual(h.fire("t"), "admin")

    def test_a_malformed_audience_never_means_everyone(self) -> None:
        room = Entity("room", state=0)
        room.method("publish")(lambda ctx, options: ctx.publish(1, **options))
        room.method("emit")(lambda ctx, options: ctx.emit(1, **options))
        for options in (
            {"to_user": None},
            {"to_user": ""},
            {"to_connection": None},
            {"except_user": None},
            {"to_user": "a", "to_connection": "c"},
        ):
            for method in "publish", "emit":
                self.assertRaisesRegex(
                    ValueError, f"ctx.{method}: ", Harness(room).call, method, options
                )

    def test_a_misplaced_or_misspelled_hook_is_rejected(self) -> None:
        room = Entity("room", state=0)
        for name in "Authorize", "authorize", "presence_changed":
            self.assertRaisesRegex(ValueError, "the node calls only", room.method, name)
        for name in "authorize", "PresenceChanged":
            self.assertRaisesRegex(ValueError, "the node calls only", room.query, name)


class ClientTest(unittest.IsolatedAsyncioTestCase):
    async def test_a_subscription_renews_its_token_and_replaces_the_set(self) -> None:
        opening = (
            b'event: open\nid: e-7\ndata: {"seq":7}\n\n'
            b"event: presence\n"
            b'data: {"reset":true,"set":[{"connection":"%b","user":"u","value":1}]}\n\n'
        )
        bodies, heads, seen = [opening % b"a", opening % b"b", b""], list[bytes](), list[Any]()

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            heads.append(await reader.readuntil(b"\r\n\r\n"))
            body = bodies.pop(0) + b'event: error\ndata: {"status":401}\n\n'
            writer.write(
                b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n"
                b"content-length: %d\r\n\r\n%b" % (len(body), body)
            )
            writer.close()

        async def token() -> str:
            return f"t{len(heads)}"

        async with await asyncio.start_server(answer, "127.0.0.1") as server:
            client = AsyncClient(
                f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", token=token
            )
            with self.assertRaises(CallError):  # the third token is refused at once
                async for notice in client.subscribe("room", "k", presence=1):
                    if notice.type == "presence":
                        seen.append(
                            (
                                notice.id,
                                [entry.connection for entry in notice.presence],
                                notice.left,
                            )
                        )
        self.assertEqual(seen, [("e-7", ["a"], []), ("e-7", ["b"], ["a"])])
        self.assertRegex(heads[1], rb"(?s)\?presence=1&after=e-7 .*Bearer t1")

    async def test_a_token_function_must_return_a_token(self) -> None:
        with self.assertRaisesRegex(TypeError, "token"):
            await AsyncClient("http://127.0.0.1:1", token=lambda: "").call("room.Say", "k")
