import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { type Context, EntityError, entity } from "meshnode";
import * as v from "valibot";
import { z } from "zod";
import { captureErrors, start } from "./mesh.js";

type Ctx = Context<{ items: unknown[] }>;

type Handler = (ctx: Ctx, request: any) => unknown;

/** Returns a function that runs any handler as the Method or the Query of an entity. */
async function runner(t: TestContext) {
  let current: Handler;
  const dispatch: Handler = (ctx, request) => current(ctx, request);
  const x = entity("x", {
    state: { items: [] as unknown[] },
    requests: { Typed: z.number() },
    methods: { Method: dispatch, Typed() {}, Tick() {} },
    queries: { Query: dispatch as () => unknown },
  });
  const y = entity("y", {
    state: 0,
    methods: { Set() {} },
    queries: {
      Get: ({ key }) => (key === "tea" ? key : Promise.reject(new EntityError(404, "no key"))),
    },
  });
  const mesh = await start(t, [x, y]);
  return (handler: Handler, method = "Method", request?: unknown) => {
    current = handler;
    return mesh.call(`x.${method}` as "x.Method", "k", request);
  };
}

const stored: ((ctx: Ctx) => unknown)[] = [
  (ctx) => ctx.state.items.push(1),
  (ctx) => (ctx.state = { items: [1] }),
  (ctx) => ctx.setTimer("t", "Tick", { after: 1 }),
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

test("an effect throws after the return, in a query, and if a deletion discards it", async (t) => {
  captureErrors(t);
  const run = await runner(t);
  let late!: Ctx;
  await run((ctx) => {
    late = ctx;
  });
  for (const effect of effects) {
    await run(effect);
    await run((ctx) => (ctx.state = { items: [] }));
    assert.throws(() => effect(late), /EffectError: .* has returned/);
    await assert.rejects(run(effect, "Query"), /would be discarded: .* is a query/);
  }
  assert.equal(JSON.stringify(late.state), '{"items":[]}');
  for (const effect of stored) {
    await assert.rejects(
      run((ctx) => {
        ctx.delete();
        return effect(ctx);
      }),
      /would be discarded: .*ctx.delete/,
    );
    await run((ctx) => {
      effect(ctx);
      ctx.delete();
    });
  }
});

test("the decoded state is frozen after the return, but not the app's own objects", async (t) => {
  captureErrors(t);
  const run = await runner(t);
  const own = {};
  let items!: unknown[];
  await run((ctx) => {
    items = ctx.state.items;
    return items.push(own);
  });
  const migrating = entity("x", {
    state: {},
    schema: 2,
    migrate: () => own,
    methods: { Get() {} },
  });
  const mesh = await start(t, [migrating]);
  await mesh.entity(migrating, "k").setState(0, { schema: 1 });
  await mesh.call("x.Get", "k");
  assert.deepEqual([Object.isFrozen(items), Object.isFrozen(own)], [true, false]);
});

test("undefined is an absent request or reply, and is refused elsewhere", async (t) => {
  captureErrors(t);
  const run = await runner(t);
  const echo: Handler = (_, request) => [typeof request];
  assert.deepEqual([await run(echo), await run(echo, "Method", null)], [["undefined"], ["object"]]);
  assert.deepEqual([await run(() => {}), await run(() => null)], [undefined, null]);
  for (const name of ["publish", "emit", "chunk"] as const) {
    await assert.rejects(
      run((ctx) => ctx[name](undefined)),
      /JSON cannot hold/,
    );
  }
  await assert.rejects(
    run((ctx) => (ctx.state = undefined!)),
    /state: JSON cannot hold/,
  );
});

test("zod and valibot validate and convert requests, asynchronously too", async (t) => {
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
    const mesh = await start(t, [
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
    ]);
    assert.deepEqual(await mesh.call("x.Add", "k", { items: [{}] }), [{ qty: 1 }]);
    const data = { issues: [{ path: ["items", 1, "qty"], message: "no number" }] };
    // @ts-expect-error: qty is a number
    await assert.rejects(mesh.call("x.Add", "k", { items: [{}, { qty: "2" }] }), {
      status: 400,
      message: "request.items[1].qty: no number",
      data,
    });
    await assert.rejects(
      mesh.call("x.Add", "k", { items: Array(500).fill(0) }),
      (error: any) => error.data.issues.length === 20,
    );
    assert.equal(runs, 1);
  }
});

test("a message or timer that this app would reject fails its sender", async (t) => {
  const errors = captureErrors(t);
  const run = await runner(t);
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
    /send\[0\]: x.Typed: request: /,
  );
  await assert.rejects(
    run((ctx) => ctx.setTimer("t", "Typed", { after: 1 })),
    /timer t: x.Typed: request: /,
  );
  await assert.rejects(
    // @ts-expect-error: the option is called after
    run((ctx) => ctx.send("y.Set", "k", 1, { delay: 1 })),
    { status: 500 },
  );
  assert.match(errors(), /use after/);
});

test("the cache survives a successful run that used it or left the state unchanged", async (t) => {
  captureErrors(t);
  const run = await runner(t);
  const after = async (handler: (ctx: Ctx) => unknown) => {
    await run((ctx) => {
      ctx.state.items.push(0);
      ctx.cache = 1;
    });
    await run(handler).catch(() => {});
    return run((ctx) => ctx.cache);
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

test("a handler gets the caller, the version and other entities", async (t) => {
  captureErrors(t);
  const run = await runner(t);
  await run((ctx) => ctx.state.items.push(1));
  const handler = async (ctx: Ctx, key: string) => [
    ctx.caller.role,
    (await ctx.committed()) > 0,
    await ctx.query("y.Get", key),
  ];
  assert.deepEqual(await run(handler, "Method", "tea"), ["admin", true, "tea"]);
  await assert.rejects(run(handler, "Method", "milk"), { name: "CallError", status: 404 });
});
