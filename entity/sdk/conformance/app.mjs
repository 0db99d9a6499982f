// The conformance app in JavaScript. See README.md.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Canceled, Client, EntityError, entity, workflow } from "meshnode";
import { serve } from "meshnode/node";
import { z } from "zod";

const interrupted = new Set();
const cyclic = [];
cyclic.push(cyclic);
const invalid = {
  binary: new Uint8Array(1),
  nan: NaN,
  infinity: Infinity,
  set: new Set(),
  date: new Date(),
  instance: new (class Point {})(),
  key: new Map([[1, 2]]),
  surrogate: "\ud800",
  integer: 2n ** 64n,
  cycle: cyclic,
  function: () => {},
};
const effects = {
  state: (ctx) => {
    ctx.state.value = 1;
  },
  send: (ctx) => ctx.send("probe.Get", "k"),
  publish: (ctx) => ctx.publish(1),
  timer: (ctx) => ctx.setTimer("t", "Get", { after: "1s" }),
  delete: (ctx) => ctx.delete(),
  emit: (ctx) => ctx.emit(1),
  chunk: (ctx) => ctx.chunk(1),
  rows: (ctx) => ctx.map("m").set("k", 1),
  cache: (ctx) => {
    ctx.cache = 1;
  },
};

function noteInterruption(ctx, message) {
  interrupted.add(ctx.key);
  console.error(message);
}

let blocked = 0;

const probe = entity("probe", {
  state: { value: null },
  storage: process.env.STORAGE,
  expire: "1h",
  schema: 2,
  migrate: (state, schema) => ({ value: [schema, state] }),
  retries: { Hang: { attempts: 2, backoff: "1d" } },
  internal: ["Replied"],
  timeouts: { Hang: "300ms", Wait: "1m" },
  requests: { Order: z.object({ items: z.array(z.object({ qty: z.int() })) }) },
  queries: {
    Peek: (ctx) => ctx.state.value,
    InQuery: (ctx, effect) => effects[effect](ctx),
    Refuse(_ctx, status) {
      throw new EntityError(status, "refused", [status]);
    },
  },
  methods: {
    Get: (ctx) => ctx.state.value,
    Set: (ctx, value) => (ctx.state.value = value),
    Replied: (ctx, outcome) => (ctx.state.value = outcome),
    Add: (ctx, n) => (ctx.state.value = (ctx.state.value ?? 0) + n),
    Info: (ctx) => [ctx.key, ctx.callId, ctx.caller, ctx.metadata],
    Key: (ctx) => ctx.key,
    Delete: (ctx) => ctx.delete(),
    Publish: (ctx, events) => {
      for (const event of events) ctx.publish(event);
    },
    Send: (ctx, { method, key, request, after, reply_to }) =>
      ctx.send(method, key ?? ctx.key, request, { after, replyTo: reply_to }),
    Timers(ctx, changes) {
      for (const { cancel, name, method, ...options } of changes) {
        cancel ? ctx.cancelTimer(cancel) : ctx.setTimer(name, method, options);
      }
    },
    Invalid(ctx, name) {
      ctx.state.value = [invalid[name]];
    },
    Fail(ctx, { status, data }) {
      ctx.state.value = "uncommitted";
      throw status ? new EntityError(status, "refused", data) : new Error("secret");
    },
    async *Stream(ctx, { chunks, status }) {
      ctx.state.value = chunks;
      yield* chunks;
      if (status) throw new EntityError(status, "refused");
      return chunks.length;
    },
    Block(_ctx, milliseconds) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
      return ++blocked;
    },
    Hang: (ctx) => sleep(60_000, null, { signal: ctx.signal }),
    async Wait(ctx, label = "") {
      ctx.state.value = "uncommitted";
      ctx.signal.addEventListener("abort", () => noteInterruption(ctx, `canceled ${label}`));
      await ctx.chunk("waiting");
      await sleep(60_000, null, { signal: ctx.signal });
    },
    Interrupted: (ctx) => interrupted.has(ctx.key),
    AwaitCanceled: () => sleep(60_000, null, { signal: AbortSignal.abort() }),
    Default: (ctx, value = "absent") => (ctx.state.value = value),
    Order: (_ctx, { items }) => items.reduce((sum, item) => sum + item.qty, 0),
    Version: (ctx) => ctx.committed(),
    Ask: (ctx, { method, key, request }) => ctx.query(method, key, request),
    Call: (_ctx, { address, method, key, request, independent }) =>
      new Client({ addresses: address && [address], retryFor: 0 }).call(method, key, request, {
        independent,
      }),
    Emit(ctx, { event, times }) {
      for (let i = 0; i < times; i++) ctx.emit(event);
    },
    Cache(ctx, value) {
      const previous = ctx.cache ?? null;
      ctx.cache = value;
      return [previous];
    },
    AfterDelete(ctx, effect) {
      ctx.delete();
      effects[effect](ctx);
    },
    Late(ctx, effect) {
      sleep(1)
        .then(() => effects[effect](ctx))
        .catch((error) => {
          noteInterruption(ctx, `refused ${effect}`);
          throw error;
        });
    },
  },
});

function argument(value) {
  if (value?.bytes) return Uint8Array.from(value.bytes);
  if (value?.invalid) return invalid[value.invalid];
  return value?.times ? value.repeat.repeat(value.times) : value;
}

function printable(value) {
  if (value instanceof Uint8Array) return { bytes: [...value] };
  return Array.isArray(value) ? value.map(printable) : (value ?? null);
}

function instruction(ctx, [verb, ...rest], n = 0) {
  if (verb === "fail") throw new EntityError(409, "refused");
  if (verb === "delete") return ctx.delete();
  if (verb === "count") {
    return instruction(ctx, rest).then(
      (rows) => rows.length,
      () => "failed",
    );
  }
  if (verb === "start") {
    return void Array.from({ length: rest[0] }, (_, i) => instruction(ctx, rest.slice(1), i));
  }
  const [name, op, ...args] = rest.map((value) => (value === "$I" ? `${n}` : argument(value)));
  return ctx[verb](name)[op](...args);
}

async function program(ctx, instructions) {
  const results = [];
  for (const next of instructions) results.push(await instruction(ctx, next));
  return printable(results);
}

function indexed(value) {
  if (value === "throw") throw new EntityError(409, "secret");
  return argument(value);
}

const version = Number(process.env.SCALE);
const scaled = version
  ? {
      scaled: {
        version,
        value: ({ value }) => (typeof value === "number" ? value * version : indexed("throw")),
      },
    }
  : {};

const shelf = entity("shelf", {
  state: { value: null },
  storage: process.env.STORAGE,
  schema: 2,
  migrate(value) {
    if (value === "broken") throw new TypeError("cannot convert");
    return { value };
  },
  indexes:
    process.env.STORAGE === "memory" ? {} : { value: (state) => indexed(state.value), ...scaled },
  timeouts: { Run: "25s", Read: "25s" },
  queries: { Read: program },
  methods: {
    Run: program,
    Get: (ctx) => ctx.state.value,
    Set: (ctx, value) => {
      ctx.state.value = value;
    },
    Effect: (ctx, effect) => void effects[effect](ctx),
  },
});

function caught(error) {
  if (!(error instanceof EntityError)) throw error;
  return [error.status, error.message, error.data];
}

async function callParticipants(_ctx, { calls, fail }, { to, shelf }) {
  const handles = [to, shelf].flat();
  const results = [];
  for (const { at = 0, method, request, mode } of calls) {
    const reply = method ? handles[at][method](request) : handles[at].key;
    results.push(mode === "forget" ? null : await (mode === "catch" ? reply.catch(caught) : reply));
  }
  if (fail) throw new EntityError(409, "refused");
  return printable(results);
}

function transact(ctx, request, participants) {
  ctx.state.value++;
  return callParticipants(ctx, request, participants);
}

const deal = entity("deal", {
  state: { value: 0 },
  schema: Number(process.env.SCHEMA ?? 1),
  migrate: (state) => state,
  timeouts: { Deal: "25s", Pause: "25s" },
  participants: {
    Probe: { to: "probe" },
    Shelf: { to: shelf },
    Deal: { to: "deal" },
    Note: { to: "note" },
    Absent: { to: "absent" },
    Both: { to: "probe", shelf },
    Maybe: { "to?": "probe" },
    Read: { to: "probe" },
  },
  queries: { Get: (ctx) => ctx.state.value, Read: callParticipants },
  methods: {
    Probe: transact,
    Shelf: transact,
    Deal: transact,
    Note: transact,
    Absent: transact,
    Both: transact,
    Add: (ctx) => ++ctx.state.value,
    Maybe: (_, __, { to }) => (to === undefined ? "nobody" : to.Add(1)),
    async Pause(_ctx, file) {
      console.error(`paused ${process.pid}.`);
      while (!existsSync(file)) await sleep(10);
    },
  },
});

const note = entity("note", { state: null, storage: "memory", methods: { Get() {} } });

const script = workflow(
  "script",
  async (run, instructions = []) => {
    const perform = async ([op, ...args]) => {
      const result = (await operations[op](...args)) ?? null;
      return result instanceof Uint8Array ? { bytes: [...result] } : result;
    };
    const functionOf = (instruction) => () => perform(instruction);
    const operations = {
      step: (name, value, options) =>
        run.step(name, (attempt) => attemptStep(run, attempt, name, value), options),
      call: (method, ...args) => run.call("c", method === "script" ? script : method, ...args),
      sleep: (...args) => run.sleep(...args),
      signal: (...args) => run.signal(...args),
      patched: (name) => run.patched(name),
      values: () => [run.id, run.now(), run.random(), run.uuid()],
      progress: (value) => run.setProgress(value),
      close: () => run.closeInbox(),
      all: (...branches) => run.all(branches.map(functionOf)),
      race: async (...branches) => (await run.race({ ...branches.map(functionOf) })).value,
      branch: (instruction, options) => void run.branch(functionOf(instruction), options),
      together: (...parts) => Promise.all(parts.map(perform)),
      async sequence(...parts) {
        for (const part of parts) await perform(part);
      },
      catch: (...instruction) =>
        perform(instruction).catch((error) =>
          error instanceof Canceled
            ? "canceled"
            : [error.status, error.message, error.data ?? null],
        ),
      forget: (op, ...args) => void operations[op](...args),
      invalid: () => NaN,
    };
    const results = [];
    for (const instruction of instructions) {
      if (instruction[0] === "continue") return run.continueAsNew(instruction[1]);
      results.push(await perform(instruction));
    }
    return results;
  },
  { expire: "1h", concurrency: 50 },
);

async function attemptStep(run, { id, attempt, emit, signal }, name, value) {
  if (name === "attempt") return [id, attempt];
  if (name === "invalid") return NaN;
  if (name === "refuse") throw new EntityError(value, "refused", [attempt]);
  if (name === "flaky" && attempt < value) throw new TypeError("flaky");
  if (name === "nest") await run.sleep("nested", "1s");
  if (name === "bytes") return new Uint8Array(value);
  if (name === "linger") {
    await emit(value);
    await sleep(60_000, null, { signal }).catch(() => {});
  }
  if (name === "hang") {
    await emit(value);
    await sleep(60_000, null, { signal }).finally(() => console.error(`canceled ${value}`));
  }
  return value;
}

const entities =
  process.env.STORAGE === "memory" ? [probe, shelf] : [probe, shelf, deal, script, note];
await serve(entities);
