"""Participants and replies, on the harness.

The ignored type errors are checks too, because mypy reports an unused ignore.
"""

import asyncio
import threading
import unittest
import warnings
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar
from unittest import mock

from meshnode import (
    AsyncParticipant,
    Caller,
    Client,
    Context,
    EffectError,
    Entity,
    EntityError,
    Failure,
    JsonError,
    Outcome,
    Participant,
)
from meshnode.testing import Harness


@dataclass
class Money:
    cents: int


@dataclass
class Payment:
    from_: str
    to: list[str]
    cents: int


account, bank = Entity("account", state=0), Entity("bank", state=0)
account.method("Close")(lambda ctx: ctx.delete())
account.method("Crash")(lambda ctx: 1 / 0)
account.method("Grow")(lambda ctx: [ctx.list("log").push("x" * 1_000_000) for _ in range(6)])
account.method("Nest", participants={"to": "account"})(lambda ctx, *, to: None)
account.query("Total", participants={"of": "account"})(
    lambda ctx, *, of: sum(a.Balance() for a in of)
)
account.query("Cheat", participants={"of": "account"})(lambda ctx, *, of: of.Close())
bank.method("Send")(lambda ctx, message: ctx.send(**message))
bank.method("Tip", participants={"key": account})(lambda ctx, *, key: key.Add(Money(1)))
bank.method("Visit", participants={"to": account})(lambda ctx, *, to: None)
bank.query("Peek")(lambda ctx, key: ctx.query("account.Balance", key))


@account.method("Add")
def add(ctx: Context[int], money: Money) -> Money:
    ctx.state += money.cents
    ctx.list("log").push(money.cents)
    ctx.publish(money.cents)
    ctx.emit(money.cents)
    ctx.send("audit.Note", ctx.caller.name)
    ctx.set_timer("idle", "Close", after=1)
    if ctx.state < 0:
        raise EntityError(409, "insufficient funds", Money(-ctx.state))
    return Money(ctx.state)


@account.query("Balance")
async def balance(ctx: Context[int]) -> int:
    return ctx.state


@bank.method("Pay", participants={"from": "account", "to": "account"})
async def pay(
    ctx: Context[int], payment: Payment, *, from_: AsyncParticipant, to: list[AsyncParticipant]
) -> list[int]:
    ctx.state += 1
    replies = await asyncio.gather(*(payee.call(add, Money(payment.cents)) for payee in to))
    await from_.Add(Money(-payment.cents * len(to)))
    return [await from_.call(balance), *(reply.cents for reply in replies)]


@bank.method("PayInThread", participants={"from": "account", "to": "account"})
def pay_in_thread(
    ctx: Context[int], payment: Payment, *, from_: Participant, to: list[Participant]
) -> list[int]:
    ctx.state += 1
    replies = [payee.call(add, Money(payment.cents)) for payee in to]
    from_.Add(Money(-payment.cents * len(to)))
    return [from_.call(balance), *(reply.cents for reply in replies)]


@bank.method("Added")
def added(ctx: Context[int], outcome: Outcome[Money, Money]) -> None:
    assert outcome.id and ctx.caller.role == "admin"
    ctx.cache = [*(ctx.cache or ()), outcome]


async def type_errors(to: AsyncParticipant, blocking: Participant) -> None:
    await to.call(add, 5)  # type: ignore
    await to.call(add)  # type: ignore
    to.call(balance)  # type: ignore[unused-coroutine]
    len(await to.call(balance))  # type: ignore[arg-type]
    len(blocking.call(add, Money(1)))  # type: ignore[arg-type]


def transact(
    body: Callable[[AsyncParticipant], Any], then: Callable[[Any], Awaitable[Any]] | None = None
) -> int:
    """Call body with a new account, await then of its result, and return the committed balance."""
    kind = Entity("x", state=0)

    @kind.method("Run", participants={"to": "account"})
    async def run(ctx: Context[int], *, to: AsyncParticipant) -> None:
        result = body(to)
        if then:
            await then(result)

    h = Harness(kind, entities=[account])
    h.call("Run", {"to": "a"})
    return h.entity(account, "a").state


class TransactionTest(unittest.TestCase):
    def setUp(self) -> None:
        warnings.filterwarnings("ignore", "coroutine .*call_participant.* was never awaited")

    def fails(
        self, status: int, detail: str, function: Callable[..., Any], *arguments: Any
    ) -> EntityError:
        with self.assertRaisesRegex(EntityError, detail) as caught:
            function(*arguments)
        self.assertEqual(caught.exception.status, status)
        return caught.exception

    def test_commits_all_effects_or_none(self) -> None:
        for method in ("Pay", "PayInThread"):
            h = Harness(bank)
            a, b = h.entity(account, "a", state=10), h.entity(account, "b")
            self.assertEqual(
                self.fails(
                    409, "insufficient", h.call, method, {"from": "a", "to": ["b"], "cents": 11}
                ).data,
                {"cents": 1},
            )
            self.assertEqual(
                (h.state, a.state, b.exists, b.rows("log"), b.events, b.emitted, b.sent, b.timers),
                (0, 10, False, {}, [], [], [], {}),
            )
            self.assertEqual(h.call(method, Payment("a", ["b", "c", "b"], 3)), [1, 3, 3, 6])
            self.assertEqual(
                (h.state, a.state, b.rows("log"), b.events, b.emitted, list(b.timers)),
                (1, 1, {0: 3, 1: 3}, [3, 3], [3, 3], ["idle"]),
            )
            self.assertEqual(
                (a.sent, h.call("Peek", "b"), a.call("Total", {"of": ["a", "b", "c"]})),
                ([{"method": "audit.Note", "key": "test"}], 6, 10),
            )

    def test_a_caught_failure_has_no_effect(self) -> None:
        async def catch(calls: Awaitable[Any]) -> None:
            with suppress(EntityError):
                await calls

        for collect in (True, False):
            self.assertEqual(
                transact(
                    lambda to: asyncio.gather(
                        *(to.Add(Money(n)) for n in (-1, 2, -3)), return_exceptions=collect
                    ),
                    catch,
                ),
                2,
            )
        self.assertEqual(transact(lambda to: to.Add(Money(-1)), catch), 0)

    def test_a_forgotten_await_loses_neither_the_call_nor_its_failure(self) -> None:
        wrappers: list[Callable[[Any], Any]] = [
            id,
            asyncio.create_task,
            asyncio.gather,
            asyncio.shield,
            lambda call: asyncio.create_task(call).cancel(),
        ]
        for wrap in wrappers:
            # The answer arrives after the return, or before.
            for then in (None, lambda results: results[1].Add(Money(0))):
                with self.subTest(wrap=wrap, then=then):
                    self.assertEqual(transact(lambda to: (wrap(to.Add(Money(1))), to), then), 1)
                    self.fails(
                        409,
                        "insufficient",
                        transact,
                        lambda to: (wrap(to.Add(Money(-1))), to),
                        then,
                    )

    def test_a_task_that_outlives_the_handler_fails_the_transaction(self) -> None:
        async def twice(to: AsyncParticipant) -> None:
            with suppress(EffectError):
                await to.Add(Money(1))
                await to.Add(Money(1))

        async def slow(to: AsyncParticipant) -> None:
            await to.Add(Money(1))
            await asyncio.Event().wait()

        with self.assertLogs("meshnode"), self.assertRaisesRegex(EffectError, "still running"):
            transact(lambda to: asyncio.create_task(slow(to)), lambda _: asyncio.sleep(0))
        for then in (None, lambda _: asyncio.sleep(0)):
            with (
                self.assertLogs("meshnode"),
                self.assertRaisesRegex(
                    EffectError, "a participant was used after the handler returned"
                ),
            ):
                transact(lambda to: asyncio.create_task(twice(to)), then)

    def test_has_the_limits_of_a_node(self) -> None:
        h = Harness(account, "a")
        for request in (
            None,
            {"other": "b"},
            {"to": ""},
            {"to": 1},
            {"to": [None]},
            {"to": "é" * 513},
        ):
            self.fails(400, 'the field "to"', h.call, "Nest", request)
        h.call("Nest", {"to": list(map(str, range(100))) * 2})
        self.fails(400, "101 participants", h.call, "Nest", {"to": list(map(str, range(101)))})
        self.fails(400, "its own participant", h.call, "Nest", {"to": "a"})
        self.assertRaisesRegex(EffectError, "in a query", h.call, "Cheat", {"of": "b"})
        self.fails(501, "kind account", Harness(bank).call, "Pay", {})
        self.fails(
            412,
            "in memory",
            Harness(bank, entities=[Entity("account", state=0, storage="memory")]).call,
            "Pay",
            {},
        )
        self.fails(412, "do not nest", transact, lambda to: to.Nest({"to": "b"}))
        self.fails(412, "has deleted", transact, lambda to: [to.Close(), to.Add(Money(1))])
        self.fails(429, "the commit has", transact, lambda to: [to.Grow() for _ in range(3)])
        self.fails(
            503,
            "schema 2",
            h.entity(account, "new", state=0, schema=2).entity(account, "a").call,
            "Total",
            {"of": ["new"]},
        )
        with self.assertLogs("meshnode"):
            self.fails(500, "the handler failed", transact, lambda to: to.Crash())
        self.assertRaisesRegex(
            AttributeError, "account has no method pay", transact, lambda to: to.call(pay)
        )

    def test_a_list_in_place_of_a_key_or_the_reverse_is_the_fault_of_the_caller(self) -> None:
        h = Harness(bank, entities=[account])
        self.fails(400, '"key" must hold one key', h.call, "Tip", {"key": ["a"]})
        self.fails(400, '"of" must hold a list', Harness(account).call, "Total", {"of": "a"})
        self.fails(400, '"from" must hold one key', h.call, "Pay", {"from": ["a"], "to": []})
        self.fails(400, '"to" must hold a list', h.call, "Pay", {"from": "a", "to": "b"})

    def test_loads_the_old_spelling_of_a_keyword(self) -> None:
        kind, old = Entity("x", state=Payment("", [], 0)), {"from_": "a", "to": [], "cents": 1}
        self.assertEqual(kind._load(old, 1), Payment("a", [], 1))
        self.fails(
            400,
            "from_: unknown",
            Harness(bank, entities=[account]).call,
            "Pay",
            {**old, "from": "b"},
        )

    def test_rejects_invalid_declarations(self) -> None:
        kind = Entity("x", state=0)
        self.assertRaisesRegex(
            ValueError,
            "only a durable kind",
            Entity("x", state=0, storage="memory").method,
            "M",
            participants={"to": "x"},
        )
        self.assertRaisesRegex(
            TypeError, "want the names", kind.method, "M", participants={"to": 1}
        )
        kind.method("M", participants={"from": "x"})(lambda ctx: None)
        self.assertRaisesRegex(TypeError, "x.M: .*'from_'", kind._manifest)

    def test_concurrent_transactions_are_serializable(self) -> None:
        async def race() -> None:
            await asyncio.gather(
                *(h.entity(bank, key).acall("Pay", Payment("a", ["b"], 1)) for key in "xyz")
            )

        h = Harness(account, "a", state=6)
        for left in (3, 0):
            asyncio.run(race())
            self.assertEqual(h.state, left)

    def test_handlers_that_fill_their_threads_leave_some_for_participants_and_queries(self) -> None:
        async def fill(method: str) -> list[Any]:
            return await asyncio.wait_for(
                asyncio.gather(*(Harness(kind).acall(method, {"to": "b"}) for _ in range(4))), 20
            )

        kind, full = Entity("x", state=0), threading.Barrier(2, timeout=20)
        kind.method("Write", participants={"to": "x"})(lambda ctx, *, to: to.Ask(full.wait()))
        kind.query("Read", participants={"to": "x"})(lambda ctx, *, to: to.Key(full.wait()))
        kind.method("Ask")(lambda ctx: ctx.query("x.Key", "b", full.wait()))
        kind.query("Key")(lambda ctx: ctx.key)
        with (
            mock.patch("meshnode._entity.run._MAX_THREADS", 2),
            mock.patch.dict("meshnode._entity.run._pools", clear=True),
        ):
            for method in ("Write", "Read"):
                self.assertEqual(asyncio.run(fill(method)), ["b"] * 4)


class MessageTest(unittest.TestCase):
    message: ClassVar[dict[str, Any]] = {
        "method": "account.Add",
        "key": "a",
        "request": Money(2),
        "reply_to": "Added",
    }

    def test_delivers_each_typed_outcome_once(self) -> None:
        h = Harness(bank, entities=[account])
        h.call("Send", {**self.message, "request": Money(-3), "after": 1})
        h.call("Send", self.message)
        h.deliver()
        self.assertEqual(h.cache[:1], [Outcome("account.Add", "a", Money(2), Money(2))])
        h.deliver()
        self.assertEqual(
            h.cache[1:],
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
        self.assertRaisesRegex(EntityError, "insufficient", h.deliver)

    def test_the_participants_of_a_reply_must_be_in_the_outcome(self) -> None:
        h = Harness(bank, entities=[account])
        self.assertRaisesRegex(
            EffectError, 'field "to"', h.call, "Send", {**self.message, "reply_to": "Visit"}
        )
        h.call("Send", {**self.message, "reply_to": "Tip"})
        h.deliver()
        self.assertEqual(h.entity(account, "a").state, 3)

    def test_an_outcome_may_be_truncated_or_have_new_fields(self) -> None:
        h = Harness(bank, caller=Caller(role="admin"))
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
            h.cache, [Outcome("a.B", "k", error=Failure(404, "NotFound"), truncated=True)]
        )

    def test_refuses_a_reply_that_could_not_be_delivered(self) -> None:
        h, memory = Harness(bank), Entity("x", state=0, storage="memory")
        memory.method("Added")(lambda ctx, message: ctx.send(**message))
        self.assertRaisesRegex(
            EffectError, "needs a durable kind", Harness(memory).call, "Added", self.message
        )
        self.assertRaisesRegex(
            EffectError,
            "no method bank.Added.*without a prefix",
            h.call,
            "Send",
            {**self.message, "reply_to": "bank.Added"},
        )
        self.assertRaisesRegex(
            EffectError, "is a query", h.call, "Send", {**self.message, "reply_to": "Peek"}
        )
        self.assertRaisesRegex(
            JsonError,
            "request.request: want object.*bank.Added.*reply_to.*Outcome",
            h.call,
            "Send",
            {**self.message, "request": 1},
        )

    def test_a_client_marks_the_calls_of_a_handler_unless_they_are_independent(self) -> None:
        async def attempt(*arguments: Any) -> Any:
            marks.append(arguments[3].get("mesh-from-handler"))
            yield {"reply": ""}

        marks: list[str | None] = []
        kind = Entity("x", state=0)
        kind.method("Use")(
            lambda ctx, use: list(getattr(Client(), use[0])("a.B", "k", independent=use[1]))
        )
        with mock.patch("meshnode._client.requests._attempt", attempt):
            for use in (
                ["call", False],
                ["stream", False],
                ["call", True],
                ["stream", True],
                ["send", True],
            ):
                Harness(kind).call("Use", use)
            Client().call("a.B", "k")
            self.assertRaisesRegex(
                EffectError, "use ctx.send", Harness(kind).call, "Use", ["send", False]
            )
        self.assertEqual(marks, ["true", "true", None, None, None, None])
