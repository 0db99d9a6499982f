import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Canceled, Client, entity, type WorkflowRun, workflow } from "meshnode";
import { z } from "zod";
import { captureErrors, start, viaFetch } from "./mesh.js";
import { call, connect, type Peer } from "./node.js";

const first = { seed: "s", events: [{ time: 1 }] };
const ended = (op: string) => ({ events: [{ op, time: 2 }] });

async function ask(node: Peer, method: string, request: object) {
  node.send(call(1, method, { request }));
  return (await node.next()).done.reply;
}

async function resultOf(t: TestContext, fn: (run: WorkflowRun) => unknown) {
  const handle = (await start(t, [workflow("x", fn)])).workflow("x", "k");
  await handle.start();
  return handle.result();
}

test("Advance waits for a function that has no operation yet", async (t) => {
  const { node } = await connect(
    t,
    workflow("x", (run) =>
      turn()
        .then(turn)
        .then(turn)
        .then(() => run.signal("a")),
    ),
  );
  assert.deepEqual(await ask(node, "Advance", first), {
    reactions: [{ commands: [{ type: "begin", op: "signal:a:1" }] }],
  });
});

test("an operation outside Advance is invalid", async (t) => {
  let leaked!: WorkflowRun;
  const { node } = await connect(
    t,
    workflow("x", (run) => {
      leaked = run;
      return run.signal("a");
    }),
  );
  await ask(node, "Advance", first);
  void leaked.sleep("s", 1);
  assert.match(
    (await ask(node, "Advance", ended("signal:a:1"))).reactions[0].end.invalid,
    /run.sleep was used after awaiting/,
  );
});

test("Advance returns early after slow computing", async (t) => {
  const x = workflow("x", (run) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 110);
    return run.signal("a");
  });
  const { node } = await connect(t, x);
  const rest = ended("signal:a:1");
  const events = [...first.events, ...rest.events];
  assert.equal((await ask(node, "Advance", { ...first, events })).reactions.length, 1);
  assert.deepEqual(await ask(node, "Advance", rest), { reactions: [{ end: {} }] });
});

test("a step is told when its node shuts down", async (t) => {
  const x = workflow("x", (run) =>
    run.step("a", ({ signal }) => once(signal, "abort").then(() => signal.reason.message)),
  );
  const { node } = await connect(t, x);
  await ask(node, "Advance", first);
  node.send(call(2, "Step", { call_id: "c1", request: { op: "step:a:1" } }));
  await node.rest();
  assert.equal(await ask(node, "Interrupt", { op: "step:a:1", reason: "shutdown" }), true);
  assert.deepEqual((await node.next()).done.reply, { value: "the node is shutting down" });
});

test("Close frees the function without resuming it", async (t) => {
  let instance!: WeakRef<WorkflowRun>;
  const resumed = t.mock.fn();
  const { node } = await connect(
    t,
    workflow("x", (run) => {
      instance = new WeakRef(run);
      return run.signal("a").finally(resumed);
    }),
  );
  await ask(node, "Advance", first);
  await ask(node, "Close", {});
  setFlagsFromString("--expose-gc");
  runInNewContext("gc")();
  assert.deepEqual([instance.deref(), resumed.mock.callCount()], [undefined, 0]);
});

test("an instance expires unless a call is running or a step is pending", async (t) => {
  const x = workflow("x", async (run) => {
    await run.step("hang", () => new Promise(() => {}));
    await run.signal("a");
  });
  const { node } = await connect(t, x);
  const timers: any[] = []; // the SDK ignores a mocked setTimeout
  const hook = createHook({
    init: (_, type, __, timer) => type === "Timeout" && timers.push(timer),
  }).enable();
  await ask(node, "Advance", first);
  hook.disable();
  const expire = timers.find((timer) => timer._idleTimeout === 60_000)._onTimeout;
  const survives = async () => {
    expire();
    return (await ask(node, "Advance", { events: [] })) !== undefined;
  };
  assert.equal(await survives(), true);
  node.send(call(2, "Step", { call_id: "c1", request: { op: "step:hang:1" } }));
  await node.rest();
  await ask(node, "Advance", ended("step:hang:1"));
  assert.equal(await survives(), true);
  node.send({ id: 2, cancel: true });
  await node.next();
  assert.equal(await survives(), false);
});

test("a step's client is not restricted like a handler's", async (t) => {
  t.mock.method(globalThis, "fetch", async (_: string, { headers }: any) =>
    Response.json(headers.has("mesh-from-handler")),
  );
  const { node } = await connect(
    t,
    workflow("x", (run) => run.step("a", () => new Client(viaFetch).call("y.Set", "k"))),
  );
  await ask(node, "Advance", first);
  assert.deepEqual(await ask(node, "Step", { op: "step:a:1" }), { value: false });
});

test("result asks again after timeouts, and once after a transient failure", async (t) => {
  const statuses = [504, 503, 504, 503, 200, 503, 503, 410];
  t.mock.method(globalThis, "fetch", async () => Response.json(7, { status: statuses.shift() }));
  const run = new Client({ ...viaFetch, retryFor: 0 }).workflow("x", "k");
  assert.equal(await run.result(), 7);
  await assert.rejects(run.result(), { status: 503 });
  await assert.rejects(run.result(), Canceled);
});

test("the harness skips time, and connects runs with handlers", async (t) => {
  captureErrors(t);
  const wait = workflow(
    "wait",
    async (run, days) => {
      const began = run.now();
      await run.sleep("s", `${days}d`);
      await run.call("ask", "desk.Approve", run.id);
      await run.call("self", "wait.Signal", run.id, { name: "b", value: null });
      return [
        await run.signal("a", { timeout: "1m" }),
        await run.signal("b"),
        Math.floor((run.now() - began) / 3_600_000),
        await run.signal("a", { timeout: 1 }).then(String),
      ];
    },
    { input: z.number().default(2) },
  );
  const desk = entity("desk", {
    state: 0,
    methods: {
      Open: (ctx, days) => ctx.send("wait.Start", ctx.key, days),
      Approve: (ctx) => ctx.send("wait.Signal", ctx.key, { name: "a" }),
    },
  });
  const harness = await start(t, [desk, wait]);
  await assert.rejects(harness.call("desk.Open", "k", "two"), /wait.Start: request/);
  await harness.call("desk.Open", "k");
  await harness.advance("47h");
  assert.equal((await harness.workflow(wait, "k").status()).detail, "sleep:s:1");
  assert.deepEqual(await harness.workflow(wait, "k").result(), [true, null, 48, "undefined"]);
});

test("the harness times out and cancels running steps", async (t) => {
  captureErrors(t);
  const x = workflow("x", async (run): Promise<void> => {
    const status = await run
      .step("hang", ({ signal }) => once(signal, "abort"), { timeout: 1, attempts: 1 })
      .catch((error) => error.status);
    await run.step(
      "stop",
      ({ signal, emit }): Promise<unknown> =>
        Promise.all([
          emit(status).then(() => handle.cancel()),
          once(signal, "abort").then(() => emit("stopping")),
        ]),
    );
  });
  const mesh = await start(t, [x]);
  const handle = mesh.workflow("x", "k");
  await handle.start();
  await assert.rejects(handle.result(), Canceled);
  assert.deepEqual(await mesh.entity(x, "k").events(), [
    { data: 504, transient: true },
    { data: "stopping", transient: true },
    { data: { status: "canceled" } },
  ]);
});

test("a step's emit rejects an audience", async (t) => {
  captureErrors(t);
  const x = workflow("x", (run) =>
    // @ts-expect-error: only JavaScript can pass one
    run.step("tell", ({ emit }) => emit("secret", { to: { user: "alice" } }), { attempts: 1 }),
  );
  const mesh = await start(t, [x]);
  const handle = mesh.workflow("x", "k");
  await handle.start();
  await assert.rejects(handle.result(), /takes no audience/);
  assert.deepEqual(await mesh.entity(x, "k").events(), [{ data: { status: "failed" } }]);
});

test("a mistake in an operation pauses the run", async (t) => {
  captureErrors(t);
  await assert.rejects(
    resultOf(t, (run) => run.sleep("s", "soon")),
    /paused: sleep:s:1: duration soon/,
  );
  await assert.rejects(
    resultOf(t, (run) => run.step("s", () => 1, { retries: 1 } as object)),
    /no option retries/,
  );
  await assert.rejects(
    resultOf(t, (run) => run.call("c", "y.Set", "k", new Date())),
    /call.request: JSON cannot hold/,
  );
  await assert.rejects(
    resultOf(t, (run) => Promise.all([run.signal("a"), run.signal("a")])),
    /use run.race or run.all/,
  );
});

test("a client continues the trace of its step", async (t) => {
  const { node } = await connect(
    t,
    workflow("x", (run) => run.step("a", () => new Client(viaFetch).call("y.Get", "k"))),
  );
  t.mock.method(globalThis, "fetch", async (_: unknown, init: RequestInit) =>
    Response.json(new Headers(init.headers).get("traceparent")),
  );
  await ask(node, "Advance", first);
  node.send(
    call(1, "Step", {
      request: { op: "step:a:1", id: "i", attempt: 1 },
      metadata: { traceparent: "00-a-b-01" },
    }),
  );
  assert.equal((await node.next()).done.reply.value, "00-a-b-01");
});
