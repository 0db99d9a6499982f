"""A replay gives the function the values that its first execution had, or the run stops."""

import dataclasses
import os
import random
from collections.abc import Iterable, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any
from unittest import mock
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
from meshnode import CallError, Entity, workflow
from meshnode._workflow.defaults import json_of, load_again
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    SecretStr,
    create_model,
)
from support import NodeTest

ADDRESSES = [f"user{i}@example.com" for i in range(20)]
Masked = Annotated[str, PlainSerializer(lambda text: text[:4] + "…")]
Hex = Annotated[UUID, PlainSerializer(lambda id: id.hex)]


class Mailing(BaseModel):
    to: set[str]


@contextmanager
def as_in_0_5():
    """Begin runs like that release, which accepted sets, and recorded defaults unchecked."""

    def receive(codec, value, event, *_):
        if "seen" in event:
            value = load_again(codec, value, event["value"], event["seen"], trusts_serializers=True)
        return value, {"seen": json_of(codec, value)}

    with (
        mock.patch("meshnode._workflow.instance.receive", receive),
        mock.patch("meshnode._workflow.received.find_unordered_hint", return_value=None),
        mock.patch("meshnode._workflow.received.find_unordered_set", return_value=None),
    ):
        yield


def waiter(hint, name="job", **options):
    """Return a workflow that runs a step before and after a sleep, and the input of each step."""
    inputs = []

    async def function(run, input):
        await run.step("before", lambda: inputs.append(input))
        await run.sleep("later", "1d")
        await run.step("after", lambda: inputs.append(input))

    function.__annotations__["input"] = hint
    return workflow(name, **options)(function), inputs


class SetsTest(NodeTest):
    def test_a_start_with_a_set_is_refused(self):
        class Color(Enum):
            RED = "red"

        @dataclasses.dataclass
        class Plain:
            to: frozenset[Color] = frozenset()

        class Converted(BaseModel):
            to: Annotated[list[str], AfterValidator(set)]

        for hint, input in ((Mailing, {"to": []}), (Plain, {}), (Converted, {"to": ADDRESSES})):
            job, _ = waiter(hint)
            with self.subTest(hint):
                handle = self.start(job).workflow(job, "r")
                self.fails(400, r"input\.to is a set.*list", handle.start, input)

    def test_an_operation_that_would_return_a_set_never_begins(self):
        effects = []
        lists = Entity("lists", state=0)

        @lists.method("Load")
        def load(_) -> Mailing:
            effects.append("call")
            return Mailing(to=ADDRESSES)

        operations = {
            "step": lambda run: run.step("s", lambda: load(None), returns=Mailing),
            "call": lambda run: run.call("c", "lists.Load", "k"),
            "signal": lambda run: run.signal("s", returns=Mailing),
        }

        @workflow("job")
        async def job(run):
            await operations[run.id](run)

        mesh = self.start(job, lists)
        for name in operations:
            with self.assertRaisesRegex(CallError, rf"paused.*{name}.*\.to is a set.*list"):
                mesh.workflow(job, name).run()
        self.assertEqual(effects, [])

    def test_a_set_with_a_stable_order_is_accepted(self):
        job, inputs = waiter(set[int])
        self.start(job, faults=True).workflow(job, "r").run([3, 1, 2])
        self.assertEqual(inputs[-1], {1, 2, 3})

    def test_a_run_may_send_a_set(self):
        lists = Entity("lists", state=0)
        lists.method("Save")(lambda _, mailing: len(mailing["to"]))

        @workflow("job")
        async def job(run):
            count = await run.call("c", "lists.Save", "k", Mailing(to=ADDRESSES))
            await run.sleep("later", "1d")
            return count

        self.assertEqual(self.start(job, lists, faults=True).workflow(job, "r").run(), 20)


class EarlierRunsTest(NodeTest):
    def begin(self, hint, input, **options):
        job, inputs = waiter(hint, **options)
        with as_in_0_5():
            mesh = self.start(job, faults=True)
            handle = mesh.workflow(job, "r")
            handle.start(input)
            mesh.advance("1h")
        return handle, inputs

    def test_a_set_pauses_the_run_unless_any_order_is_accepted(self):
        handle, _ = self.begin(Mailing, {"to": ADDRESSES})
        self.assertRaisesRegex(CallError, r"paused.*input\.to.*replay_sets_in_any", handle.result)

        handle, inputs = self.begin(Mailing, {"to": ADDRESSES}, replay_sets_in_any_order=True)
        handle.result()
        self.assertEqual(inputs[-1].to, set(ADDRESSES))

    def test_a_serialized_default_pauses_the_run_unless_it_is_trusted(self):
        class Job(BaseModel):
            id: Hex = Field(default_factory=uuid4)

        handle, _ = self.begin(Job, {})
        self.assertRaisesRegex(CallError, r"paused.*input\.id.*trust_serialized", handle.result)

        handle, inputs = self.begin(Job, {}, trust_serialized_defaults=True)
        handle.result()
        self.assertEqual(inputs[-1], inputs[0])

    def test_a_plain_default_is_restored(self):
        class Job(BaseModel):
            id: UUID = Field(default_factory=uuid4)

        handle, inputs = self.begin(Job, {})
        handle.result()
        self.assertEqual(inputs[-1], inputs[0])


class Login(BaseModel):
    token: Masked = Field(default_factory=lambda: uuid4().hex)


class DefaultsTest(NodeTest):
    def replay(self, hint, input):
        """Return the input of a replay, which must equal that of the first execution."""
        job, inputs = waiter(hint)
        self.start(job, faults=True).workflow(job, "r").run(input)
        self.assertIsNot(inputs[-1], inputs[0])
        self.assertEqual(repr(inputs[-1]), repr(inputs[0]))
        return inputs[-1]

    def test_a_default_that_its_serializer_changes_fails_the_run_before_its_first_step(self):
        job, inputs = waiter(Login)
        handle = self.start(job, faults=True).workflow(job, "r")
        with self.assertRaisesRegex(CallError, r"input\.token.*run\.uuid\(\), run\.now\(\)"):
            handle.run({})
        self.assertEqual((handle.status()["status"], inputs), ("failed", []))

    def test_such_a_default_of_a_signal_pauses_the_run(self):
        @workflow("job")
        async def job(run):
            await run.signal("login", returns=Login)

        handle = self.start(job).workflow(job, "r")
        handle.signal("login", {}, start=None)
        self.assertRaisesRegex(CallError, r"paused.*value\.token.*run\.uuid", handle.result)

    def test_a_pydantic_dataclass_is_restored(self):
        @pydantic.dataclasses.dataclass
        class Job:
            name: str
            id: Hex = Field(default_factory=uuid4)

        self.replay(Job, {"name": "a"})

    def test_a_part_may_refer_to_its_owner(self):
        class Task(BaseModel):
            subtasks: list["Task"] = []
            _parent: Any = None

            def model_post_init(self, _):
                for task in self.subtasks:
                    task._parent = self

        task = self.replay(Task, {"subtasks": [{}]})
        self.assertIs(task.subtasks[0]._parent, task)

        class Numbered(Task):
            id: UUID = Field(default_factory=uuid4)

        with self.assertRaisesRegex(CallError, r"input\.subtasks\[0\]\._parent"):
            self.replay(Numbered, {"subtasks": [{}]})

    def test_a_constant_beside_a_generated_default_keeps_its_class(self):
        class Details(BaseModel):
            id: UUID = Field(default_factory=uuid4)
            tags: Sequence[str] = ()

        class Job(BaseModel):
            details: Details = Field(default_factory=Details)

        self.replay(Job, {})

    def test_a_decimal_whose_serializer_drops_digits_fails_the_run(self):
        class Job(BaseModel):
            fee: Annotated[Decimal, PlainSerializer(float)] = generated(lambda: Decimal("0.10"))

        self.assertRaisesRegex(CallError, r"input\.fee.*run\.uuid", self.replay, Job, {})

    def test_an_iterator_fails_the_run_instead_of_arriving_empty(self):
        class Job(BaseModel):
            to: Iterable[str]

        with self.assertRaisesRegex(CallError, r"input\.to.*iterator.*list"):
            self.replay(Job, {"to": ADDRESSES})

    def test_the_error_names_a_constant_that_keeps_a_default_from_the_journal(self):
        class Job(BaseModel):
            id: UUID = Field(default_factory=uuid4)
            budget: Decimal = 0

        self.assertRaisesRegex(CallError, r"input\.id.*no JSON.*budget", self.replay, Job, {})

    def test_a_replay_keeps_what_json_cannot_say(self):
        zone = ZoneInfo("Europe/Paris")

        class Job(BaseModel):
            name: str
            id: Hex = Field(default_factory=uuid4)
            at: datetime = Field(default_factory=lambda: datetime.now(zone))

        job, inputs = waiter(Job)
        self.start(job, faults=True).workflow(job, "r").run({"name": "a"})
        first, last = inputs[0], inputs[-1]
        self.assertIsNot(last, first)
        self.assertEqual((last, last.at.tzinfo, last.model_fields_set), (first, zone, {"name"}))


class Employee(BaseModel):
    email: str


class Contractor(BaseModel):
    email: str


STAFF = [Employee(email="ann@example.com"), Employee(email="bob@example.com")]
shift = [0]  # what generated defaults depend on; it changes between a run's executions
OMITTED = object()


def generated(factory, **options):
    return Field(default_factory=factory, **options)


def counter(**options):
    return generated(lambda: shift[0], **options)


Doubled = Annotated[int, AfterValidator(lambda n: 2 * n + 1)]
Shifted = Annotated[int, PlainSerializer(lambda n: n + 1)]
Constant = Annotated[int, PlainSerializer(lambda _: 0)]

# The hint of a field, its default, a value that a sender may give, and whether it must replay.
LEAVES = [
    (UUID, generated(uuid4), str(uuid4()), True),
    (Hex, generated(uuid4), str(uuid4()), True),
    (int, counter(), 5, True),
    (datetime, generated(datetime.now), "2027-01-04T00:00:00", True),
    (timedelta, generated(lambda: timedelta(shift[0])), "PT1S", True),
    (Doubled, Field(3, validate_default=True), 5, True),
    (SecretStr, SecretStr("constant"), "given", True),
    (list[int], generated(lambda: [0] * (shift[0] + 1)), [1], True),
    (Employee, generated(lambda: STAFF[shift[0]]), {"email": "eve"}, True),
    (int | str, generated(lambda: "a" if shift[0] else 1), "text", False),
    (Doubled, counter(validate_default=True), 5, False),
    (Shifted, counter(), 5, False),
    (Constant, counter(), 5, False),
    (Masked, generated(lambda: uuid4().hex), "text", False),
    (int, counter(exclude=True), 5, False),
    (SecretStr, generated(lambda: SecretStr(f"s{shift[0]}")), "given", False),
    (Any, generated(lambda: (shift[0],)), 5, False),
    (Employee | Contractor, generated(lambda: Contractor(email=f"{shift[0]}")), OMITTED, False),
    (str | UUID, generated(uuid4), "text", False),
]


def generate(draw, depth):
    """Return a random entry like those of LEAVES."""
    fields, given, is_supported = {}, {}, True
    for name in ("field0", "field1")[: draw.randint(1, 2)]:
        is_nested = depth > 0 and draw.random() < 0.3
        hint, default, value, replays = (
            generate(draw, depth - 1) if is_nested else draw.choice(LEAVES)
        )
        fields[name] = (hint, default)
        is_supported &= replays
        if value is not OMITTED and (default is ... or draw.random() < 0.25):
            given[name] = value
    config = ConfigDict(frozen=draw.random() < 0.5, extra=draw.choice(["ignore", "forbid"]))
    model = create_model(f"Model{draw.getrandbits(32)}", __config__=config, **fields)
    hint, value = draw.choice(
        [
            (model, given),
            (list[model], [given, given]),
            (dict[str, model], {"key": given}),
            (int | model | None, given),
        ]
    )
    if hint is model and not given and depth < 2:
        return model, generated(model), OMITTED, is_supported
    return hint, ..., value, is_supported


class PropertyTest(NodeTest):
    def test_a_replay_of_any_type_gets_an_equal_input_or_the_run_stops_at_a_field(self):
        seed = int(os.environ.get("SEED") or random.getrandbits(32))
        draw = random.Random(seed)
        shared = repr(STAFF)
        types = [generate(draw, 2) for _ in range(50)]
        jobs = [waiter(hint, f"job{i}") for i, (hint, *_) in enumerate(types)]
        mesh = self.start(*(job for job, _ in jobs), faults=True)
        shift[0] = 0
        for (job, _), (_, _, given, _) in zip(jobs, types, strict=True):
            mesh.workflow(job.kind, "r").start(given)
        mesh.advance("1h")
        shift[0] = 1
        mesh.advance("2d")
        for (job, inputs), (*_, is_supported) in zip(jobs, types, strict=True):
            with self.subTest(f"SEED={seed}", job=job.kind, inputs=inputs):
                self.assertEqual(inputs, inputs[:1] * len(inputs))
                try:
                    mesh.workflow(job, "r").result()
                except CallError as error:
                    self.assertRegex(str(error), r"field\d")
                    self.assertFalse(is_supported, error)
        self.assertEqual(repr(STAFF), shared)
