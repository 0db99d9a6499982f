// An app shares its process with other code.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, EntityError, entity, workflow } from "meshnode";
import type { Interceptor } from "meshnode/node";
import { captureErrors, start } from "./mesh.js";
import { call, connect } from "./node.js";

const tenant = new AsyncLocalStorage<string>();
const keys = Array.from({ length: 200 }, (_, i) => `k${i}`);

/** Returns the tenant, and leaves another one behind. */
function take(name: string) {
  const before = tenant.getStore() ?? "none";
  tenant.enterWith(name);
  return before;
}

const shop = entity("shop", {
  state: { n: 0 },
  timeouts: { Take: "2m" }, // A busy machine can stall the app for longer than the default.
  methods: {
    async Take(ctx) {
      const before = take(ctx.key);
      await sleep(Math.random() * 3);
      await ctx.emit(1);
      return tenant.getStore() === ctx.key ? before : "lost";
    },
    Add(ctx, fails: boolean) {
      ctx.state.n++;
      if (fails) throw new EntityError(402, "declined");
    },
  },
  queries: { Read: (ctx) => take(ctx.key) },
});
const job = workflow("job", async (run) => [take("run"), await run.step("s", () => take("step"))]);

test("each call, run and step starts in the context of serve", async (t) => {
  const mesh = await tenant.run("root", () => start(t, [shop, job]));
  const seen = await Promise.all([
    ...keys.map((key) => mesh.call("shop.Take", key)),
    ...keys.slice(0, 10).map((key) => mesh.workflow(job, key).run()),
  ]);
  assert.deepEqual(new Set(seen.flat()), new Set(["root"]));
});

test("a client's callbacks run in the context of their caller", async (t) => {
  const mesh = await start(t, [shop]);
  const seen = new Set<string>();
  const client = new Client({
    addresses: mesh.addresses,
    token: () => `${tenant.getStore()}`,
    async fetch(url, init) {
      const key = new URL(`${url}`).searchParams.get("key")!;
      const token = new Headers(init!.headers).get("authorization");
      if (seen.has(key)) return Response.json([tenant.getStore(), token]);
      seen.add(key);
      const headers = { "content-type": "application/problem+json" };
      return Response.json({ status: 503, outcome: "not-executed" }, { status: 503, headers });
    },
  });
  const replies = keys.map((key) => tenant.run(key, () => client.call("shop.Read", key)));
  assert.deepEqual(
    await Promise.all(replies),
    keys.map((key) => [key, `Bearer ${key}`]),
  );
});

test("interceptors surround handlers and steps, in their order", async (t) => {
  const interceptors: Interceptor[] = [
    ({ type, method }, next) => tenant.run(`${type} ${method}`, next),
    ({ key }, next) => tenant.run(`${tenant.getStore()} ${key}`, next),
  ];
  const mesh = await start(t, [shop, job], { interceptors });
  assert.equal(await mesh.call("shop.Take", "k"), "method shop.Take k");
  assert.equal(await mesh.call("shop.Read", "k"), "query shop.Read k");
  assert.deepEqual(await mesh.workflow(job, "r").run(), ["none", "step job/s r"]);
});

test("nothing is committed if a handler or its interceptor fails", async (t) => {
  captureErrors(t);
  const mistakes: Record<string, [number, Interceptor]> = {
    swallows: [402, (_, next) => next().catch(() => {})],
    forgets: [402, (_, next) => void next()],
    skips: [500, () => {}],
    delays: [500, (_, next) => void setTimeout(next)],
    repeats: [500, (_, next) => next().then(next)],
    rejects: [409, (_, next) => next().then(() => Promise.reject(new EntityError(409, "no")))],
  };
  const byKey: Interceptor = (info, next) => mistakes[info.key]![1](info, next);
  const mesh = await start(t, [shop], { interceptors: [byKey] });
  for (const [key, [status]] of Object.entries(mistakes)) {
    await assert.rejects(mesh.call("shop.Add", key, status === 402), { status }, key);
    assert.equal(await mesh.entity(shop, key).exists(), false, key);
  }
});

test("a handler keeps its own scope if another call's context calls next", async (t) => {
  const waiting: (() => void)[] = [];
  const inPairs: Interceptor = (_, next) =>
    new Promise((resolve) => {
      waiting.push(() => resolve(next()));
      if (waiting.length === 2) for (const resume of waiting.splice(0)) resume();
    });
  const sdk = (globalThis as any)[Symbol.for("meshnode.shared")];
  const kind = entity("x", { state: 0, methods: { Owner: () => sdk.current.getStore().key } });
  const mesh = await start(t, [kind], { interceptors: [inPairs], faults: false });
  assert.deepEqual(await Promise.all(["a", "b"].map((k) => mesh.call("x.Owner", k))), ["a", "b"]);
});

function block(milliseconds: number) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

test("calls share the iterations of a busy event loop", async (t) => {
  let iteration = 0;
  const { node } = await connect(t, entity("x", { state: 0, methods: { When: () => iteration } }));
  const busy = () => {
    iteration++;
    block(30);
    timer = setImmediate(busy);
  };
  let timer = setImmediate(busy);
  t.after(() => clearImmediate(timer));
  node.send(...keys.map((key, i) => call(i + 1, "When", { key })));
  const used = new Set();
  for (const _ of keys) used.add((await node.next()).done.reply);
  assert(used.size < 50, `200 calls took ${used.size} turns`);
});

test("a handler that computes after an await ends its turn", async (t) => {
  async function compute() {
    await Promise.resolve();
    block(60);
  }
  const { node } = await connect(t, entity("x", { state: 0, methods: { Compute: compute } }));
  node.send(...[1, 2, 3, 4, 5].map((id) => call(id, "Compute")));
  assert.equal((await node.next()).id, 1);
  node.send({ id: 5, cancel: true });
  assert.equal((await node.rest()).find(({ id }) => id === 5).error.status, 499);
});

test("a retry names the step whose result could not be stored", async (t) => {
  captureErrors(t);
  const save = workflow("save", (run) => run.step("insert", (): any => new Map()));
  const mesh = await start(t, [save]);
  await assert.rejects(mesh.workflow(save, "r").run(), /paused/);
  const { repeats } = await (mesh as Client<any> as Client).call("save.Retry", "r", {
    dry_run: true,
  });
  assert.deepEqual(
    repeats.map(({ op, outcome }: any) => [op, outcome]),
    [["step:insert:1", "unknown"]],
  );
});
