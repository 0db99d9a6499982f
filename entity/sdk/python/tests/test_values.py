"""One table of awkward values, on every path that carries a value. Needs pydantic 2."""

import dataclasses
import json
import math
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import count
from typing import Annotated, Any
from unittest import mock
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

from meshnode import CallError, Entity, JsonError, workflow
from meshnode._entity.context import encode_request
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    PrivateAttr,
    SecretBytes,
    SecretStr,
    create_model,
    field_serializer,
)
from support import NodeTest

Marked = Annotated[str, AfterValidator(lambda text: text + "!")]


class Part(BaseModel):
    qty: int = 1


class Gift(Part):
    note: str = "lost"


class Deposit(BaseModel):
    amount: int


class Withdraw(BaseModel):
    amount: int


class Value(BaseModel):
    action: Deposit | Withdraw | None = None
    secret: SecretStr | None = None
    secrets: list[SecretBytes] = []
    hidden: int = Field(0, exclude=True)
    part: Part | None = None
    marked: Marked | None = None
    number: float | None = None
    anything: Any = None
    due: date | None = Field(None, alias="dueOn")
    price: Decimal | None = None
    tags: set[int] = set()
    _private: int = PrivateAttr(0)


def with_private():
    value = Value()
    value._private = 1
    return value


REFUSED = {
    "secret": Value(secret="hunter2"),
    "nested secret": Value(secrets=[b"hunter2"]),
    "excluded": Value(hidden=1),
    "private": with_private(),
    "subclass": Value(part=Gift()),
    "validator": Value(marked="a"),
    "nan": Value(number=math.nan),
    "untyped secret": Value(anything={"k": {SecretStr("hunter2")}}),
    "another member": Value(action=Withdraw(amount=1)),
}
KEPT = {"converted": Value(dueOn=date(2027, 1, 2), price="1.10", tags={1, 2}, part=Part())}
VALUES = REFUSED | KEPT
arrived = []

box = Entity("box", state=Value())


@box.method("Take")
def take(_, value: Value) -> None:
    arrived.append(value)


box.query("Look")(take)
box.method("message")(lambda ctx, name: ctx.send("box.Take", "to", VALUES[name]))
box.method("timer")(lambda ctx, name: ctx.set_timer("t", "Take", after=0, request=VALUES[name]))
box.method("query")(lambda ctx, name: ctx.query("box.Look", "to", VALUES[name]))
box.method("participant", participants={"to": "box"})(
    lambda _, request, *, to: to.Take(VALUES[request["name"]])
)


@box.method("row")
def row(ctx, name):
    ctx.list("rows", Value).push(VALUES[name])
    arrived.extend(ctx.list("rows", Value).last(1))


@box.method("state")
def state(ctx, name):
    ctx.state = VALUES[name]


@workflow("taker")
async def taker(_, value: Value) -> None:
    arrived.append(value)


@workflow("giver")
async def giver(_, name: str) -> Value:
    return VALUES[name]


@workflow("untyped_giver")
async def untyped_giver(_, name):
    return VALUES[name]


@workflow("sender")
async def sender(run, path: str | Value) -> None:
    value = VALUES[run.id.partition("/")[2]]
    if path == "child":
        await run.call("c", taker, None, value)
    elif path == "run.call":
        await run.call("c", "box.Take", "to", value)
    elif path == "step":
        arrived.append(await run.step("s", lambda: value, returns=Value))
    elif path == "signal":
        arrived.append(await run.signal("s", returns=Value))
    elif path == "continue":
        await run.step("s", lambda: None)
        return run.continue_as_new(value)
    else:
        arrived.append(path)


def result_of(handle, name):
    return Value.model_validate(handle.run(name))


def paths(mesh, name):
    value = VALUES[name]
    yield "call", lambda: mesh.call("box.Take", "k", value)
    yield "send", lambda: mesh.send("box.Take", "k", value)
    yield "watch", lambda: next(iter(mesh.watch("box.Look", "k", value)))
    yield "start", lambda: mesh.workflow(taker, name).start(value)
    yield "untyped start", lambda: mesh.workflow("taker", f"u{name}").run(value)
    yield "signal", lambda: mesh.workflow(sender, f"s/{name}").signal("s", value, start="signal")
    yield "participant", lambda: mesh.call("box.participant", "k", {"to": "to", "name": name})
    yield (
        "state",
        lambda: (mesh.call("box.state", "s", name), take(0, mesh.entity(box, "s").state())),
    )
    for source in (giver, untyped_giver):
        yield source.kind, lambda: take(0, result_of(mesh.workflow(source, name), name))
    for path in ("message", "timer", "query", "row"):
        yield path, lambda: mesh.call(f"box.{path}", "k", name)
    for path in ("child", "run.call", "step", "continue"):
        yield path, lambda: mesh.workflow(sender, f"{path}/{name}").run(path)


class ValuesTest(NodeTest):
    def test_a_value_arrives_unchanged_or_is_refused(self):
        mesh = self.start(box, taker, giver, untyped_giver, sender, faults=False)
        for name, value in KEPT.items():
            for path, send in paths(mesh, name):
                arrived.clear()
                send()
                mesh.advance(1)
                self.assertEqual(arrived[:1], [value], path)
        for name in REFUSED:
            for path, send in paths(mesh, name):
                with self.subTest(f"{name} by {path}"):
                    with self.assertRaisesRegex((JsonError, CallError), "come back|nan") as caught:
                        send()
                    self.assertNotIn("hunter2", str(caught.exception))

    def test_a_reply_or_an_event_may_mask_a_field_but_keeps_its_class(self):
        bank = Entity("bank", state=0)
        bank.method("event")(lambda ctx, name: ctx.publish(VALUES[name]))

        @bank.method("reply")
        def reply(_, name: str) -> Value:
            return VALUES[name]

        @bank.method("chunk")
        def chunk(_, name: str) -> Iterator[Value]:
            yield VALUES[name]

        mesh = self.start(bank, faults=False)
        self.assertEqual(mesh.call("bank.reply", "k", "secret")["secret"], "**********")
        for path in ("event", "reply", "chunk"):
            mesh.call(f"bank.{path}", "k", "secret")
            mesh.call(f"bank.{path}", "k", "excluded")
            with self.subTest(path), self.assertLogs("meshnode") as logs:
                self.fails(500, "", mesh.call, f"bank.{path}", "k", "another member")
            self.assertRegex(logs.output[0], "action: it would come back as another member")

    def test_a_request_that_loses_nothing_is_not_refused(self):
        class Meeting(BaseModel):
            at: datetime

        class Renamed(BaseModel):
            user_id: int = Field(serialization_alias="userId")

        for value in (
            Meeting(at=datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Paris"))),
            Renamed(user_id=1),
            Value(anything={1: (uuid4(), Part())}),
        ):
            self.assertTrue(encode_request(None, value))
        self.assertRaisesRegex(JsonError, "part.note", encode_request, None, REFUSED["subclass"])

    def test_a_journaled_call_is_replayed_although_it_would_now_be_refused(self):
        @workflow("old")
        async def old(run):
            await run.call("c", "box.Take", "to", REFUSED["secret"])
            return await run.signal("go")

        def as_in_0_4(target, request, _):
            return encode_request(target, request, "journaled")

        mesh = self.start(box, old, faults=True)
        handle = mesh.workflow(old, "r")
        with mock.patch("meshnode._workflow.run.encode_request", as_in_0_4):
            handle.start()
            mesh.advance("1h")
        handle.signal("go", 7)
        self.assertEqual(handle.result(), 7)

    def test_generated_defaults_keep_their_values_in_a_replay(self):
        serial = count()

        class Line(BaseModel, frozen=True):
            id: UUID = Field(default_factory=uuid4, alias="lineId")
            name: Marked
            code: Marked = Field("constant", validate_default=True)
            wait: timedelta = Field(default_factory=lambda: timedelta(next(serial)))

        @dataclasses.dataclass(frozen=True)
        class Order:
            lines: list[Line]
            from_: datetime = dataclasses.field(default_factory=datetime.now)

        seen = []

        @workflow("order")
        async def order(run, input: Order):
            seen.append((input, await run.signal("line", returns=Line)))
            await run.sleep("a", "1h")
            await run.sleep("b", "1h")

        handle = self.start(order, faults=True).workflow(order, "r")
        handle.signal("line", {"name": "b"}, start={"lines": [{"name": "a"}]})
        handle.result()
        self.assertEqual(seen, [seen[0]] * max(len(seen), 2))
        self.assertEqual((seen[-1][0].lines[0].name, seen[-1][1].code.count("!")), ("a!", 1))

    def test_a_replay_keeps_a_secret_beside_a_generated_default(self):
        class Session(BaseModel):
            id: UUID = Field(default_factory=uuid4)
            token: SecretStr = SecretStr("hunter2")

        class Job(BaseModel):
            session: Session = Field(default_factory=Session)

        @workflow("job")
        async def job(run, input: Job):
            await run.sleep("a", "1h")
            return input.session.token.get_secret_value()

        self.assertEqual(self.start(job, faults=True).workflow(job, "r").run({}), "hunter2")

    def test_a_replay_keeps_a_renamed_default_from_the_clock(self):
        clock = [1_800_000_000]

        class Job(BaseModel):
            at: int = Field(default_factory=lambda: clock[0], validation_alias="createdAt")

        @workflow("job")
        async def job(run, input: Job):
            await run.signal("go")
            return input.at

        mesh = self.start(job, faults=True)
        handle = mesh.workflow(job, "r")
        handle.start({})
        mesh.advance("1h")
        clock[0] += 5
        handle.signal("go")
        self.assertEqual(handle.result(), 1_800_000_000)

    def test_a_call_that_a_deploy_adds_to_a_replayed_reaction_is_checked(self):
        is_deployed = False

        @workflow("job")
        async def job(run):
            waits = [run.signal("go"), run.signal("replay")]
            if is_deployed:
                await run.call("c", "box.Take", "to", REFUSED["secret"])
            for wait in waits:
                await wait

        mesh = self.start(box, job, faults=True)
        handle = mesh.workflow(job, "r")
        handle.start()
        mesh.advance("1h")
        is_deployed = True
        handle.signal("go")
        handle.signal("replay")
        self.assertRaisesRegex(Exception, "paused.*a secret", handle.result)

    def test_a_sent_set_has_the_same_order_in_every_process(self):
        class Tagged(BaseModel):
            tags: dict[str, list[set[str]]] = Field(serialization_alias="labels")
            groups: set[frozenset[str]]

        tags = [f"tag-{i:02}" for i in range(20)]
        with mock.patch.dict("os.environ", PYTHONHASHSEED="random"):
            value = Tagged(tags={"all": [set(tags)]}, groups={frozenset(tags)})
            sent = json.loads(encode_request(None, value))
        self.assertEqual(sent, {"labels": {"all": [tags]}, "groups": [tags]})

    def test_a_set_keeps_the_order_of_its_serializer(self):
        class Tagged(BaseModel):
            tags: set[str]

            @field_serializer("tags")
            def descending(self, tags):
                return sorted(tags, reverse=True)

        sent = json.loads(encode_request(None, Tagged(tags=set("abc"))))
        self.assertEqual(sent, {"tags": ["c", "b", "a"]})

    def test_a_set_keeps_an_order_that_is_already_stable(self):
        class Point(BaseModel, frozen=True):
            x: int

        def check(kind, make, seed="random"):
            model = create_model("Holder", items=(set[kind], ...))
            value = model(items={make(i * 37) for i in range(20)})
            with self.subTest(kind), mock.patch.dict("os.environ", PYTHONHASHSEED=seed):
                sent = json.loads(encode_request(None, value))
                self.assertEqual(sent, value.model_dump(mode="json"))

        check(int, int)
        check(Decimal, Decimal)
        check(timedelta, timedelta)
        check(datetime, lambda i: datetime.fromtimestamp(i, ZoneInfo("UTC")))
        check(tuple[int, float], lambda i: (i, i / 2))
        check(Point, lambda i: Point(x=i))
        check(str, str, seed="1")

    def test_an_excluded_field_is_refused_beside_an_alias(self):
        class Renamed(BaseModel):
            user_id: int = Field(serialization_alias="userId")
            note: str = Field("", exclude=True)

        class Checked(Renamed):
            def model_post_init(self, _):
                assert self.user_id > 0

        for kind in (Renamed, Checked):
            self.assertTrue(encode_request(None, kind(user_id=1)))
            lossy = kind(user_id=1, note="lost")
            self.assertRaisesRegex(JsonError, "note", encode_request, None, lossy)
