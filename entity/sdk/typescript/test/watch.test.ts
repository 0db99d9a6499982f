import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, EntityError, entity } from "meshnode";
import { start } from "./mesh.js";

let runs = 0;
const list = entity("list", {
  state: { owner: "" },
  indexes: { owner: (state) => state.owner },
  methods: {
    Add: async (ctx, item: string) => void (await ctx.map("items").set(item, true)),
    Assign(ctx, owner: string) {
      ctx.state.owner = owner;
    },
  },
  queries: {
    Authorize: (ctx) => ctx.caller.name !== "eve",
    Count(ctx) {
      runs++;
      if (ctx.state.owner === "nobody") throw new EntityError(404, "abandoned");
      return ctx
        .map("items")
        .range()
        .then((rows) => rows.length);
    },
    Mine: (ctx) => ctx.state.owner !== "" && ctx.caller.name === ctx.state.owner,
    CountOf: (ctx, key: string): Promise<number> => ctx.query("list.Count", key),
    Present: async (ctx) => (await ctx.presence()).length,
  },
});
const options = { policy: "test/project/watch.yaml" };

function pull<T>(results: AsyncIterable<T>): () => Promise<T> {
  const iterator = results[Symbol.asyncIterator]();
  return async () => (await iterator.next()).value;
}

for (const socket of [undefined, false]) {
  test(`a watch has its client's writes, over ${socket === false ? "HTTP" : "a socket"}`, async (t) => {
    const { addresses } = await start(t, [list], options);
    const client = new Client<typeof list>({ addresses, socket });
    t.after(() => client.close());
    const count = pull(client.watch("list.Count", "k"));
    const nested = pull(client.watch("list.CountOf", "other", "k").updates());
    const page = pull(client.watchFind("list", "owner", { equals: "ann", query: "Count" }));
    assert.deepEqual(
      [await count(), (await nested()).type, (await page()).entities],
      [0, "result", []],
    );
    for (const item of "abc") await client.call("list.Add", "k", item);
    assert.equal(await count(), 3);

    await client.call("list.Assign", "k", "nobody");
    await assert.rejects(count(), { status: 404 });
    assert.equal((await nested()).type, "error");
    await client.call("list.Assign", "k", "ann");
    assert.deepEqual(await nested(), { type: "result", result: 3, reset: false });
    assert.deepEqual((await page()).entities, [{ key: "k", value: "ann", result: 3 }]);
  });
}

test("users share a run, unless it reads its caller", async (t) => {
  const mesh = await start(t, [list], options);
  const users = ["ann", "bob", "cat"].map((name) => mesh.asUser(name));
  const counts = users.map((user) => pull(user.watch("list.Count", "k")));
  for (const next of counts) assert.equal(await next(), 0);
  await assert.rejects(pull(mesh.asUser("eve").watch("list.Count", "k"))(), { status: 403 });
  await mesh.advance("1s");
  runs = 0;
  await mesh.call("list.Add", "k", "a");
  for (const next of counts) assert.equal(await next(), 1);
  assert.equal(runs, 1);

  const mine = users.map((user) => pull(user.watch("list.Mine", "k")));
  for (const next of mine) assert.equal(await next(), false);
  await mesh.call("list.Assign", "k", "ann");
  assert.equal(await mine[0]!(), true);
  await mesh.call("list.Assign", "k", "bob");
  assert.deepEqual([await mine[0]!(), await mine[1]!()], [false, true]);
});

test("a query that reads the presence set follows it", async (t) => {
  const mesh = await start(t, [list], options);
  const present = pull(mesh.watch("list.Present", "k"));
  assert.equal(await present(), 0);
  await mesh.subscribe("list", "k", { presence: 1 }).next();
  await mesh.advance("1s");
  assert.equal(await present(), 1);
});
