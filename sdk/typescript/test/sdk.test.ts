// Covers the parts that are specific to this SDK. sdk/conformance covers the protocol.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { test } from "node:test";
import { Client, EntityError, entity, parse, stringify } from "meshnode";
import { Harness } from "meshnode/testing";

const cart = entity("cart", {
  state: { items: [] as string[] },
  schema: 2,
  migrate: (items: string[]) => ({ items }),
  methods: {
    Add(ctx, item: string) {
      ctx.state.items.push(item);
      ctx.publish(item);
      ctx.send("stock.Reserve", item, 1);
      ctx.setTimer("idle", "Clear", { after: 1500 });
      if (!item) throw new EntityError(400, "no item");
      return ctx.state.items.length;
    },
    Clear: (ctx) => ctx.delete(),
    async *List(ctx) {
      yield* ctx.state.items;
      return true;
    },
  },
});

test("an unknown storage is rejected", () => {
  assert.throws(
    // @ts-expect-error: there is no such storage
    () => entity("x", { state: 0, storage: "disk", methods: {} }),
    /x: storage disk: want "durable" or "memory"/,
  );
});

test("the harness records effects, fires timers, and discards a failed call", async () => {
  const h = new Harness(cart);
  assert.equal(await h.call("Add", "tea"), 1);
  await assert.rejects(h.call("Add", ""), { status: 400 });
  assert.equal(await h.call("List"), true);
  assert.deepEqual([h.state, h.events, h.chunks], [{ items: ["tea"] }, ["tea"], ["tea"]]);
  assert.deepEqual(h.sent, [{ method: "stock.Reserve", key: "tea", request: 1 }]);
  assert.equal(h.timers.get("idle")?.after, "1500ms");
  await h.fire("idle");
  assert.deepEqual([h.exists, h.timers.size], [false, 0]);
  assert.equal(await new Harness(cart, { state: ["old"], schema: 1 }).call("Add", "tea"), 2);
});

test("JSON keeps large integers apart from large floats", () => {
  const value = [2n ** 53n, 2 ** 53, -(2n ** 63n), -0, '\\" 12345678901234567', 1e21, "\\ud800"];
  assert.deepEqual(parse(stringify(value)), value);
});

test("JSON refuses what it would change", () => {
  for (const bad of [
    [undefined],
    new Array(1),
    { [Symbol()]: 1 },
    { "\udc00": 1 },
    { toJSON() {} },
    new String(""),
    1n,
    new (class extends Array {})(),
  ]) {
    assert.throws(() => stringify({ "a b": [bad] }), {
      name: "JsonError",
      message: /^value\["a b"\]\[0\]/,
    });
  }
});

test("a misspelled or renamed option is rejected", async () => {
  assert.throws(
    // @ts-expect-error: the option is called requests
    () => entity("x", { state: 0, request: {}, methods: {} }),
    /x: there is no option request/,
  );
  await assert.rejects(
    // @ts-expect-error: the option is called after
    new Client().send("x.Set", "k", 1, { delay: "1s" }),
    /there is no option delay; use after/,
  );
});

test("durations are checked as on a node", async () => {
  const timed = entity("timed", {
    state: 0,
    methods: { Set: (ctx, after: string) => ctx.setTimer("t", "Set", { after }) },
  });
  await new Harness(timed).call("Set", "7d");
  await assert.rejects(new Harness(timed).call("Set", "1w"), /want milliseconds/);
});

test("the main entry imports nothing from Node.js", () => {
  const modules = new Set(["dist/index.js"]);
  for (const file of modules) {
    const imports = readFileSync(file, "utf8").matchAll(
      /^(?:import|export) (?:.* from )?"(.+)";/gm,
    );
    for (const [, imported = ""] of imports) {
      assert.match(imported, /^\.\.?\//);
      modules.add(posix.join(posix.dirname(file), imported));
    }
  }
  assert(modules.has("dist/client/transport.js"));
});

// The compiler checks this function; it never runs.
export async function types(client: Client<typeof cart>, untyped: Client) {
  const count: number = await client.call("cart.Add", "k", "tea");
  const stream = client.stream("cart.List", "k");
  for await (const item of stream) item satisfies string;
  stream.reply satisfies boolean;
  // @ts-expect-error: the reply is a number
  (await client.call("cart.Add", "k", "tea")) satisfies string;
  // @ts-expect-error: the request is a string
  await client.call("cart.Add", "k", 1);
  // @ts-expect-error: there is no such method
  await client.call("cart.Nope", "k");
  return (await untyped.call("any.Method", "k", count)).anything;
}
