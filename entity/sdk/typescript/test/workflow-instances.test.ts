import assert from "node:assert/strict";
import { test } from "node:test";

test("an idle instance stays only while its step is queued", async (t) => {
  const timers = t.mock.method(globalThis, "setTimeout"); // the SDK takes it when it is loaded
  const { workflow } = await import("meshnode");
  const { call, connect } = await import("./node.js");
  const x = workflow("x", async (run, waitsFor: string) => {
    await (waitsFor === "step" ? run.step("s", () => 1) : run.signal("s"));
  });
  const { node } = await connect(t, x);
  let id = 0;
  const advance = async (instance: string, event: object, seed?: string) => {
    const request = { seed, events: [{ time: 1000, ...event }] };
    node.send(call(++id, "Advance", { call_id: instance, request }));
    return (await node.next()).done.reply;
  };
  for (const value of ["step", "signal"]) await advance(value, { value }, "s");
  for (const timer of timers.mock.calls) {
    const [fire, delay] = timer.arguments as unknown as [() => void, number];
    if (delay === 60_000) fire();
  }
  assert.ok((await advance("step", { op: "step:s:1", value: 1 })).reactions[0].end);
  assert.equal(await advance("signal", { op: "signal:s:1" }), undefined);
});
