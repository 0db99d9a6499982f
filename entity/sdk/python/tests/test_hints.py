"""All annotations here are strings."""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass, field
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any, Generic, Literal, TypedDict, TypeVar
from uuid import UUID, uuid4

from meshnode import CallError, Context, Entity, JsonError
from support import NodeTest

T = TypeVar("T")


class Size(str, enum.Enum):
    SMALL = "s"


@dataclass
class Line:
    qty: int
    size: Size = Size.SMALL

    def __post_init__(self) -> None:
        if self.qty < 1:
            raise ValueError("qty must be positive")


class Gift(Line):
    pass


class Order(TypedDict):
    items: list[Line]


@dataclass(frozen=True, slots=True)
class Tree(Generic[T]):
    value: T
    children: list[Tree[T]] = field(default_factory=list)


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass
class Price:
    cents: int

    def __post_init__(self) -> None:
        self.cents *= 100


class And(TypedDict):
    args: list[And | Or | int]
    op: Literal["and"]


class Or(TypedDict):
    args: list[And | Or | int]
    op: Literal["or"]


def holder(hint: Any, initial: Any) -> Entity[Any]:
    """Return a kind whose request, reply and state have one type."""

    def put(ctx: Context[Any], value: Any) -> Any:
        ctx.state = value
        return value

    put.__annotations__ = {"ctx": Context[hint], "value": hint, "return": hint}
    kind = Entity("holder", state=initial)
    kind.method("Put")(put)
    return kind


class HintsTest(NodeTest):
    def test_values_come_back_with_their_types(self) -> None:
        for hint, value in (
            ("Order", {"items": [Line(2)]}),
            ("Tree[Size]", Tree(Size.SMALL, [Tree(Size.SMALL)])),
            ("Line | None", None),
            ("dict[int, set[Size]]", {1: {Size.SMALL}}),
            ("tuple[int, tuple[str, ...]]", (1, ("a",))),
            ("list[float | int]", [1, 1.5]),
            ("Access", Access.READ | Access.WRITE),
            ("Decimal", Decimal("-1.50")),
            ("Order | Line", Line(1)),
            ("Literal[1, True]", True),
            ("datetime", datetime(2026, 1, 2, tzinfo=timezone.utc)),
        ):
            h = self.subject(holder(hint, value))
            self.assertEqual(repr((h.call("Put", value), h.entity.state())), repr((value, value)))
        self.assertEqual(repr(self.subject(holder(float, 0)).call("Put", 2)), "2.0")

    def test_a_bad_request_names_its_field(self) -> None:
        cases: list[tuple[object, list[str], str]] = [
            ({"qty": True}, ["qty"], "want integer, got boolean"),
            ({"qty": 1.5}, ["qty"], "want integer, got number"),
            ({}, ["qty"], "required"),
            ({"qty": 1, "size": []}, ["size"], "want one of 's'"),
            ({"qty": 1, "x": None}, ["x"], "unknown field"),
            ({"qty": 0}, [], "qty must be positive"),
            (None, [], "want object, got null"),
        ]
        for line, path, message in cases:
            with self.assertRaises(CallError) as caught:
                self.subject(holder("Order | int", 0)).call("Put", {"items": [{"qty": 1}, line]})
            self.assertEqual(
                str(caught.exception), f"{'.'.join(['request.items[1]', *path])}: {message}"
            )
            self.assertEqual(
                (caught.exception.status, caught.exception.data),
                (400, {"issues": [{"path": ["items", 1, *path], "message": message}]}),
            )

    def test_refuses_a_state_that_would_not_come_back(self) -> None:
        typo, invalid = Line(1), Line(1)
        typo.qyt = 2  # type: ignore[attr-defined]
        invalid.qty = 0
        for hint, value, message in (
            ("Line", Gift(1), "want Line, got Gift"),
            ("Line", typo, "qyt: unknown field"),
            ("Line", invalid, "must be positive"),
            ("Price", Price(1), "cents: Price.__post_init__"),
            ("Decimal", Decimal("NaN"), "finite"),
            ("Line | Gift", Gift(1), "another member"),
            ("list[str] | list[Size]", [Size.SMALL], "another member"),
            ("list[Any]", [Line(1)], "cannot hold"),
        ):
            self.assertRaisesRegex(JsonError, "^state.*" + message, holder(hint, value)._manifest)

    def test_refuses_a_reply_of_another_type(self) -> None:
        kind = Entity("x", state=0)

        @kind.query("Get")
        def get(ctx: Context[int]) -> Line:
            return Gift(1)

        self.fails(500, "^reply: want Line", self.subject(kind).call, "Get")

    def test_an_unknown_stored_field_needs_a_migration(self) -> None:
        kind = Entity("x", state=Line(1), schema=2, migrate=lambda old, _: Line(old["n"]))
        kind.method("Get")(lambda ctx: ctx.state)
        self.assertEqual(
            self.subject(kind, state={"n": 3}, schema=1).call("Get"), {"qty": 3, "size": "s"}
        )
        with (
            self.assertLogs("meshnode"),
            self.assertRaisesRegex(CallError, "state.n: unknown field"),
        ):
            self.subject(kind, state={"qty": 1, "n": 3}).call("Get")

    def test_a_random_default_of_a_new_field_does_not_fail_queries(self) -> None:
        @dataclass
        class State:
            id: str = field(default_factory=lambda: uuid4().hex)

        kind = Entity("x", state=State(id=""))

        @kind.query("Id")
        def get(ctx: Context[Any]) -> UUID:
            return UUID(ctx.state.id or uuid4().hex)

        kind.method("Ask")(lambda ctx: ctx.query("x.Id", "other").version)
        self.assertEqual(self.subject(kind, state={}).call("Ask"), 4)

    def test_an_absent_request_selects_the_default(self) -> None:
        kind = holder(int, 0)
        kind.method("Echo")(lambda ctx, by=1: ctx.publish(by))
        kind.method("Later")(
            lambda ctx: (
                ctx.set_timer("absent", "Echo", after=1)
                or ctx.set_timer("null", "Echo", None, after=2)
            )
        )
        h = self.subject(kind)
        h.call("Echo")
        h.call("Echo", None)
        h.call("Later")
        h.mesh.advance(3)
        self.assertEqual([event.data for event in h.entity.events()], [1, None, 1, None])
        self.fails(400, "^request: required", h.call, "Put")

    def test_checks_messages_and_timers(self) -> None:
        kind = holder(Line, Line(1))
        kind.method("Send")(lambda ctx, method: ctx.send(method, "k", Line(2)))
        kind.method("Timer")(lambda ctx: ctx.set_timer("t", "Put", {"qty": "2"}, after=1))
        foreign = Entity("foreign", state=0)
        foreign.method("Put")(lambda ctx: None)
        h = self.subject(kind, foreign)
        h.call("Send", "holder.Put")
        h.call("Send", "foreign.Put")
        self.assertEqual(
            [message.request for message in h.mesh.messages()], [{"qty": 2, "size": "s"}] * 2
        )
        self.fails(500, "no method Putt", h.call, "Send", "holder.Putt")
        self.fails(500, "^request.qty: want integer", h.call, "Timer")

    def test_recursive_unions_do_not_backtrack(self) -> None:
        good, bad = (
            json.loads('{"args":[' * 30 + leaf + '],"op":"or"}' * 30) for leaf in ("1", "null")
        )
        h = self.subject(holder("And | Or", good))
        self.assertEqual(h.call("Put", good), good)
        with self.assertRaises(CallError) as caught:
            h.call("Put", bad)
        self.assertEqual(
            [issue["path"] for issue in caught.exception.data["issues"]], [["args", 0] * 30] * 2
        )

    def test_refuses_odd_numbers(self) -> None:
        for hint, value in (
            ("Decimal", "NaN"),
            ("Decimal", "1e999999999"),
            ("dict[int, int]", {"01": 1}),
            ("dict[int, int]", {"1_0": 1}),
            ("Access", -1),
        ):
            self.fails(
                400, "^request", self.subject(holder(hint + " | None", None)).call, "Put", value
            )

    def test_refuses_a_bad_key(self) -> None:
        kind = Entity("x", state=0)
        kind.method("Query")(lambda ctx, key: ctx.query("a.B", key))
        for key in ("", 1, None):
            self.fails(500, "^key", self.subject(kind).call, "Query", key)

    def test_an_uncallable_handler_fails_the_start(self) -> None:
        handlers: list[Any] = [lambda: 0, lambda ctx, a, b: 0, lambda ctx, *, a: 0]
        for handler in handlers:
            kind = Entity("x", state=0)
            kind.method("Run")(handler)
            self.assertRaisesRegex(TypeError, "x.Run: a handler takes", kind._manifest)

    def test_announces_schemas(self) -> None:
        properties = {
            "value": {"enum": ["a"]},
            "children": {"type": "array", "items": {"$ref": "#/$defs/Tree"}},
        }
        tree: dict[str, Any] = {
            "type": "object",
            "properties": properties,
            "required": ["value"],
            "additionalProperties": False,
        }
        schema = {**tree, "$defs": {"Tree": tree}}
        self.assertEqual(
            holder(Tree[Literal["a"]], Tree("a"))._manifest()["methods"],
            [{"name": "Put", "request_schema": schema, "reply_schema": schema}],
        )

    def test_an_unusable_hint_fails_the_start(self) -> None:
        for hint in ("bytes", "Missing"):
            self.assertRaisesRegex(TypeError, f"holder.Put.*{hint}", holder(hint, 0)._manifest)
