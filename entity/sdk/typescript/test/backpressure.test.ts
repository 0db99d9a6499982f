import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { entity, workflow } from "meshnode";
import { start } from "./mesh.js";

const times = <T>(length: number, make: (i: number) => T) =>
  Array.from({ length }, (_, i) => make(i));

/**
 * Returns a function whose promise resolves once it has been called with that many names. On a
 * stalled machine a call is retried, so a name may come twice, even after that.
 */
function barrier(parties: number) {
  const arrived = new Set<string>();
  let release = () => {};
  const complete = new Promise<void>((resolve) => {
    release = resolve;
  });
  return (name: string) => {
    if (arrived.add(name).size === parties) release();
    return complete;
  };
}

test("handlers that become slow, or are slow at times, hold up no call", async (t) => {
  const meet = barrier(50 + 72); // all slow calls
  const wait = (ctx: { key: string }, isSlow: boolean) => (isSlow ? meet(ctx.key) : sleep(5));
  const model = entity("model", {
    state: {},
    timeouts: { Slower: "2m", Mixed: "2m" },
    methods: { Slower: wait, Mixed: wait },
  });
  const mesh = await start(t, [model], { faults: false });
  await Promise.all([
    ...times(80, (i) => sleep(100 * i).then(() => mesh.call("model.Slower", `s${i}`, i >= 30))),
    ...times(240, (i) => sleep(33 * i).then(() => mesh.call("model.Mixed", `m${i}`, i % 10 >= 7))),
  ]);
});

test("100 slow steps run at once", async (t) => {
  const meet = barrier(100);
  const job = workflow("job", (run) => run.step("meet", () => meet(run.id)));
  const mesh = await start(t, [job], { faults: false });
  const runs = times(100, (i) => mesh.workflow(job, `r${i}`));
  await Promise.all(runs.map((run) => run.start()));
  for (const run of runs) await run.result();
});

test("a batch of 5,000 calls completes", async (t) => {
  const counter = entity("counter", {
    state: { n: 0 },
    timeouts: { Add: "2m" }, // A busy machine can stall the app for longer than the default.
    methods: { Add: (ctx) => ++ctx.state.n },
  });
  const mesh = await start(t, [counter], { faults: false });
  // In this process, the batch would block the event loop of the app that it calls.
  const script = `
    import { Client } from "meshnode";
    const client = new Client({ addresses: ${JSON.stringify(mesh.addresses)} });
    await Promise.all(Array.from({ length: 5000 }, (_, i) => client.call("counter.Add", "k" + i)));
    process.exit(0);`;
  await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", script]);
  assert.equal(await mesh.call("counter.Add", "k4999"), 2);
});

test("a method's concurrency caps its handlers, also after their timeouts", async (t) => {
  let running = 0;
  let peak = 0;
  async function Send(_: unknown, ms: number) {
    peak = Math.max(peak, ++running);
    await sleep(ms);
    running--;
  }
  const mail = entity("mail", { state: {}, concurrency: { Send: 3 }, methods: { Send } });
  const mesh = await start(t, [mail], { faults: false });
  await assert.rejects(mesh.call("mail.Send", "late", 1000, { timeout: 300 }));
  await Promise.all(times(30, (i) => mesh.call("mail.Send", `k${i}`, 50)));
  assert.equal(peak, 3);
});
