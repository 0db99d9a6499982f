import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "meshnode";
import { begin, range, testWithReplay } from "./runs.js";

const message = (run: WorkflowRun) => run.signal("m");
const idle = (run: WorkflowRun) => run.sleep("idle", "24h");

for (const [name, wait] of Object.entries({
  "a race": (run: WorkflowRun) => run.race({ message, idle }),
  "a race with a kept branch": (run: WorkflowRun) => {
    const kept = run.branch(message);
    return run.race({ message: () => kept.result(), idle });
  },
  "a branch that is never read": (run: WorkflowRun) => run.branch(message),
})) {
  testWithReplay(`signals survive a flush after ${name}`, async (t, faults) => {
    const batch = async (run: WorkflowRun, flushed = false) => {
      if (flushed) return [await message(run), await run.signal("m", { timeout: "1h" })].join();
      await wait(run);
      await run.signal("flushed");
      return run.continueAsNew(true);
    };
    const { mesh, handle } = await begin(t, batch, { faults });
    await mesh.advance("25h");
    await handle.signal("m", "a");
    await handle.signal("m", "b");
    await handle.signal("flushed");
    assert.equal(await handle.result(), "a,b");
  });
}

test("a signal that a branch has used does not return to the inbox", async (t) => {
  const { handle } = await begin(t, async (run) => {
    let got: unknown;
    run.branch(async (r) => {
      got = await message(r);
    });
    await idle(run);
    return got;
  });
  await handle.signal("m", "a");
  assert.equal(await handle.result(), "a");
  assert.equal((await handle.status()).unread, undefined);
});

testWithReplay("a loser's signal is reported, and is not unread too", async (t, faults) => {
  const keeper = async (run: WorkflowRun) => {
    const kept = run.branch(message);
    await run.race({ message: () => kept.result(), idle });
    await run.signal("never");
  };
  const outer = async (run: WorkflowRun) => {
    const first = await run.race({ keeper, timeout: (r) => r.sleep("timeout", "2d") });
    return first.name === "timeout" && first.losers.keeper.signals;
  };
  const { mesh, handle } = await begin(t, outer, { faults });
  await mesh.advance("25h");
  await handle.signal("m", "a");
  assert.deepEqual(await handle.result(), [{ name: "m", value: "a" }]);
  assert.equal((await handle.status()).unread, undefined);
});

testWithReplay("a closed inbox yields every acknowledged signal", async (t, faults) => {
  const drain = async (run: WorkflowRun) => {
    const values = [await message(run)];
    await run.closeInbox();
    for (let value = await message(run); value !== undefined; value = await message(run)) {
      values.push(value);
    }
    await idle(run); // so that the inbox refuses the sender, and not the run's end
    return values;
  };
  const { handle } = await begin(t, drain, { faults });
  let acknowledged = 0;
  const send = async () => {
    for (; ; acknowledged++) await handle.signal("m", acknowledged);
  };
  await assert.rejects(send, { status: 412 });
  assert.deepEqual(await handle.result(), range(acknowledged));
});

testWithReplay("a signal starts its run once, and waits are served in order", async (t, faults) => {
  const collect = async (run: WorkflowRun, input: string) => [
    input,
    await run.all([message, message, message]),
  ];
  const { mesh } = await begin(t, collect, { faults });
  const handle = mesh.workflow("x", "new");
  await assert.rejects(handle.signal("m"), { status: 404 });
  for (const value of "abc") await handle.signal("m", value, { start: { input: value } });
  assert.deepEqual(await handle.result(), ["a", ["a", "b", "c"]]);
});
