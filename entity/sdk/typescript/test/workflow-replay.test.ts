import assert from "node:assert/strict";
import { test } from "node:test";
import { type Attempt, EntityError, entity, type WorkflowRun, workflow } from "meshnode";
import { z } from "zod";
import { start } from "./mesh.js";
import { assertPauses, begin, decline, note, range, testWithReplay } from "./runs.js";

test("a deploy cannot replace a step that has begun", async (t) => {
  const ids = new Set<string>();
  const charge = ({ id, attempt }: Attempt) => {
    ids.add(id);
    if (attempt === 1) throw new EntityError(503, "busy");
  };
  let name = (_: WorkflowRun): string => "charge";
  const checkout = (run: WorkflowRun) =>
    run.step(name(run), charge, { backoff: "1h" }).then(() => name(run));
  const { mesh, handle } = await begin(t, checkout, { faults: true });
  await mesh.settle();
  name = () => "charge-v2";
  await assertPauses(handle, /step:charge:1/);
  name = (run) => (run.patched("v2") ? "charge-v2" : "charge");
  await mesh.advance("1h");
  assert.equal(await handle.result(), "charge");
  assert.equal(ids.size, 1);

  const later = mesh.workflow("x", "later");
  await later.start();
  assert.equal(await later.result(), "charge-v2");
});

for (const change of ["currency", "draws"]) {
  test(`a deploy that changes the ${change} of a run pauses it`, async (t) => {
    let changed = "";
    const currency = z.string().transform((given) => (changed === "currency" ? "USD" : given));
    const quote = (run: WorkflowRun) => {
      run.uuid();
      if (changed === "draws") run.uuid();
      return run.sleep("later", "1d");
    };
    const x = workflow("x", quote, { input: z.object({ currency }) });
    const mesh = await start(t, [x], { faults: true });
    const handle = mesh.workflow(x, "k");
    await handle.start({ currency: "EUR" });
    await mesh.settle();
    changed = change;
    await assertPauses(handle, new RegExp(change));
  });
}

test("a run wakes up after 18 MB of requests and slow computing", async (t) => {
  const sink = entity("sink", { state: null, methods: { Take() {} } });
  let executions = 0;
  const upload = async (run: WorkflowRun) => {
    executions++;
    for (const key of range(20)) {
      await run.call("send", "sink.Take", "k", "x".repeat(900_000), { key });
      if (key < 10) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 25);
    }
    await run.sleep("later", "1d");
  };
  const { handle } = await begin(t, upload, { kinds: [sink] });
  await handle.result();
  assert.ok(executions > 1);
});

testWithReplay("a retry from a step uses the ids of its preview", async (t, faults) => {
  const ids: Record<string, string> = {};
  let fixed = false;
  const step = (run: WorkflowRun, name: string) =>
    run.step(name, ({ id }) => {
      ids[name] = id;
      if (name === "ship" && !fixed) decline();
    });
  const order = async (run: WorkflowRun) => {
    try {
      await step(run, "charge");
      await step(run, "ship");
    } catch (error) {
      await run.step("alert", () => {});
      throw error;
    }
  };
  const { mesh, handle } = await begin(t, order, { faults });
  await assert.rejects(handle.result(), { status: 402 });
  fixed = true;
  await assert.rejects(mesh.call("x.Retry", "k"), { status: 412 });

  const preview = await mesh.call("x.Retry", "k", { from: "charge", dry_run: true });
  const [charge, ship] = preview.repeats;
  assert.equal(preview.status, "failed");
  assert.notEqual(charge.id, charge.previous_id);
  assert.deepEqual(ids, { charge: charge.previous_id, ship: ship.id });
  await mesh.call("x.Retry", "k", { from: "charge" });
  await handle.result();
  assert.deepEqual(ids, { charge: charge.id, ship: ship.id });
});

testWithReplay("a plain retry undoes cancellations, and keeps the ids", async (t, faults) => {
  const ids = new Set<string>();
  let fixed = false;
  const pay = ({ id }: Attempt) => {
    ids.add(id);
    return fixed || decline();
  };
  const trip = (run: WorkflowRun) =>
    run.all([
      (r) => r.step("pay", pay),
      (r) => r.sleep("search", "1h").then(() => note(r, "book")),
    ]);
  const { mesh, handle, notes } = await begin(t, trip, { faults });
  await assert.rejects(handle.result(), { status: 402 });
  assert.deepEqual(await notes(), []);
  fixed = true;
  await mesh.call("x.Retry", "k");
  await handle.result();
  assert.deepEqual(await notes(), ["book"]);
  assert.equal(ids.size, 1);
});

for (const [concurrency, outcome] of [
  [3, "match a concurrent loop"],
  [1, "pause a sequential loop"],
] as const) {
  test(`keys ${outcome} in another order`, async (t) => {
    const users = ["a", "b:1", "c"];
    const chargeAll = async (run: WorkflowRun) => {
      const charged = await run.all(
        users.map((key) => (r) => r.step("charge", () => key, { key })),
        { concurrency },
      );
      await run.sleep("later", "1d");
      return charged;
    };
    const { mesh, handle } = await begin(t, chargeAll, { faults: true });
    await mesh.settle();
    users.reverse();
    if (concurrency === 1) await assertPauses(handle, /sort/);
    else assert.deepEqual(await handle.result(), users);
  });
}
