import assert from "node:assert/strict";
import { test } from "node:test";
import { Canceled, entity, type WorkflowRun } from "meshnode";
import { begin, range } from "./runs.js";

const message = (run: WorkflowRun) => run.signal("m");
const idle = (run: WorkflowRun) => run.sleep("idle", "24h");

const source = entity("source", {
  state: 0,
  methods: {
    Flood(ctx) {
      for (const value of range(100)) ctx.send("x.Signal", "k", { name: "m", value });
    },
    Count: (ctx) => ++ctx.state,
    Stop: (ctx) => ctx.send("x.Cancel", "k"),
  },
});

test("1,100 signals block no reply, and their races leave no sleeps behind", async (t) => {
  const consume = async (run: WorkflowRun) => {
    for (const key of range(11)) await run.call("flood", "source.Flood", "k", null, { key });
    for (const i of range(1100)) {
      assert.equal((await run.race({ message, idle })).value, i % 100);
      if (i % 100 === 0) await run.call("count", "source.Count", "k");
    }
  };
  const { mesh, handle } = await begin(t, consume, { kinds: [source] });
  await handle.result();
  assert.equal(await mesh.entity(source, "k").state(), 11);
});

test("1,100 signals block no cancellation, and are shown as unread", async (t) => {
  const { mesh, handle } = await begin(t, idle, { kinds: [source] });
  for (const _ of range(11)) await mesh.call("source.Flood", "k");
  await mesh.settle();
  await mesh.call("source.Stop", "k");
  await assert.rejects(handle.result(), Canceled);
  assert.equal((await handle.status()).unread, 1100);
});
