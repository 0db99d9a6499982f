// Programs that would give a wrong result without an error.
import assert from "node:assert/strict";
import { test } from "node:test";
import { entity } from "meshnode";
import { captureErrors, start } from "./mesh.js";

test("a state keeps the members of the initial one", async (t) => {
  captureErrors(t);
  const card = entity("card", {
    state: { spent: 0, limit: 100 } as { spent: number; limit?: number },
    methods: { Drop: (ctx) => delete ctx.state.limit },
    queries: { Limit: (ctx) => ctx.state.limit },
  });
  const mesh = await start(t, [card]);
  await assert.rejects(mesh.call("card.Drop", "new"), /state.limit: the initial state has/);
  await mesh.entity(card, "old").setState({ spent: 5 });
  await assert.rejects(mesh.entity(card, "old").state(), /lacks state.limit.*raise the schema/);
});

test("a changed row must be stored", async (t) => {
  captureErrors(t);
  const shop = entity("shop", {
    state: 0,
    methods: {
      Fill: (ctx) => ctx.map("items").set("tea", { left: 1 }),
      async Sell(ctx, then: string) {
        const items = ctx.map<{ left: number }>("items");
        const item = (await items.get("tea"))!;
        item.left--;
        if (then === "set") await items.set("tea", { ...item });
        if (then === "late") await items.set("tea", item).then(() => item.left--);
        if (then === "move") await ctx.list("sold").push(item);
        return item.left;
      },
    },
  });
  const mesh = await start(t, [shop]);
  await mesh.call("shop.Fill", "k");
  await assert.rejects(mesh.call("shop.Sell", "k", "forget"), /"tea" was changed, but not stored/);
  await assert.rejects(mesh.call("shop.Sell", "k", "late"), /"tea" was changed, but not stored/);
  assert.equal(await mesh.call("shop.Sell", "k", "move"), 0);
  assert.equal(await mesh.call("shop.Sell", "k", "set"), 0);
});
