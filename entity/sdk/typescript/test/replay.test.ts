// A replay gives the function the input that its first execution had, or the run stops.
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { inspect } from "node:util";
import { workflow } from "meshnode";
import * as v from "valibot";
import { z } from "zod";
import { captureErrors, start } from "./mesh.js";

const mark = (text: string) => `${text}!`;

class Employee {
  constructor(public email: string) {}
}

/** Starts a run that waits for a day, and returns the inputs that its executions get. */
async function startWith(t: TestContext, input: z.ZodType | v.GenericSchema, value: unknown) {
  captureErrors(t);
  const inputs: any[] = [];
  const job = workflow(
    "job",
    async (run, received) => {
      inputs.push(received);
      await run.sleep("later", "1d");
    },
    { input },
  );
  const mesh = await start(t, [job], { faults: true });
  const handle = mesh.workflow(job, "r");
  await handle.start(value);
  await mesh.settle();
  return { handle, inputs };
}

test("generated defaults keep their values in a replay", async (t) => {
  let serial = 0;
  const line = z.object({
    name: z.string().transform(mark),
    id: z.string().default(() => crypto.randomUUID()),
    unit: z.string().default("kg").transform(mark),
  });
  let schema: z.ZodObject = z.object({
    lines: z.array(line.readonly()),
    at: z.date().default(() => new Date(serial++)),
    now: z.number().default(Date.now),
    big: z.bigint().default(() => BigInt(serial++)),
  });
  const current = z.unknown().transform((input) => schema.parse(input));
  const { handle, inputs } = await startWith(t, current, { lines: [{ name: "a" }] });
  schema = schema.extend({ added: z.number().default(7) });
  await handle.result();
  assert.deepEqual(inputs.at(-1), { ...inputs[0], added: 7 });
  assert.match(JSON.stringify(inputs[0].lines), /"a!".*"kg!"/);
});

test("a replay changes no object that the process shares", async (t) => {
  const staff = [new Employee("ann@example.com"), new Employee("bob@example.com")];
  let shift = 0;
  const input = z.object({ onCall: z.instanceof(Employee).default(() => staff[shift]!) });
  const { handle, inputs } = await startWith(t, input, {});
  shift = 1;
  const error = await handle.result().catch((error) => error);
  assert.deepEqual(
    staff.map(({ email }) => email),
    ["ann@example.com", "bob@example.com"],
  );
  assert.match(`${error}`, /input\.onCall.*run\.uuid\(\), run\.now\(\)/);
  assert.deepEqual(inputs, []);
});

test("a transformed default fails the run before its function starts", async (t) => {
  const id = z.string().default(() => crypto.randomUUID());
  const { handle, inputs } = await startWith(t, z.object({ id: id.transform(mark) }), {});
  await assert.rejects(handle.result(), /input\.id.*run\.uuid\(\), run\.now\(\)/);
  assert.equal((await handle.status()).status, "failed");
  assert.deepEqual(inputs, []);
});

let ticks = 0;
const newId = () => crypto.randomUUID();
const newDate = () => new Date(ticks++);
const parsedDate = z.string().transform((text) => new Date(text));
const toSet = (items: string[]) => new Set(items);

for (const [name, input, value] of [
  ["a default for null", v.object({ id: v.nullable(v.string(), newId) }), { id: null }],
  ["a default that is not for undefined", v.object({ id: v.exactOptional(v.string(), newId) }), {}],
  [
    "a date that a sender gives as text",
    z.object({ at: parsedDate.default(newDate), due: z.date().default(newDate) }),
    {},
  ],
  ["a constant set", z.object({ tags: z.array(z.string()).default(["a"]).transform(toSet) }), {}],
  ["an invalid date", z.object({ at: parsedDate }), { at: "never" }],
] as [string, z.ZodType | v.GenericSchema, unknown][]) {
  test(`a replay gets the same input: ${name}`, async (t) => {
    const { handle, inputs } = await startWith(t, input, value);
    await handle.result();
    assert(inputs.length > 1);
    assert.equal(inspect(inputs.at(-1)), inspect(inputs[0]));
  });
}

test("a replay pauses if a set from a default has other items", async (t) => {
  let tags = ["a"];
  const current = z.array(z.string()).default(() => tags);
  const { handle } = await startWith(t, z.object({ tags: current.transform(toSet) }), {});
  tags = ["b"];
  await assert.rejects(handle.result(), /paused.*tags/);
});

test("a replay takes no text for a date that the schema does not parse", async (t) => {
  let now = new Date(0);
  const given = { at: z.string().default(() => now as never) };
  const { handle } = await startWith(t, z.object(given), {});
  now = new Date(1);
  await assert.rejects(handle.result(), /paused.*at/);
});

const instant = new Date(0);
const dateOrText = z.union([z.date(), z.string()]);

for (const [name, schema, first, later] of [
  ["a date, then null", z.any(), instant, null],
  ["a date, then a word", dateOrText, instant, "never"],
  ["dates, then none", z.array(dateOrText), [instant], []],
  ["a bigint, then null", z.any(), 5n, null],
] as [string, z.ZodType, unknown, unknown][]) {
  test(`a replay pauses if it cannot know the type of a default: ${name}`, async (t) => {
    let value = first;
    const { handle } = await startWith(t, z.object({ due: schema.default(() => value) }), {});
    value = later;
    await assert.rejects(handle.result(), /paused.*due/);
  });
}

for (const [name, schema, first, later] of [
  ["only text is valid", z.string().nullable(), instant.toISOString(), null],
  ["text becomes a date", z.coerce.date().nullable(), instant, null],
  ["the default is still a date", z.any(), instant, new Date(1)],
  ["the default is still text", z.any(), instant.toISOString(), new Date(1).toISOString()],
] as [string, z.ZodType, unknown, unknown][]) {
  test(`a replay knows the type of a default: ${name}`, async (t) => {
    let value = first;
    const input = z.object({ due: schema.default(() => value) });
    const { handle, inputs } = await startWith(t, input, {});
    value = later;
    await handle.result();
    assert.deepEqual(inputs.at(-1), { due: first });
  });
}

for (const object of [z.object, z.strictObject]) {
  const renamed = (clock: () => number) =>
    object({ created_at: z.number().default(clock) }).transform((o) => ({
      createdAt: o.created_at,
    }));

  test(`a renamed default from the clock fails the run: ${object.name}`, async (t) => {
    const { handle } = await startWith(t, renamed(Date.now), {});
    await assert.rejects(handle.result(), /input\.createdAt.*run\.now\(\)/);
  });

  test(`a renamed default from a coarse clock pauses later: ${object.name}`, async (t) => {
    let seconds = 1_800_000_000;
    const input = renamed(() => seconds);
    const { handle } = await startWith(t, input, {});
    seconds += 5;
    await assert.rejects(handle.result(), /paused.*createdAt/);
  });

  test(`a derived field is not taken for a default: ${object.name}`, async (t) => {
    let factor = 1;
    const input = object({ price: z.number() }).transform((o) => ({ amount: o.price * factor }));
    const { handle } = await startWith(t, input, { price: 50 });
    factor = 100;
    await assert.rejects(handle.result(), /paused.*amount/);
  });
}

/** What generated defaults depend on. It changes between a run's executions. */
let shift = 0;
const staff = [new Employee("ann@example.com"), new Employee("bob@example.com")];
const teams = [{ lead: "ann" }, { lead: "bob" }];

/** The schema of a field, a value that a sender may give, and whether a replay must succeed. */
type Field = [schema: z.ZodType, given: unknown, isSupported: boolean];

const uuid = z.string().default(() => crypto.randomUUID());
const counter = z.number().default(() => shift);
const date = z.coerce.date().default(() => new Date(shift));
const masked = counter.transform((n) => ({ n, toJSON: () => "masked" }));
const leaves: Field[] = [
  [uuid, "id", true],
  [counter, 5, true],
  [date, "2027-01-04T00:00:00Z", true],
  [z.string().default("constant").transform(mark), "text", true],
  [z.array(z.number()).default(() => Array(shift + 1).fill(0)), [1], true],
  [z.object({ lead: z.string() }).default(() => teams[shift]!), { lead: "eve" }, true],
  [z.union([z.number(), z.string()]).default(() => (shift ? "a" : 1)), "text", true],
  [uuid.transform(mark), "id", false],
  [counter.transform((n) => 2 * n + 1), 5, false],
  [counter.transform((n) => new Set([n])), 5, false],
  [masked, 5, false],
  [date.transform((at) => at.getTime()), "2027-01-04T00:00:00Z", false],
  [z.any().default(() => staff[shift]), "nobody", false],
  [z.any().default(() => new Map([["shift", shift]])), "nothing", false],
  [z.union([z.date(), z.number()]).default(() => (shift ? 1 : new Date(0))), 5, false],
];

const withMask = new WeakSet<z.ZodType>([masked]);

function generate(draw: (below: number) => number, depth: number): Field {
  const fields = Array.from({ length: 1 + draw(2) }, () =>
    depth > 0 && draw(3) === 0 ? generate(draw, depth - 1) : leaves[draw(leaves.length)]!,
  );
  const shape = Object.fromEntries(fields.map(([schema], i) => [`field${i}`, schema]));
  const given = Object.fromEntries(
    fields.flatMap(([, value], i) =>
      leaves.includes(fields[i]!) && draw(4) > 0 ? [] : [[`field${i}`, value]],
    ),
  );
  const schema = draw(2) ? z.object(shape) : z.strictObject(shape);
  const isSupported = fields.every((field) => field[2]);
  const renamed = schema.transform(({ field0, ...rest }) => ({ field9: field0, ...rest }));
  const forms: Field[] = [
    [schema, given, isSupported],
    [schema.readonly(), given, isSupported],
    [z.array(schema), [given, given], isSupported],
    [z.union([z.string(), schema]), given, isSupported],
  ];
  // Under another name, a default looks like a derived field, which only its JSON can check.
  if (!withMask.has(fields[0]![0])) forms.push([renamed, given, false]);
  const form = forms[draw(forms.length)]!;
  if (fields.some(([schema]) => withMask.has(schema))) withMask.add(form[0]);
  return form;
}

test("a replay of any schema gets an equal input, or the run stops at a field", async (t) => {
  captureErrors(t);
  const seed = Number(process.env.SEED ?? 1 + Math.floor(Math.random() * 1e9));
  let state = seed;
  const draw = (below: number) => {
    state = (state * 48271) % 0x7fffffff;
    return state % below;
  };
  const describe = (value: unknown) => inspect(value, { depth: null, sorted: true });
  const shared = describe([staff, teams]);
  const cases = Array.from({ length: 50 }, (_, i) => {
    const [input, given, isSupported] = generate(draw, 2);
    const inputs = new Set<string>();
    const job = workflow(
      `job${i}`,
      async (run, received) => {
        const text = describe(received);
        await run.step("before", () => void inputs.add(text));
        await run.sleep("later", "1d");
        await run.step("after", () => void inputs.add(text));
      },
      { input },
    );
    return { job, given, isSupported, inputs };
  });
  const jobs = cases.map(({ job }) => job);
  const mesh = await start(t, jobs, { faults: true });
  shift = 0;
  await Promise.all(cases.map(({ job, given }) => mesh.workflow(job, "r").start(given)));
  await mesh.advance("1h");
  shift = 1;
  await mesh.advance("2d");
  for (const { job, isSupported, inputs } of cases) {
    const outcome = await mesh.workflow(job, "r").result().catch(String);
    const context = `SEED=${seed}: ${[...inputs].join(" and ")}: ${outcome}`;
    assert(inputs.size <= 1, context);
    if (outcome !== undefined && outcome !== null) {
      assert(!isSupported && /field\d/.test(`${outcome}`), context);
    }
  }
  assert.equal(describe([staff, teams]), shared, `SEED=${seed}`);
});
