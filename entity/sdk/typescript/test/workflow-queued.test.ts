import assert from "node:assert/strict";
import { test } from "node:test";
import { type Client, EntityError, workflow } from "meshnode";
import { start } from "./mesh.js";

const job = workflow("job", (run) => run.signal("go"), { limit: { concurrency: 1, backlog: 1 } });

test("a deleted waiter leaves the backlog, and a canceled one can be retried", async (t) => {
  const mesh = await start(t, [job]);
  const call = async (method: string, id: string, request?: unknown) => {
    await (mesh as Client<any> as Client).call(`job.${method}`, id, request);
    await mesh.settle();
  };
  await call("Start", "holder");
  await call("Start", "deleted");
  await call("DeleteState", "deleted");
  await call("Start", "canceled");
  await call("Cancel", "canceled");
  await call("Retry", "canceled");
  assert.equal((await mesh.workflow(job, "canceled").status()).status, "queued");
  for (const id of ["holder", "canceled"]) await call("Signal", id, { name: "go" });
  assert.equal(await mesh.workflow(job, "canceled").result(), true);
});

test("retryAfter takes the seconds of a header", () => {
  assert.equal(new EntityError(429, "", undefined, { retryAfter: "30" }).retryAfter, 30_000);
});
