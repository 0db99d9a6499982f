"""Collections and indexes in the harness."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from enum import Enum
from typing import Any

from meshnode import AsyncClient, CallError, Context, Entity, JsonError, Match
from support import NodeTest


@dataclass
class Note:
    day: date


class Status(Enum):
    PAID = "paid"


class CollectionsTest(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        kind = Entity[Any]("x", state=None)
        kind.index("value")(lambda state: Status.PAID if state == "enum" else state)
        kind.method("Run")(lambda ctx: self.handler(ctx))
        kind.method("Push")(lambda ctx: ctx.list("l").push(1))

        @kind.query("Overtaken")
        async def overtaken(ctx: Context[Any]) -> Any:
            await AsyncClient().call("x.Push", ctx.key, independent=True)
            return await ctx.list("l").length()

        self.x = self.subject(kind)

    def call(self, handler: Callable[[Context[Any]], object]) -> Any:
        self.handler = handler
        return self.x.call("Run")

    def test_a_handler_can_return_a_page(self) -> None:
        self.x.call("Push")
        self.assertEqual(self.call(lambda ctx: ctx.list("l").range()), [[0, 1]])

    def test_a_typed_row_comes_back_and_a_mismatch_names_it(self) -> None:
        self.call(
            lambda ctx: [
                ctx.map("m", Note).set("a", Note(date.min)),
                ctx.map("m", bytes).set("b", b"\0"),
            ]
        )
        self.call(
            lambda ctx: self.assertEqual(ctx.map("m", Note).range(to="b"), [("a", Note(date.min))])
        )
        self.assertEqual(self.x.entity.run(lambda ctx: ctx.map("m").get("b")), b"\0")
        for hint, key, reason in (
            (dict[str, int], "a", "value.day: want integer"),
            (bytes, "a", "want bytes"),
            (Note, "b", "got bytes"),
        ):
            with (
                self.assertLogs("meshnode"),
                self.assertRaisesRegex(CallError, f'^map "m": row "{key}".*{reason}') as caught,
            ):
                self.call(lambda ctx: ctx.map("m", hint).get(key))
            self.assertEqual(caught.exception.status, 503)
        with self.assertRaisesRegex(CallError, '^list "l": value: want Note, got bytes'):
            self.call(lambda ctx: ctx.list("l", Note).push(b""))  # type: ignore[arg-type]

    def test_operations_apply_in_the_order_of_their_calls_and_copy_their_values(self) -> None:
        async def handler(ctx: Context[Any]) -> Any:
            rows = ctx.map("m")
            before, _, after = await asyncio.gather(
                rows.get("k"), rows.set("k", [1]), rows.get("k")
            )
            after.append(2)
            unchanged = await rows.get("k")
            await rows.set("k", after)
            return [before, unchanged]

        self.assertEqual(self.call(handler), [None, [1]])

    def test_a_rejected_write_fails_the_call_although_it_is_caught(self) -> None:
        def handler(ctx: Context[Any]) -> None:
            ctx.list("l").push(1)
            with suppress(CallError):
                ctx.map("l").clear()

        self.assertRaisesRegex(CallError, "is a list", self.call, handler)
        self.assertFalse(self.x.entity.exists())

    def test_a_query_reads_one_version(self) -> None:
        self.assertEqual([self.x.call("Overtaken") for _ in range(3)], [0, 1, 2])

    def test_a_write_of_rows_raises_the_version_and_outdates_the_cache(self) -> None:
        self.x.call("Push")
        version = self.call(lambda ctx: ctx.committed())
        self.call(lambda ctx: setattr(ctx, "cache", "stale"))
        self.assertEqual(self.call(lambda ctx: ctx.cache), "stale")
        self.x.call("Push")
        self.assertIsNone(self.call(lambda ctx: ctx.cache))
        self.assertGreater(self.call(lambda ctx: ctx.committed()), version)

    def test_find_follows_the_committed_state(self) -> None:
        self.call(lambda ctx: setattr(ctx, "state", "enum"))
        self.assertRaisesRegex(
            CallError,
            "^index value",
            self.call,
            lambda ctx: setattr(ctx, "state", [ctx.list("l").push(1)]),
        )
        self.assertEqual(self.call(lambda ctx: ctx.list("l").range()), [])
        matching: list[Any] = [
            {},
            {"equals": Status.PAID},
            {"prefix": "p", "from_": "paid", "to": "q", "key_prefix": "t"},
        ]
        for options in (
            *matching,
            {"equals": ""},
            {"to": "paid"},
            {"from_": 0},
            {"prefix": "a"},
            {"key_prefix": "x"},
        ):
            self.assertEqual(
                self.x.mesh.find("x", "value", **options).entities,
                [Match("test", "paid")] if options in matching else [],
                options,
            )
        self.assertRaisesRegex(JsonError, "^equals", self.x.mesh.find, "x", "value", equals=None)
        self.call(lambda ctx: ctx.delete())
        self.assertEqual(self.x.mesh.find("x", "value").entities, [])

    def test_an_invalid_index_fails_its_declaration(self) -> None:
        kind = Entity("x", state="")
        for name in "abcdefgh":
            kind.index(name)(len)
        for name, version, reason in (
            ("é", 1, "want a name"),
            ("i", 0, "version 0"),
            ("a", 1, "twice"),
            ("i", 1, "at most 8"),
        ):
            with self.assertRaisesRegex(ValueError, reason):
                kind.index(name, version=version)(len)
        self.assertRaisesRegex(
            ValueError, "durable", Entity("x", state="", storage="memory").index, "a"
        )
