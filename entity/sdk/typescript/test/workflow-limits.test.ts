import assert from "node:assert/strict";
import { test } from "node:test";
import { CallError, EntityError, workflow } from "meshnode";
import { start } from "./mesh.js";

test("a limit queues the runs of each key", async (t) => {
  const job = workflow("job", (run, _: { tenant: string }) => run.signal("go"), {
    limit: { key: (input) => input.tenant, concurrency: 1, rate: "10/s" },
  });
  const mesh = await start(t, [job]);
  const run = (id: string) => mesh.workflow(job, id);
  for (const id of ["a1", "a2", "b1"]) await run(id).start({ tenant: id[0]! });
  await run("a2").signal("go", 2);
  await run("b1").signal("go");
  await run("b1").result();
  assert.equal((await run("a2").status()).status, "queued");
  await run("a1").signal("go");
  assert.equal(await run("a2").result(), 2);
  await assert.rejects(run("bad").start({} as never), /limit.key has returned undefined/);
});

test("an error with retryAfter uses no attempt, unless its call may have run", async (t) => {
  const errors = [
    new EntityError(429, "slow down", undefined, { retryAfter: "30s" }),
    new CallError("paused", "not-executed", { status: 503, retryAfter: 1000 }),
    new CallError("perhaps", "unknown", { status: 503, retryAfter: 1000 }),
  ];
  const job = workflow("job", (run) =>
    run.step("ask", () => Promise.reject(errors.shift()), { attempts: 1 }),
  );
  t.mock.method(console, "error", () => {});
  const handle = (await start(t, [job])).workflow("job", "x");
  await handle.start();
  await assert.rejects(handle.result(), /perhaps/);
});
