"""Messages and their outcomes, on the harness."""

from typing import Any, ClassVar

from meshnode import (
    CallError,
    Client,
    Entity,
    Failure,
    Outcome,
)
from support import NodeTest
from test_transactions import Money, account, audit, bank, outcomes


class MessageTest(NodeTest):
    message: ClassVar[dict[str, Any]] = {
        "method": "account.Add",
        "key": "a",
        "request": Money(2),
        "reply_to": "Added",
    }

    def setUp(self) -> None:
        super().setUp()
        outcomes.clear()

    def test_delivers_each_typed_outcome_once(self) -> None:
        h = self.subject(bank, account, audit)
        h.call("Send", {**self.message, "request": Money(-3), "after": "1h"})
        h.call("Send", self.message)
        h.mesh.settle()
        self.assertEqual(outcomes, [Outcome("account.Add", "a", Money(2), Money(2))])
        h.mesh.advance("1h")
        self.assertEqual(
            outcomes[1:],
            [
                Outcome(
                    "account.Add",
                    "a",
                    Money(-3),
                    None,
                    Failure(409, "AlreadyExists", "insufficient funds", {"cents": 1}),
                )
            ],
        )
        h.call("Send", {**self.message, "request": Money(-3), "reply_to": None})
        (dead,) = (message for message in h.mesh.messages() if message.state == "dead")
        self.assertIn("insufficient", dead.error or "")

    def test_the_participants_of_a_reply_must_be_in_the_outcome(self) -> None:
        h = self.subject(bank, account, audit)
        self.fails(500, 'field "to"', h.call, "Send", {**self.message, "reply_to": "Visit"})
        h.call("Send", {**self.message, "reply_to": "Tip"})
        h.mesh.settle()
        self.assertEqual(h.mesh.entity(account, "a").state(), 3)

    def test_an_outcome_may_be_truncated_or_have_new_fields(self) -> None:
        h = self.subject(bank, account)
        h.call(
            "Added",
            {
                "id": "1",
                "method": "a.B",
                "key": "k",
                "truncated": True,
                "new": 1,
                "error": {"status": 404, "code": "NotFound", "new": 1},
            },
        )
        self.assertEqual(
            outcomes, [Outcome("a.B", "k", error=Failure(404, "NotFound"), truncated=True)]
        )

    def test_refuses_a_reply_that_could_not_be_delivered(self) -> None:
        h, memory = self.subject(bank), Entity("x", state=0, storage="memory")
        memory.method("Added")(lambda ctx, message: ctx.send(**message))
        self.fails(500, "needs a durable kind", self.subject(memory).call, "Added", self.message)
        self.fails(
            500,
            "no method bank.Added.*without a prefix",
            h.call,
            "Send",
            {**self.message, "reply_to": "bank.Added"},
        )
        self.fails(500, "is a query", h.call, "Send", {**self.message, "reply_to": "Peek"})
        self.fails(
            500,
            "request.request: want object.*bank.Added.*reply_to.*Outcome",
            h.call,
            "Send",
            {**self.message, "request": 1},
        )

    def test_a_client_marks_the_calls_of_a_handler_unless_they_are_independent(self) -> None:
        kind = Entity("x", state=0)
        kind.method("Do")(lambda ctx: "")
        kind.method("Use")(
            lambda ctx, use: list(getattr(Client(), use[0])("x.Do", "k", independent=use[1]))
        )
        h = self.subject(kind)
        for use in ("call", "stream", "send"):
            h.call("Use", [use, True])
            self.assertRaisesRegex(CallError, "independent", h.call, "Use", [use, False])
