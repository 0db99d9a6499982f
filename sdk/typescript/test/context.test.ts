import assert from "node:assert/strict";
import { test } from "node:test";
import { type Context, EntityError, entity } from "meshnode";
import { Harness, type HarnessOptions } from "meshnode/testing";
import * as v from "valibot";
import { z } from "zod";

type Ctx = Context<{ items: unknown[] }>;

/** Returns an entity that has the handler as both its Method and its Query. */
function harness(handler: (ctx: Ctx, request: any) => unknown, options?: HarnessOptions) {
  const methods = { Method: handler, Typed() {} };
  const queries = { Query: handler as () => unknown };
  return new Harness(
    entity("x", {
      state: { items: [] as unknown[] },
      requests: { Typed: z.number() },
      methods,
      queries,
    }),
    options,
  );
}

const stored: ((ctx: Ctx) => unknown)[] = [
  (ctx) => ctx.state.items.push(1),
  (ctx) => (ctx.state = { items: [1] }),
  (ctx) => ctx.setTimer("t", "Method", { after: 1 }),
  (ctx) => ctx.map("m").set("k", 1),
  (ctx) => ctx.list("l").push(1),
];
const effects = stored.concat(
  (ctx) => ctx.cancelTimer("t"),
  (ctx) => ctx.send("y.Set", "k"),
  (ctx) => ctx.publish(1),
  (ctx) => ctx.emit(1),
  (ctx) => ctx.chunk(1),
  (ctx) => ctx.delete(),
  (ctx) => (ctx.cache = 1),
);

test("an effect throws after the return, in a query, and if a deletion discards it", async () => {
  let late!: Ctx;
  await harness((ctx) => {
    late = ctx;
  }).call("Method");
  for (const effect of effects) {
    await harness(effect).call("Method");
    assert.throws(() => effect(late), /EffectError: .* has returned/);
    await assert.rejects(
      harness(effect, { state: { items: [] } }).call("Query"),
      /EffectError: .* is a query/,
    );
  }
  assert.equal(JSON.stringify(late.state), '{"items":[]}');
  for (const effect of stored) {
    await assert.rejects(
      harness((ctx) => {
        ctx.delete();
        return effect(ctx);
      }).call("Method"),
      /EffectError: .* ctx.delete/,
    );
    await harness((ctx) => {
      effect(ctx);
      ctx.delete();
    }).call("Method");
  }
});

test("the decoded state is frozen after the return, but not the app's own objects", async () => {
  const own = {};
  let items!: unknown[];
  await harness((ctx) => {
    items = ctx.state.items;
    return items.push(own);
  }).call("Method");
  const migrating = entity("x", {
    state: {},
    schema: 2,
    migrate: () => own,
    methods: { Get() {} },
  });
  await new Harness(migrating, { state: 0, schema: 1 }).call("Get");
  assert.deepEqual([Object.isFrozen(items), Object.isFrozen(own)], [true, false]);
});

test("undefined is an absent request or reply, and is refused elsewhere", async () => {
  const echo = harness((_, request) => request);
  assert.deepEqual([await echo.call("Method"), await echo.call("Method", null)], [undefined, null]);
  for (const name of ["publish", "emit", "chunk"] as const) {
    await assert.rejects(harness((ctx) => ctx[name](undefined)).call("Method"), /JsonError/);
  }
  await assert.rejects(
    harness((ctx) => (ctx.state = undefined!)).call("Method"),
    /JsonError: state/,
  );
});

test("zod and valibot validate and convert requests, asynchronously too", async () => {
  const zod = z.object({ items: z.array(z.object({ qty: z.number("no number").default(1) })) });
  const valibot = v.object({
    items: v.array(v.object({ qty: v.optional(v.number("no number"), 1) })),
  });
  for (const Add of [
    zod,
    valibot,
    zod.refine(async () => true),
    v.pipeAsync(
      valibot,
      v.checkAsync(async () => true),
    ),
  ]) {
    let runs = 0;
    const h = new Harness(
      entity("x", {
        state: 0,
        requests: { Add },
        methods: {
          Add: (_, { items }) => {
            runs++;
            return items;
          },
        },
      }),
    );
    assert.deepEqual(await h.call("Add", { items: [{}] }), [{ qty: 1 }]);
    const data = { issues: [{ path: ["items", 1, "qty"], message: "no number" }] };
    // @ts-expect-error: qty is a number
    await assert.rejects(h.call("Add", { items: [{}, { qty: "2" }] }), {
      status: 400,
      message: "request.items[1].qty: no number",
      data,
    });
    await assert.rejects(
      h.call("Add", { items: Array(500).fill(0) }),
      (error: any) => error.data.issues.length === 20,
    );
    assert.equal(runs, 1);
  }
});

test("a message or timer that this app would reject fails its sender", async () => {
  const run = (handler: (ctx: Ctx) => void) => harness(handler).call("Method");
  await run((ctx) => ctx.send("x.Typed", "k", 1));
  await assert.rejects(
    run((ctx) => ctx.send("x.Nope", "k")),
    /send\[0\]: there is no method x.Nope/,
  );
  await assert.rejects(
    run((ctx) => ctx.send("x.Query", "k")),
    /x.Query is a query/,
  );
  await assert.rejects(
    run((ctx) => ctx.send("x.Typed", "k", "1")),
    /EffectError: send\[0\]: x.Typed: request: /,
  );
  await assert.rejects(
    run((ctx) => ctx.setTimer("t", "Typed", { after: 1 })),
    /EffectError: timer t: x.Typed: request: /,
  );
  await assert.rejects(
    // @ts-expect-error: the option is called after
    run((ctx) => ctx.send("y.Set", "k", 1, { delay: 1 })),
    /use after/,
  );
});

test("the cache survives a successful run that used it or left the state unchanged", async () => {
  const after = async (handler: (ctx: Ctx) => unknown) => {
    const h = Object.assign(harness(handler), { cache: 1 });
    await h.call("Method").catch(() => {});
    return h.cache;
  };
  assert.equal(await after(() => {}), 1);
  assert.equal(await after((ctx) => ctx.state.items.push(ctx.cache)), 1);
  assert.equal(await after((ctx) => ctx.state.items.push(1)), undefined);
  assert.equal(await after((ctx) => ctx.list("l").length()), 1);
  assert.equal(await after((ctx) => ctx.list("l").push(ctx.cache)), 1);
  assert.equal(await after((ctx) => ctx.list("l").push(1)), undefined);
  assert.equal(await after((ctx) => ctx.delete()), undefined);
  assert.equal(await after(() => Promise.reject()), undefined);
});

test("the harness supplies the caller, the version and other entities", async () => {
  const caller = { name: "web", role: "call", verified: true, claims: {} };
  const queries = {
    "y.Get": (key: string) =>
      key === "tea" ? key : Promise.reject(new EntityError(404, "no key")),
  };
  const handler = async (ctx: Ctx, key: string) =>
    ctx.emit([ctx.caller, ctx.metadata, await ctx.committed(), await ctx.query("y.Get", key)]);
  const h = harness(handler, { state: { items: [] }, caller, metadata: { a: "b" }, queries });
  await h.call("Method", "tea");
  assert.deepEqual(h.emitted, [[caller, { a: "b" }, 1, "tea"]]);
  await assert.rejects(h.call("Method", "milk"), { name: "CallError", status: 404 });
});
