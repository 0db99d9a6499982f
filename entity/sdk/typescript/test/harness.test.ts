import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client, EntityError, entity } from "meshnode";
import { captureErrors, start } from "./mesh.js";

const stock = entity("stock", { state: 0, methods: { Reserve: (ctx, n) => (ctx.state += n) } });
const cart = entity("cart", {
  state: { items: [] as string[] },
  schema: 2,
  migrate: (items: string[]) => ({ items }),
  methods: {
    Add(ctx, item: string) {
      ctx.state.items.push(item);
      ctx.publish(item);
      ctx.send("stock.Reserve", item, 1);
      ctx.setTimer("idle", "Clear", { after: "1d" });
      if (item === "gold") throw new EntityError(400, "not for sale");
      return ctx.state.items.length;
    },
    Clear: (ctx) => ctx.delete(),
  },
});

test("harnesses share neither state nor time", async (t) => {
  const [a, b] = await Promise.all([start(t, [stock]), start(t, [stock])]);
  await a.call("stock.Reserve", "tea", 1);
  await a.advance("2d");
  assert.equal(await b.entity(stock, "tea").exists(), false);
  assert.equal(Math.round((+(await a.now()) - +(await b.now())) / 86_400_000), 2);
  await a.close();
  await assert.rejects(a.call("stock.Reserve", "tea", 1), /the client is closed/);
  await assert.rejects(a.now(), /the harness is closed/);
  assert.equal(await b.call("stock.Reserve", "tea", 5), 5);
});

for (const faults of [false, true]) {
  test(`only the effects of a successful call appear, with faults ${faults}`, async (t) => {
    const mesh = await start(t, [cart, stock], { faults, now: "2030-01-01T09:00Z" });
    const alice = mesh.entity(cart, "alice");
    assert.deepEqual(await alice.state(), { items: [] });
    await mesh.call("cart.Add", "alice", "tea");
    await assert.rejects(mesh.call("cart.Add", "alice", "gold"), { status: 400 });
    await mesh.settle();
    assert.deepEqual(await alice.state(), { items: ["tea"] });
    assert.deepEqual(await alice.events(), [{ data: "tea" }]);
    assert.deepEqual(await mesh.messages(), [
      { method: "stock.Reserve", key: "tea", request: 1, state: "done" },
    ]);
    assert.equal(await mesh.entity(stock, "tea").state(), 1);
    assert.deepEqual(
      (await alice.timers()).map(({ name, method, due }) => [
        name,
        method,
        due.toJSON().slice(0, 13),
      ]),
      [["idle", "Clear", "2030-01-02T09"]],
    );
    await mesh.advance("1d");
    assert.deepEqual([await alice.exists(), await alice.timers()], [false, []]);
  });
}

test("setState keeps the rows, and an old schema is migrated", async (t) => {
  const mesh = await start(t, [cart, stock]);
  const alice = mesh.entity(cart, "alice");
  await alice.run((ctx) => ctx.map("notes").set("a", 1));
  await alice.setState(["old"], { schema: 1 });
  assert.deepEqual(await alice.state(), { items: ["old"] });
  assert.equal(await mesh.call("cart.Add", "alice", "tea"), 2);
  assert.equal(await alice.run((ctx) => ctx.map("notes").get("a")), 1);
});

test("a user may do what the nearest project's policy allows", async (t) => {
  const withoutPolicy = await start(t, [cart, stock]);
  await assert.rejects(withoutPolicy.asUser("alice").call("cart.Add", "alice", "tea"), {
    status: 403,
  });
  process.chdir("test/project");
  t.after(() => process.chdir("../.."));
  const alice = (await start(t, [cart, stock])).asUser("alice");
  assert.equal(await alice.call("cart.Add", "alice", "tea"), 1);
  await assert.rejects(alice.call("cart.Add", "bob", "tea"), { status: 403 });
  await assert.rejects(alice.call("cart.Clear", "alice"), { status: 403 });
});

test("the node's limits and timeouts apply", async (t) => {
  captureErrors(t);
  const x = entity("x", {
    state: "",
    timeouts: { Hang: 100, Grow: "1m" },
    methods: {
      Hang: (ctx) => once(ctx.signal, "abort"),
      Grow(ctx, size: number) {
        ctx.state = "x".repeat(size);
      },
    },
  });
  const mesh = await start(t, [x]);
  await assert.rejects(mesh.call("x.Hang", "k"), { status: 504 });
  await assert.rejects(mesh.call("x.Grow", "k".repeat(2000), 1), { status: 400 });
  await assert.rejects(mesh.call("x.Grow", "k", 5 << 20), /state: .* at most 4194304/);
  assert.equal(await mesh.entity(x, "k").exists(), false);
});

test("a handler's exception is logged", async (t) => {
  const errors = captureErrors(t);
  const mesh = await start(t, [
    entity("x", { state: 0, methods: { Fail: () => Promise.reject(new Error("planted")) } }),
  ]);
  await assert.rejects(mesh.call("x.Fail", "k"), { status: 500 });
  assert.match(errors(), /planted/);
});

test("a mocked fetch and fake timers affect only the handlers", async (t) => {
  const { mock } = t.mock.method(globalThis, "fetch", async () => Response.json(7));
  t.mock.timers.enable();
  const x = entity("x", {
    state: 0,
    methods: {
      async Load(ctx) {
        ctx.state += await (await fetch("https://example.com")).json();
      },
    },
  });
  const mesh = await start(t, [x]);
  await mesh.call("x.Load", "k");
  await mesh.send("x.Load", "k", undefined, { after: "1h" });
  await mesh.advance("1h");
  assert.deepEqual([await mesh.entity(x, "k").state(), mock.callCount()], [14, 2]);
});

test("a client without addresses reaches the only harness, or that of its handler", async (t) => {
  const client = new Client();
  const x = entity("x", {
    state: 0,
    methods: { Ask: () => client.call("x.Get", "other") },
    queries: { Get: (ctx) => ctx.state },
  });
  const a = await start(t, [x]);
  await a.entity(x, "other").setState(1);
  assert.equal(await client.call("x.Get", "other"), 1);
  const b = await start(t, [x]);
  assert.deepEqual([await a.call("x.Ask", "k"), await b.call("x.Ask", "k")], [1, 0]);
  await assert.rejects(client.call("x.Get", "other"), /2 harnesses are open/);
});
