import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { EntityError, entity, workflow } from "meshnode";
import { captureErrors, start } from "./mesh.js";

const day = 86_400_000;

test("result skips a sleep of 30 days", async (t) => {
  const x = workflow("x", async (run) => {
    const began = run.now();
    await run.sleep("wait", "30d");
    return Math.floor((run.now() - began) / day);
  });
  const run = (await start(t, [x])).workflow(x, "k");
  await run.start();
  assert.equal(await run.result(), 30);
});

for (const storage of ["durable", "memory"] as const) {
  test(`advance runs each tick of a cron, with storage ${storage}`, async (t) => {
    const x = entity("x", { state: 0, storage, methods: { Tick: (ctx) => ++ctx.state } });
    const mesh = await start(t, [x], { now: "2030-01-01T10:00Z" });
    const ticks = mesh.entity(x, "k");
    await ticks.run((ctx) => ctx.setTimer("daily", "Tick", { cron: "0 9 * * *" }));
    await mesh.advance("7d");
    assert.equal(await ticks.state(), 7);
    assert.deepEqual((await ticks.timers())[0]?.due, new Date("2030-01-09T09:00Z"));
  });

  test(`an entity expires after its last change, with storage ${storage}`, async (t) => {
    const x = entity("x", {
      state: 0,
      storage,
      expire: "30d",
      methods: { Add: (ctx) => ++ctx.state },
    });
    const mesh = await start(t, [x]);
    for (const count of [1, 2]) {
      assert.equal(await mesh.call("x.Add", "k"), count);
      await mesh.advance("29d");
    }
    assert.equal(await mesh.entity(x, "k").exists(), true);
    await mesh.advance("1d");
    assert.equal(await mesh.entity(x, "k").exists(), false);
  });
}

test("a message is retried, and then is a dead letter", async (t) => {
  captureErrors(t);
  const fail = t.mock.fn(() => Promise.reject(new EntityError(500, "down")));
  const x = entity("x", {
    state: 0,
    retries: { Fail: { attempts: 3, backoff: "10m" } },
    methods: { Fail: () => fail() },
  });
  const mesh = await start(t, [x]);
  await mesh.send("x.Fail", "k");
  await mesh.settle();
  assert.deepEqual([(await mesh.messages())[0]?.state, fail.mock.callCount()], ["pending", 1]);
  await mesh.advance("1d");
  const [message] = await mesh.messages();
  assert.deepEqual([message?.state, fail.mock.callCount()], ["dead", 3]);
  assert.match(message!.error!, /down/);
});

test("nothing is skipped while a handler runs", async (t) => {
  const order: string[] = [];
  const x = entity("x", {
    state: 0,
    timeouts: { Work: "10m" },
    methods: {
      async Work(ctx) {
        order.push(`begin ${ctx.key}`);
        await sleep(300);
        order.push(`end ${ctx.key}`);
      },
    },
  });
  const mesh = await start(t, [x]);
  await mesh.send("x.Work", "a", undefined, { after: "1h" });
  await mesh.send("x.Work", "b", undefined, { after: "2h" });
  await mesh.advance("1d");
  assert.deepEqual(order, ["begin a", "end a", "begin b", "end b"]);
});

for (const [duration, winner] of [
  ["100ms", "sleep"],
  ["1h", "step"],
] as const) {
  test(`the ${winner} wins when a step of 1.5 s races a sleep of ${duration}`, async (t) => {
    const x = workflow("x", (run) =>
      run
        .race({
          step: (r) => r.step("slow", () => sleep(1500)),
          sleep: (r) => r.sleep("limit", duration),
        })
        .then((first) => first.name),
    );
    const run = (await start(t, [x])).workflow(x, "k");
    await run.start();
    assert.equal(await run.result(), winner);
  });
}
