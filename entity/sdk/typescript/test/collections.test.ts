// entity/sdk/conformance covers the operations and their limits.
import assert from "node:assert/strict";
import { test } from "node:test";
import { type Client, type Context, entity, type Filter, type QueryContext } from "meshnode";
import { captureErrors, start } from "./mesh.js";
import { call, connect } from "./node.js";

const room = entity("room", {
  state: { topic: "" },
  indexes: { topic: (state) => state.topic },
  methods: {
    Say: async (ctx, text) => {
      await ctx.list("messages").push(text);
      ctx.publish(text);
    },
  },
  queries: { History: (ctx) => ctx.list("messages").last(50) },
});

const order = entity("order", {
  state: { total: 0, paid: false },
  indexes: {
    status: (state) => (state.paid ? "paid" : "open"),
    due: { version: 2, value: (state) => (state.paid ? null : state.total) },
  },
  methods: { Pay: (ctx) => (ctx.state.paid = true) },
});

const kind = (Method: (ctx: Context<number>) => unknown) =>
  entity("x", { state: 0, methods: { Method } });

test("a row creates and indexes its entity, and a test can read and write rows", async (t) => {
  const mesh = await start(t, [room]);
  const rows = mesh.entity(room, "test");
  assert.deepEqual((await mesh.find("room", "topic")).entities, []);
  await mesh.call("room.Say", "test", "hi");
  assert.deepEqual(await mesh.find("room", "topic", { equals: "" }), {
    entities: [{ key: "test", value: "" }],
    next: "",
    incomplete: false,
  });
  await rows.run((ctx) => ctx.list("messages").push("prepared"));
  assert.deepEqual(
    [await mesh.call("room.History", "test"), await rows.run((ctx) => ctx.list("messages").get(0))],
    [["hi", "prepared"], "hi"],
  );
});

test("a state that a test stores with an older schema is not indexed by its migration", async (t) => {
  const user = entity("user", {
    state: "",
    schema: 2,
    migrate: (old) => old.toLowerCase(),
    indexes: { name: (name) => name },
    methods: { Get: (ctx) => ctx.state },
  });
  const mesh = await start(t, [user]);
  await mesh.entity(user, "k").setState("Ann", { schema: 1 });
  const page = await mesh.find("user", "name", { equals: "ann" });
  assert.deepEqual([page.entities, page.incomplete], [[], true]);
});

test("the names of built-in methods are reserved", () => {
  for (const name of ["CountStates", "MigrateStates", "VisitState"]) {
    assert.throws(() => entity("x", { state: 0, methods: { [name]() {} } }), /is reserved/);
  }
});

test("find applies a filter", async (t) => {
  const mesh = await start(t, [order]);
  await mesh.entity(order, "test").setState({ total: 10, paid: false });
  const count = async (index: "due" | "status", filter: Filter<any>) =>
    (await mesh.find("order", index, filter)).entities.length;
  for (const filter of [
    {},
    { equals: 10 },
    { from: 9 },
    { from: 10, to: 11 },
    { keyPrefix: "te" },
  ]) {
    assert.equal(await count("due", filter), 1);
  }
  for (const filter of [
    { equals: 0 },
    { prefix: "1" },
    { from: 11 },
    { to: 10 },
    { keyPrefix: "x" },
  ]) {
    assert.equal(await count("due", filter), 0);
  }
  await mesh.call("order.Pay", "test");
  assert.deepEqual(
    [
      await count("due", {}),
      await count("status", { prefix: "op" }),
      await count("status", { prefix: "pa" }),
    ],
    [0, 0, 1],
  );
  await assert.rejects(count("due", { equals: undefined }), /equals is undefined/);
});

test("an invalid index is refused, and a failing one rolls rows back", async (t) => {
  captureErrors(t);
  const define = (indexes: any, storage?: "memory") =>
    entity("x", { state: 0, indexes, storage, methods: { Push: (ctx) => ctx.list("l").push(1) } });
  for (const indexes of [
    { "a b": Number },
    { a: "field" },
    { a: { version: 0, value: Number } },
    { a: { unique: true, value: Number } },
    Array(9).fill(Number),
  ]) {
    assert.throws(() => define(indexes), /x: .*indexes/);
  }
  assert.throws(() => define({ a: Number }, "memory"), /in-memory/);
  const failing = define({ a: () => Promise.reject() });
  const mesh = await start(t, [failing]);
  const rows = mesh.entity(failing, "k");
  await assert.rejects(mesh.call("x.Push", "k"), /index a: .* Promise/);
  assert.deepEqual(
    [await rows.exists(), await rows.run((ctx) => ctx.list("l").length())],
    [false, 0],
  );
});

test("a mistake throws without an await", async (t) => {
  const mesh = await start(t, [room]);
  await mesh.entity(room, "k").run((ctx) => {
    const map = ctx.map("m");
    assert.throws(() => map.set("a", undefined), /JsonError: ctx.map\("m"\): value/);
    assert.throws(() => map.set("a", new Uint16Array(1)), /JsonError/);
    assert.throws(() => map.set("a", new Uint8Array(2 ** 20 + 1)), /1 MiB/);
    // @ts-expect-error: the option is called from
    assert.throws(() => map.range({ start: "a" }), /no option start/);
  });
});

test("rows are copies, also of a part of a buffer", async (t) => {
  const mesh = await start(t, [room]);
  await mesh.entity(room, "k").run(async (ctx) => {
    const list = ctx.list("l");
    const bytes = Buffer.from([1, 2, 3]);
    await Promise.all([list.push(bytes.subarray(1, 2)), list.push([]), bytes.fill(0)]);
    const copy = await list.get(1);
    copy.push("changed");
    assert.deepEqual(await list.last(2), [Uint8Array.of(2), []]);
    await list.push(copy);
  });
});

test("a call finishes without the answers that it does not need", async (t) => {
  const handler = async (ctx: Context<number>) => {
    await ctx.map("m").set("a", 1);
    void ctx.list("l").push(1);
  };
  const { node } = await connect(t, kind(handler));
  node.send(call(1, "Method"));
  for (const op of ["set", "push"]) assert.equal((await node.next()).rows.op, op);
  assert.deepEqual([await node.next(), await node.rest()], [{ id: 1, done: {} }, []]);
});

// The compiler checks this function; it never runs.
export async function types(
  client: Client<typeof room | typeof order>,
  untyped: Client,
  query: QueryContext<0>,
  ctx: Context<0>,
) {
  await client.call("room.Say", "k", "hi");
  (await client.find("room", "topic", { equals: "tea" })).entities[0]!.value satisfies string;
  (await client.find("order", "due", { from: 1, timeout: 1 })).entities[0]!.value satisfies number;
  await client.find("order", "status", { prefix: "o" });
  await untyped.find("any", "index", { from: 1 });
  // @ts-expect-error: the index belongs to another kind
  await client.find("room", "due");
  // @ts-expect-error: there is no such status
  await client.find("order", "status", { equals: "payed" });
  // @ts-expect-error: a number has no prefix
  await client.find("order", "due", { prefix: "1" });
  // @ts-expect-error: a query cannot write
  await query.list("l").push(1);
  // @ts-expect-error: the value is a number
  await ctx.map<number>("m").set("a", "1");
  // @ts-expect-error: an index cannot hold a boolean
  entity("x", { state: { paid: false }, indexes: { paid: (state) => state.paid }, methods: {} });
}
