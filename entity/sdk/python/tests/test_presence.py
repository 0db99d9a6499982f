import asyncio
import unittest
from contextlib import closing
from typing import Any

from meshnode import AsyncClient, CallError, Context, Entity
from meshnode.testing import Event
from support import POLICY, NodeTest


class HandlerTest(NodeTest):
    def test_a_handler_sees_users_and_presence_and_selects_audiences(self) -> None:
        room = Entity("room", state=0)
        room.method("Role")(lambda ctx: ctx.publish(ctx.caller.role))

        @room.method("Say")
        def say(ctx: Context[int]) -> None:
            ctx.publish(ctx.caller.claims["plan"], except_connection=None)
            ctx.publish(ctx.presence(), to_user=ctx.caller.name)
            ctx.emit(3, except_connection="c")
            ctx.set_timer("t", "Role", after=1)

        mesh = self.start(room, policy=POLICY)
        alice = mesh.as_user("alice", {"plan": "pro"})
        with closing(alice.subscribe("room", "alice", presence=1)) as notices:
            (entry,) = next(notice.presence for notice in notices if notice.presence)
            alice.call("room.Say", "alice")
        mesh.advance(2)
        present = [{"connection": entry.connection, "user": "alice", "value": 1}]
        self.assertEqual(
            mesh.entity(room, "alice").events(),
            [
                Event(3, transient=True, except_connection="c"),
                Event("pro"),
                Event(present, to_user="alice"),
                Event("admin"),
            ],
        )

    def test_a_malformed_audience_never_means_everyone(self) -> None:
        room = self.subject(Entity("room", state=0)).entity
        for options in (
            {"to_user": None},
            {"to_user": ""},
            {"to_connection": None},
            {"except_user": None},
            {"to_user": "a", "to_connection": "c"},
        ):
            for method in "publish", "emit":
                self.assertRaisesRegex(
                    ValueError,
                    f"ctx.{method}: ",
                    room.run,
                    lambda ctx: getattr(ctx, method)(1, **options),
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

    async def test_a_token_from_a_file_loses_its_newline(self) -> None:
        fixed = AsyncClient("http://127.0.0.1:1", token="secret\n")
        renewed = AsyncClient("http://127.0.0.1:1", token=lambda: "secret\r\n")
        for client in (fixed, renewed):
            self.assertEqual((await client._caller().bearer()).token, "secret")

    async def test_a_token_function_must_return_a_token(self) -> None:
        with self.assertRaisesRegex(CallError, "token"):
            await AsyncClient("http://127.0.0.1:1", token=lambda: "").call("room.Say", "k")
