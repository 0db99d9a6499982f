"""Programs that would give a wrong result without an error."""

import json
import secrets
from dataclasses import dataclass, field
from datetime import date
from typing import Literal

from meshnode import Entity, JsonError
from meshnode._common.hints import export
from pydantic import BaseModel, Field
from support import NodeTest


class Patch(BaseModel):
    type: Literal["patch"] = "patch"
    name: str | None = None
    email: str | None = None
    active: bool = True
    tags: list[str] = Field(default_factory=list)
    id: str = Field(default_factory=secrets.token_hex)


class RefusalTest(NodeTest):
    def test_a_state_keeps_the_members_of_the_initial_one(self):
        card = Entity("card", state={"spent": 0, "limit": 100})
        card.query("Limit")(lambda ctx: ctx.state.get("limit"))
        card.method("Drop")(lambda ctx: ctx.state.pop("limit"))
        h = self.subject(card)
        self.fails(500, "state.limit: the initial state has this member", h.call, "Drop")
        h.entity.set_state({"spent": 5})
        self.fails(503, "state.limit.*raise the schema", h.call, "Limit")

    def test_an_initial_state_has_no_generated_value(self):
        @dataclass
        class Room:
            members: list[str] = field(default_factory=lambda: ["admin"])
            invite: str = field(default_factory=secrets.token_hex)

        class Day(BaseModel):
            on: date = Field(default_factory=date.today)

        for state, path in ((Room(), "state.invite"), (Day(), "state.on")):
            with self.assertRaisesRegex(JsonError, f"{path}: its default_factory runs only once"):
                Entity("x", state=state)._manifest()
        for state in (Room(invite=""), Day(on=date(2026, 1, 1))):
            Entity("x", state=state)._manifest()

    def test_a_changed_row_must_be_stored(self):
        shop = Entity("shop", state=None)
        shop.method("Fill")(lambda ctx: ctx.map("items").set("tea", {"left": 1}))

        def sell(ctx, then):
            items = ctx.map("items")
            item = items.get("tea")
            item["left"] -= 1
            if then == "set":
                items.set("tea", dict(item))
            elif then == "late":
                items.set("tea", item)
                item["left"] -= 1
            elif then == "move":
                ctx.list("sold").push(item)
            return item["left"]

        shop.method("Sell")(sell)
        shop.query("Try")(sell)
        h = self.subject(shop)
        h.call("Fill")
        self.fails(500, "the row 'tea' was changed, but not stored", h.call, "Sell", "forget")
        self.fails(500, "the row 'tea' was changed, but not stored", h.call, "Sell", "late")
        self.assertEqual(
            [h.call("Try", ""), h.call("Sell", "move"), h.call("Sell", "set")], [0] * 3
        )

    def test_unset_fields_arrive_unset(self):
        user = Entity("user", state=None)

        @user.method("Patch")
        def apply(ctx, patch: Patch):
            return sorted(patch.model_fields_set)

        h = self.subject(user)
        self.assertEqual(h.call("Patch", Patch(email=None)), ["email", "id", "type"])
        grown = Patch()
        grown.tags.append("new")
        self.assertEqual(h.call("Patch", grown), ["id", "tags", "type"])
        undeclared = json.loads(export(Patch(name="Ann"), "request", "sent"))
        self.assertEqual(sorted(undeclared), ["active", "id", "name", "tags", "type"])
