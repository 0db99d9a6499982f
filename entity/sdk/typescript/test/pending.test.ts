import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Client, type Context, EntityError, entity } from "meshnode";
import { captureErrors, start } from "./mesh.js";

type Body = (ctx: Context<number>, to: any[]) => unknown;

/** Resolves without any I/O, but after an async handler's return. */
const cached = () => Promise.resolve().then().then();

/** Returns ways to run a body on the entity "a", whose participants are "b", "c" and "d". */
async function setUp(t: TestContext) {
  captureErrors(t);
  let body: Body;
  const check = (ctx: { key: string }, soldOut?: string) => {
    if (ctx.key === soldOut) throw new EntityError(409, "sold out");
  };
  const x = entity("x", {
    state: 0,
    indexes: { value: (state: number) => state },
    participants: { Transact: { to: "x" }, Delegate: { to: "x" } },
    methods: {
      Run(ctx: any) {
        ctx.state++;
        return body(ctx, []);
      },
      Transact: (ctx: any, _: any, { to }: any) => body(ctx, to),
      Delegate: (_: any, __: any, { to }: any) => to[0].Run(),
      Take(ctx: any, soldOut?: string) {
        check(ctx, soldOut);
        ctx.list("log").push(++ctx.state);
      },
    },
    queries: {
      Read: (ctx: any) => body(ctx, []),
      Check: check,
      Get: async (ctx: any) => [ctx.state, await ctx.list("log").length()],
      Via: (ctx: any, key: string) => ctx.query("x.Get", key),
      ViaClient: (_: any, key: string): unknown => client.call("x.Get", key),
    },
  });
  const y = entity("y", { state: 0, indexes: { value: (state) => state }, methods: { A() {} } });
  const mesh = await start(t, [x, y]);
  const client: Client = new Client();
  const run = (method: string, next: Body) => {
    body = next;
    return client.call(`x.${method}`, "a", { to: [..."bcd"] });
  };
  const states = () => Promise.all([..."abcd"].map((key) => mesh.entity(x, key).state()));
  return { run, states, client };
}

test("a handler that returns while an operation is pending fails", async (t) => {
  const { run, states, client } = await setUp(t);
  const reads: Body[] = [
    async (ctx) => ctx.map("m").set("a", (await ctx.map("m").get("a")) ?? 1),
    (ctx) => ctx.map("m").range(),
    (ctx) => ctx.list("l").length(),
    (ctx) => ctx.list("l").last(0),
    (ctx) => ctx.query("x.Get", "z"),
    (ctx) => ctx.presence(),
    (ctx) => ctx.committed(),
    (ctx) => cached().then(() => ctx.presence()),
    () => client.call("x.Get", "z"),
    () => client.find("y", "value"),
    () => client.stream("x.Get", "z")[Symbol.asyncIterator]().next(),
  ];
  const writes: Body[] = [
    (ctx) => ctx.map("m").set("a", 1),
    (ctx) => ctx.list("l").push(1),
    (ctx) => ctx.emit(1),
    (ctx) => ctx.chunk(1),
    (ctx) => cached().then(() => ctx.publish(1)),
    (ctx) => cached().then(() => ctx.state++),
  ];
  const cases = {
    Run: [...reads, ...writes],
    Delegate: [...reads, ...writes],
    Read: reads,
    Transact: [(_, to) => to[0].Take(), (_, to) => to[0].Get()] as Body[],
  };
  for (const [method, operations] of Object.entries(cases)) {
    for (const operation of operations) {
      const task = async (...args: Parameters<Body>) => await operation(...args);
      const leave: Body = (ctx, to) => void task(ctx, to).catch(() => {});
      const leaveLater: Body = async (ctx, to) => {
        await ctx.committed(); // whose answer is cached from here on
        leave(ctx, to);
      };
      for (const body of [leave, leaveLater]) {
        const pending = { status: 500, message: /returned while .* was pending/ };
        await assert.rejects(run(method, body), pending, `${method}: ${operation}`);
      }
    }
  }
  assert.deepEqual(await states(), [0, 0, 0, 0]);
});

test("a caught Promise.all has the same outcome wherever it fails", async (t) => {
  const { run, states, client } = await setUp(t);
  for (const soldOut of "bcd") {
    const tasks: ((ctx: Context<number>, item: any) => Promise<unknown>)[] = [
      (_, item) => item.Take(soldOut),
      async (ctx, item) => {
        await item.Check(soldOut);
        await ctx.map("m").set(item.key, 1);
        await item.Take();
      },
      (ctx, item) => ctx.query("x.Check", `z${item.key}`, `z${soldOut}`).then(() => item.Take()),
      (_, item) => client.call("x.Check", `z${item.key}`, `z${soldOut}`).then(() => item.Take()),
    ];
    for (const task of tasks) {
      const all: Body = (ctx, to) =>
        Promise.all(to.map((item) => task(ctx, item))).catch((error) => error.status);
      assert.equal(await run("Transact", all), 409);
    }
  }
  assert.deepEqual(await states(), [0, 8, 8, 8]);
});

test("no read misses the writes of its transaction", async (t) => {
  const { run, client } = await setUp(t);
  assert.deepEqual(await run("Transact", (_, [b]) => b.Take().then(() => b.Get())), [1, 1]);
  const readsOf = (key: string): Body[] => [
    (ctx) => ctx.query("x.Get", key),
    (ctx) => ctx.query("x.Via", "z", key),
    (ctx) => ctx.query("x.ViaClient", "z", key),
    () => client.call("x.Get", key),
    () => client.call("x.Via", "z", key),
    () => client.find("x", "value"),
  ];
  for (const [method, keys] of Object.entries({ Run: "a", Transact: "ab", Delegate: "abc" })) {
    for (const read of [...keys].flatMap(readsOf)) {
      await assert.rejects(run(method, read), { status: 412, message: /would miss/ });
    }
  }
  for (const read of readsOf("a")) await run("Read", read);
  await run("Transact", () => client.find("y", "value"));
  await run("Transact", () => client.find("x", "value", { independent: true }));
  await run("Transact", () => client.call("x.Get", "b", undefined, { independent: true }));
});

test("a task's own error has the same outcome at any participant", async (t) => {
  const { run } = await setUp(t);
  for (const soldOut of "bcd") {
    const check = async (item: any) => {
      await item.Get();
      if (item.key === soldOut) throw new Error("sold");
    };
    const all: Body = (_, to) => Promise.all(to.map(check)).catch(() => "caught");
    assert.equal(await run("Transact", all), "caught");
  }
});

test("a task that throws beside writes of rows fails the call", async (t) => {
  const { run, states } = await setUp(t);
  const listeners = process.listeners("unhandledRejection");
  process.removeAllListeners("unhandledRejection"); // the runner's would fail the test
  process.on("unhandledRejection", () => {});
  t.after(() => {
    process.removeAllListeners("unhandledRejection");
    for (const listener of listeners) process.on("unhandledRejection", listener);
  });
  const body: Body = (ctx) =>
    [..."abc"].forEach(async (id) => {
      if (id === "b") throw new Error("bad");
      ctx.map("m").set(id, 1);
    });
  await assert.rejects(run("Run", body), { status: 500 });
  assert.deepEqual(await states(), [0, 0, 0, 0]);
});

test("migrate must return a state, and at once", async () => {
  const { loadState } = await import(new URL("../dist/entity/state.js", import.meta.url).href);
  const load = (state: unknown, migrate: () => unknown) =>
    loadState({ kind: "x", schema: 2, migrate }, { state, schema: 1 });
  assert.throws(() => load(1, () => Promise.reject(new Error("bad"))), /must not be async/);
  assert.throws(() => load(1, () => null), /returned no state/);
  assert.equal(
    load(null, () => null),
    null,
  );
});
