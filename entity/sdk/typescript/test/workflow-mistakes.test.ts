import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "meshnode";
import { aborted, assertPauses, begin, decline, note, until } from "./runs.js";

const pay = (run: WorkflowRun) => run.step("pay", () => 1);

const mistakes: Record<string, [(run: WorkflowRun) => unknown, RegExp]> = {
  "a helper without await": [(run) => void (async () => await pay(run))(), /awaited step:pay:1/],
  "run.all without await": [(run) => void run.all([pay]), /awaited run.all/],
  "a sleep without await": [(run) => void run.sleep("nap", "1h"), /awaited sleep:nap:1/],
  "a failed step without await": [
    async (run) => {
      void run.step("charge", decline);
      await run.branch((r) => r.sleep("later", "1h")).result();
    },
    /awaited step:charge:1/,
  ],
  "a racing signal without return": [
    (run) => run.race({ ok: (r) => void r.signal("ok"), late: (r) => r.sleep("late", "1d") }),
    /awaited signal:ok:1/,
  ],
  "continueAsNew without return": [(run) => void run.continueAsNew(), /returns its result/],
  "a step without attempts": [(run) => run.step("pay", () => 1, { attempts: 0 }), /from 1/],
  "a step without time": [(run) => run.step("pay", () => 1, { timeout: 0 }), /more than 0/],
};

for (const [name, [fn, detail]] of Object.entries(mistakes)) {
  test(`${name} pauses the run`, async (t) => assertPauses((await begin(t, fn)).handle, detail));
}

test("a run can return the result of a race", async (t) => {
  const { handle } = await begin(t, (run) => run.race({ pay, stop: (r) => r.signal("stop") }));
  const losers = { stop: { status: "canceled", signals: [] } };
  assert.deepEqual(await handle.result(), { name: "pay", value: 1, losers });
});

test("a step that a cancellation has aborted has an unknown outcome", async (t) => {
  let sent = false;
  const charge = async ({ signal }: { signal: AbortSignal }) => {
    sent = true;
    await aborted(signal);
    signal.throwIfAborted();
  };
  const { handle, notes } = await begin(t, (run) =>
    run.step("charge", charge).catch((error) => note(run, `${error.outcome}`, { shield: true })),
  );
  await until(() => sent);
  await handle.cancel();
  await assert.rejects(handle.result(), { name: "Canceled" });
  assert.deepEqual(await notes(), ["unknown"]);
});

test("faults repeat an effect after the last operation", async (t) => {
  let effects = 0;
  const { handle } = await begin(t, (run) => pay(run).then(() => ++effects), { faults: true });
  assert.equal(await handle.result(), 2);
});
