import assert from "node:assert/strict";
import { test } from "node:test";
import { entity, workflow } from "meshnode";
import { captureErrors, start } from "./mesh.js";

for (const faults of [false, true]) {
  for (const method of ["card.Charge", "order.Pay", "checkout.Start"] as const) {
    test(`${method} charges ${faults ? "twice with" : "once without"} faults`, async (t) => {
      const charges: string[] = []; // their idempotency keys
      const card = entity("card", {
        state: 0,
        methods: { Charge: (ctx) => (ctx.state = charges.push(ctx.callId)) },
      });
      const order = entity("order", {
        state: 0,
        participants: { Pay: { from: card } },
        methods: { Pay: (_, __, { from }) => from.Charge() },
      });
      const checkout = workflow("checkout", (run) =>
        run.step("charge", ({ id }) => charges.push(id)),
      );
      const mesh = await start(t, [card, order, checkout], { faults });
      await mesh.call(method as "order.Pay", "k", { from: "visa" });
      await mesh.advance("1m");
      assert.equal(charges.length, faults ? 2 : 1);
      assert.equal(new Set(charges).size, 1);
    });
  }

  test(`the cache is ${faults ? "dropped with" : "kept without"} faults`, async (t) => {
    const x = entity("x", {
      state: 0,
      methods: {
        Get: (ctx) => {
          ctx.state++;
          ctx.cache ??= ctx.state;
          return ctx.cache;
        },
      },
    });
    const mesh = await start(t, [x], { faults });
    await mesh.call("x.Get", "k");
    assert.equal(await mesh.call("x.Get", "k"), faults ? 2 : 1);
  });
}

test("only faults pause a function that is not deterministic, and result says why", async (t) => {
  captureErrors(t);
  let executions = 0;
  const x = workflow("x", async (run) => {
    await run.step(`step-${++executions}`, () => {});
    return run.step("last", () => "done");
  });
  const result = async (faults: boolean) => {
    const run = (await start(t, [x], { faults })).workflow(x, "k");
    await run.start();
    return run.result();
  };
  assert.equal(await result(false), "done");
  await assert.rejects(result(true), /is paused: .*step-\d/);
});

test("faults lose a variable that a step has changed", async (t) => {
  const x = workflow("x", async (run) => {
    let name = "old";
    await run.step("change", () => {
      name = "new";
    });
    return run.step("read", () => name);
  });
  for (const faults of [false, true]) {
    const run = (await start(t, [x], { faults })).workflow(x, "k");
    await run.start();
    assert.equal(await run.result(), faults ? "old" : "new");
  }
});
