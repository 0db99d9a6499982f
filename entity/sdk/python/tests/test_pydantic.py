"""Needs pydantic 2, and fails without it."""

import math
from datetime import date
from typing import Annotated, Any

from annotated_types import GroupedMetadata, Lt
from meshnode import CallError, Entity, JsonError
from pydantic import BaseModel, Field, SecretStr
from pydantic.fields import FieldInfo
from support import NodeTest
from test_hints import holder


class Line(BaseModel, strict=True):
    qty: int = Field(gt=0)
    due_on: date = Field(date(2026, 1, 2), alias="dueOn")


class Gift(Line):
    note: str = ""


class Order(BaseModel):
    items: list[Line] = []
    total: float = 0
    secret: SecretStr | None = None
    extra: Any = None


class PydanticTest(NodeTest):
    def test_models_come_back(self):
        h, orders = self.subject(holder(list[Order], [Order()])), [Order(items=[Line(qty=2)])]
        self.assertEqual((h.call("Put", orders), h.entity.state()), (orders, orders))

    def test_rows_are_validated_and_come_back(self):
        kind = Entity("x", state=None)
        kind.method("Push")(
            lambda ctx, qty: ctx.list("lines", Line).push(Line.model_construct(qty=qty))
        )
        kind.query("Check")(
            lambda ctx: self.assertEqual(ctx.list("lines", Line).last(9), [Line(qty=2)])
        )
        h = self.subject(kind)
        self.fails(500, '^list "lines": value.qty: .*greater than 0', h.call, "Push", 0)
        h.call("Push", 2)
        h.call("Check")

    def test_a_bad_request_names_its_fields(self):
        with self.assertRaisesRegex(
            CallError, r"^request\[0\].items\[0\].qty: .*greater than 0"
        ) as caught:
            self.subject(holder(list[Order], [])).call(
                "Put", [{"items": [{"qty": 0}], "total": "x"}]
            )
        self.assertEqual(
            [issue["path"] for issue in caught.exception.data["issues"]],
            [[0, "items", 0, "qty"], [0, "total"]],
        )
        self.fails(
            400,
            "less than 5",
            self.subject(holder(Annotated[int, Field(lt=5)], 0)).call,
            "Put",
            5,
        )

    def test_a_constraint_applies_wherever_its_class_is_declared(self):
        class Column(FieldInfo):
            pass

        class Small(GroupedMetadata):
            def __iter__(self):
                yield Lt(5)

        for constraint in (Column(lt=5), Small()):
            with self.subTest(constraint):
                h = self.subject(holder(Annotated[int, constraint], 0))
                self.fails(400, "less than 5", h.call, "Put", 5)

    def test_refuses_a_state_that_would_not_come_back(self):
        for name, value in (
            ("items", [Gift(qty=1)]),
            ("items", [Line.model_construct(qty=0)]),
            ("total", "1"),
            ("total", math.nan),
            ("secret", SecretStr("x")),
            ("extra", (1,)),
        ):
            kind = Entity("x", state=Order())
            kind.method("Set")(lambda ctx: setattr(ctx.state, name, value))
            self.fails(500, "^state", self.subject(kind).call, "Set")

    def test_refuses_a_reply_of_another_type(self):
        for reply in ([{"total": 1}], [Line(qty=1)], [Order(total=math.nan)], None, [None]):
            kind = Entity("x", state=0)

            @kind.query("Get")
            def get(ctx) -> list[Order]:
                return reply

            with self.subTest(reply):
                self.assertRaisesRegex(
                    JsonError, "^reply", kind._methods["Get"].encode_reply, reply
                )

    def test_does_not_drop_unknown_stored_fields(self):
        with (
            self.assertLogs("meshnode"),
            self.assertRaisesRegex(CallError, r"state.items\[0\].note: unknown field"),
        ):
            self.subject(holder(Order, Order()), state={"items": [{"qty": 1, "note": ""}]}).call(
                "Put", {}
            )

    def test_definitions_move_to_the_root_of_the_schema(self):
        schema = holder(tuple[Order, ...], ())._manifest()["methods"][0]["request_schema"]
        self.assertEqual(schema["items"]["properties"]["items"]["items"], {"$ref": "#/$defs/Line"})
        self.assertEqual(schema["$defs"]["Line"]["properties"]["qty"]["exclusiveMinimum"], 0)
