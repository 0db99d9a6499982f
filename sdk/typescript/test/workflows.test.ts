import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Canceled, Client, entity, type WorkflowRun, workflow } from "meshnode";
import { Harness } from "meshnode/testing";
import { z } from "zod";
import { call, connect, type Peer } from "./node.js";

const first = { seed: "s", events: [{ time: 1 }] };
const ended = (op: string) => ({ events: [{ op, time: 2 }] });

async function ask(node: Peer, method: string, request: object) {
  node.send(call(1, method, { request }));
  return (await node.next()).done.reply;
}

function handleOf(fn: (run: WorkflowRun) => unknown, replay?: boolean) {
  return new Harness(workflow("x", fn), { replay }).workflow("x", "k");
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
    consumed: 1,
    commands: [{ op: "signal:a:1" }],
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
    (await ask(node, "Advance", ended("signal:a:1"))).end.invalid,
    /run.sleep was used after awaiting/,
  );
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

test("an instance expires unless a call is running", async (t) => {
  const { node } = await connect(
    t,
    workflow("x", (run) =>
      Promise.all([run.step("hang", () => new Promise(() => {})), run.step("a", () => {})]),
    ),
  );
  const timers = t.mock.method(globalThis, "setTimeout");
  await ask(node, "Advance", first);
  const expire = timers.mock.calls.find((c) => c.arguments[1] === 60_000)!
    .arguments[0] as () => void;
  node.send(call(2, "Step", { call_id: "c1", request: { op: "step:hang:1" } }));
  await node.rest();
  expire();
  assert.deepEqual(await ask(node, "Step", { op: "step:a:1" }), {});
  node.send({ id: 2, cancel: true });
  await node.next();
  expire();
  assert.equal(await ask(node, "Step", { op: "step:a:1" }), undefined);
});

test("a step's client is not restricted like a handler's", async (t) => {
  t.mock.method(globalThis, "fetch", async (_: string, { headers }: any) =>
    Response.json(headers.has("mesh-from-handler")),
  );
  const { node } = await connect(
    t,
    workflow("x", (run) => run.step("a", () => new Client().call("y.Set", "k"))),
  );
  await ask(node, "Advance", first);
  assert.deepEqual(await ask(node, "Step", { op: "step:a:1" }), { value: false });
});

test("result asks again after timeouts, and once after a transient failure", async (t) => {
  const statuses = [504, 503, 504, 503, 200, 503, 503, 410];
  t.mock.method(globalThis, "fetch", async () => Response.json(7, { status: statuses.shift() }));
  const run = new Client({ retryFor: 0 }).workflow("x", "k");
  assert.equal(await run.result(), 7);
  await assert.rejects(run.result(), { status: 503 });
  await assert.rejects(run.result(), Canceled);
});

test("the harness skips time, and connects runs with handlers", async () => {
  const wait = workflow(
    "wait",
    async (run, days) => {
      const start = run.now();
      await run.sleep("s", `${days}d`);
      await run.call("ask", "desk.Approve", run.id);
      await run.call("self", "wait.Signal", run.id, { name: "b", value: null });
      return [
        await run.signal("a", { timeout: 1 }),
        await run.signal("b"),
        run.now() - start,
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
  const harness = new Harness(desk, { key: "k", entities: [wait] });
  await assert.rejects(harness.call("Open", "two"), /wait.Start: request/);
  await harness.call("Open");
  await harness.advance("47h");
  assert.equal((await harness.workflow(wait, "k").status()).detail, "sleep:s:1");
  assert.deepEqual(await harness.workflow(wait, "k").result(), [
    true,
    null,
    48 * 3_600_000,
    "undefined",
  ]);
});

test("the harness exposes a step that passes a value on through a variable", async () => {
  const leaky = async (run: WorkflowRun) => {
    let name = "old";
    await run.step("a", () => {
      name = "new";
    });
    await run.signal(name);
  };
  await assert.rejects(
    handleOf(leaky).start(),
    /not deterministic: it reached signal:new:1, but signal:old:1/,
  );
  const unchecked = handleOf(leaky, false);
  await unchecked.start();
  await assert.rejects(unchecked.result(), /is waiting: signal:new:1/);
});

test("the harness times out and cancels running steps", async () => {
  const handle = handleOf(async (run) => {
    const status = await run
      .step("hang", ({ signal }) => once(signal, "abort"), { timeout: 1, attempts: 1 })
      .catch((error) => error.status);
    await run.step(
      "stop",
      ({ signal, emit }): Promise<unknown> =>
        Promise.all([
          emit(status),
          handle.cancel(),
          once(signal, "abort").then(() => emit("late")),
        ]),
    );
  });
  await handle.start();
  await assert.rejects(handle.result(), Canceled);
  assert.deepEqual(handle.emitted, [504]);
});

test("a step's emit rejects an audience", async () => {
  const handle = handleOf((run) =>
    // @ts-expect-error: only JavaScript can pass one
    run.step("tell", ({ emit }) => emit("secret", { to: { user: "alice" } }), { attempts: 1 }),
  );
  await handle.start();
  await assert.rejects(handle.result(), /takes no audience/);
  assert.deepEqual(handle.emitted, []);
});

test("a mistake in an operation pauses the run", async () => {
  await assert.rejects(
    handleOf((run) => run.sleep("s", "soon")).start(),
    /paused: sleep:s:1: duration soon/,
  );
  await assert.rejects(
    handleOf((run) => run.step("s", () => 1, { retries: 1 } as object)).start(),
    /no option retries/,
  );
  await assert.rejects(
    handleOf((run) => run.call("c", "y.Set", "k", new Date())).start(),
    /call.request: JSON cannot hold/,
  );
  await assert.rejects(
    handleOf((run) => Promise.all([run.signal("a"), run.signal("a")])).start(),
    /already waits/,
  );
});

test("a client continues the trace of its step", async (t) => {
  const { node } = await connect(
    t,
    workflow("x", (run) => run.step("a", () => new Client().call("y.Get", "k"))),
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
