"""Participants, on the harness.

The ignored type errors are checks too, because mypy reports an unused ignore.
"""

import asyncio
import threading
import warnings
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from unittest import mock

from meshnode import (
    AsyncClient,
    AsyncParticipant,
    CallError,
    Context,
    EffectError,
    Entity,
    EntityError,
    Outcome,
    Participant,
)
from meshnode.testing import AsyncHarness, Event, Harness, Message
from support import NodeTest


@dataclass
class Money:
    cents: int


@dataclass
class Payment:
    from_: str
    to: list[str]
    cents: int


account, bank = Entity("account", state=0), Entity("bank", state=0)
outcomes: list[Outcome[Money, Money]] = []
audit = Entity("audit", state=0)
audit.method("Note")(lambda ctx: None)
account.method("Close")(lambda ctx: ctx.delete())
account.method("Crash")(lambda ctx: 1 / 0)
account.method("Grow")(lambda ctx: [ctx.list("log").push("x" * 1_000_000) for _ in range(6)])
account.method("Nest", participants={"to": "account"})(lambda ctx, *, to: None)
account.query("Total", participants={"of": "account"})(
    lambda ctx, *, of: sum(a.Balance() for a in of)
)
account.query("Cheat", participants={"of": "account"})(lambda ctx, *, of: of.Close())
bank.method("Send")(lambda ctx, message: ctx.send(**message))
bank.method("Tip", participants={"key": account}, internal=True)(
    lambda ctx, *, key: key.Add(Money(1))
)
bank.method("Visit", participants={"to": account})(lambda ctx, *, to: None)
bank.query("Peek")(lambda ctx, key: ctx.query("account.Balance", key))


@account.method("Add")
def add(ctx: Context[int], money: Money) -> Money:
    ctx.state += money.cents
    ctx.list("log").push(money.cents)
    ctx.publish(money.cents)
    ctx.emit(money.cents)
    ctx.send("audit.Note", ctx.caller.role)
    ctx.set_timer("idle", "Close", after="1d")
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


@bank.method("Added", internal=True)
def added(ctx: Context[int], outcome: Outcome[Money, Money]) -> None:
    assert outcome.id and ctx.caller.role == "admin"
    outcomes.append(outcome)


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

    @kind.method("Run", participants={"to": "account"}, timeout=60)
    async def run(ctx: Context[int], *, to: AsyncParticipant) -> None:
        result = body(to)
        if then:
            await then(result)

    with Harness(kind, account, audit) as mesh:
        mesh.call("x.Run", "test", {"to": "a"})
        return mesh.entity(account, "a").state()


class TransactionTest(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        warnings.filterwarnings("ignore", "coroutine .*call_participant.* was never awaited")

    def test_commits_all_effects_or_none(self) -> None:
        for method in ("Pay", "PayInThread"):
            h = self.subject(bank, account, audit)
            a = h.mesh.entity(account, "a")
            b = h.mesh.entity(account, "b")
            a.set_state(10)
            error = self.fails(409, "insufficient", h.call, method, Payment("a", ["b"], 11))
            self.assertEqual(error.data, {"cents": 1})
            self.assertEqual((h.entity.state(), a.state(), b.exists()), (0, 10, False))
            self.assertEqual((b.events(), b.timers(), h.mesh.messages()), ([], [], []))

            self.assertEqual(h.call(method, Payment("a", ["b", "c", "b"], 3)), [1, 3, 3, 6])
            self.assertEqual((h.entity.state(), a.state(), h.call("Peek", "b")), (1, 1, 6))
            self.assertEqual(b.run(lambda ctx: ctx.list("log").range()), [(0, 3), (1, 3)])
            self.assertCountEqual(b.events(), [Event(3), Event(3, transient=True)] * 2)
            self.assertEqual([timer.name for timer in b.timers()], ["idle"])
            self.assertEqual(h.mesh.messages(), [Message("audit.Note", "admin")] * 4)
            self.assertEqual(h.mesh.call("account.Total", "a", {"of": ["a", "b", "c"]}), 10)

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

        with self.assertLogs("meshnode"), self.assertRaisesRegex(CallError, "still running"):
            transact(lambda to: asyncio.create_task(slow(to)), lambda _: asyncio.sleep(0))
        for then in (None, lambda _: asyncio.sleep(0)):
            with (
                self.assertLogs("meshnode"),
                self.assertRaisesRegex(
                    CallError, "a participant was used after the handler returned"
                ),
            ):
                transact(lambda to: asyncio.create_task(twice(to)), then)

    def test_has_the_limits_of_a_node(self) -> None:
        h = self.subject(account, key="a")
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
        self.fails(500, "in a query", h.call, "Cheat", {"of": "b"})
        self.fails(501, "kind account", self.subject(bank).call, "Pay", {})
        self.fails(
            412,
            "in memory",
            self.subject(bank, Entity("account", state=0, storage="memory")).call,
            "Pay",
            {},
        )
        self.fails(412, "do not nest", transact, lambda to: to.Nest({"to": "b"}))
        self.fails(412, "has deleted", transact, lambda to: [to.Close(), to.Add(Money(1))])
        self.fails(429, "transaction too large", transact, lambda to: [to.Grow() for _ in range(3)])
        h.mesh.entity(account, "new").set_state(0, schema=2)
        self.fails(503, "schema 2", h.call, "Total", {"of": ["new"]})
        with self.assertLogs("meshnode"):
            self.fails(500, "the handler failed", transact, lambda to: to.Crash())
        with self.assertLogs("meshnode") as logs:
            self.fails(500, "the handler failed", transact, lambda to: to.call(pay))
        self.assertIn("AttributeError: account has no method pay", logs.output[0])

    def test_a_list_in_place_of_a_key_or_the_reverse_is_the_fault_of_the_caller(self) -> None:
        h = self.subject(bank, account, audit)
        self.fails(400, '"key" must hold one key', h.call, "Tip", {"key": ["a"]})
        self.fails(400, '"of" must hold a list', self.subject(account).call, "Total", {"of": "a"})
        self.fails(400, '"from" must hold one key', h.call, "Pay", {"from": ["a"], "to": []})
        self.fails(400, '"to" must hold a list', h.call, "Pay", {"from": "a", "to": "b"})

    def test_loads_the_old_spelling_of_a_keyword(self) -> None:
        kind, old = Entity("x", state=Payment("", [], 0)), {"from_": "a", "to": [], "cents": 1}
        self.assertEqual(kind._load(old, 1), Payment("a", [], 1))
        self.fails(
            400,
            "from_: unknown",
            self.subject(bank, account).call,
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
                *(AsyncClient().call("bank.Pay", key, Payment("a", ["b"], 1)) for key in "xyz")
            )

        h = self.subject(account, bank, audit, key="a", state=6)
        for left in (3, 0):
            asyncio.run(race())
            self.assertEqual(h.entity.state(), left)

    def test_handlers_that_fill_their_threads_leave_some_for_participants_and_queries(self) -> None:
        async def fill(method: str) -> Any:
            async with AsyncHarness(kind) as mesh:
                return await asyncio.gather(
                    *(mesh.call(f"x.{method}", key, {"to": key * 2}) for key in "cdef")
                )

        kind, full = Entity("x", state=0), threading.Barrier(2, timeout=20)
        kind.method("Write", participants={"to": "x"})(lambda ctx, *, to: to.Ask(full.wait()))
        kind.query("Read", participants={"to": "x"})(lambda ctx, *, to: to.Key(full.wait()))
        kind.method("Ask")(lambda ctx: ctx.query("x.Key", "b", full.wait()))
        kind.query("Key")(lambda ctx: ctx.key)
        with (
            mock.patch("meshnode._entity.threads.MAX_THREADS", 2),
            mock.patch.dict("meshnode._entity.threads.pools", clear=True),
        ):
            for method, keys in (("Write", ["b"] * 4), ("Read", ["cc", "dd", "ee", "ff"])):
                self.assertEqual(asyncio.run(fill(method)), keys)
