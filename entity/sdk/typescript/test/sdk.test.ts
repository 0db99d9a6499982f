// Covers the parts that are specific to this SDK. entity/sdk/conformance covers the protocol.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { test } from "node:test";
import { Client, entity, parse, stringify } from "meshnode";
import { captureErrors, start } from "./mesh.js";

const cart = entity("cart", {
  state: { items: [] as string[] },
  methods: {
    Add: (ctx, item: string) => ctx.state.items.push(item),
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

test("a generator streams its chunks, and then replies", async (t) => {
  const mesh = await start(t, [cart]);
  await mesh.entity(cart, "k").setState({ items: ["tea"] });
  const stream = mesh.stream("cart.List", "k");
  const chunks = [];
  for await (const chunk of stream) chunks.push(chunk);
  assert.deepEqual([chunks, stream.reply], [["tea"], true]);
});

test("JSON keeps large integers apart from large floats", () => {
  const value = [2n ** 53n, 2 ** 53, -(2n ** 63n), -0, '\\" 12345678901234567', 1e21, "\\ud800"];
  assert.deepEqual(parse(stringify(value)), value);
});

test("JSON accepts an object whose prototype is empty, as parsers of queries make it", () => {
  assert.equal(stringify(Object.assign(Object.create(Object.create(null)), { a: 1 })), `{"a":1}`);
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
    Object.create(Object.assign(Object.create(null), { inherited: 1 })),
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

test("durations are checked as on a node", async (t) => {
  const errors = captureErrors(t);
  const timed = entity("timed", {
    state: 0,
    methods: { Set: (ctx, after: string) => ctx.setTimer("t", "Set", { after }) },
  });
  const mesh = await start(t, [timed]);
  await mesh.call("timed.Set", "k", "7d");
  await assert.rejects(mesh.call("timed.Set", "k", "1w"), { status: 500 });
  assert.match(errors(), /want milliseconds/);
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
  assert(modules.has("dist/client/link.js"));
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
