// The conformance app in JavaScript. See README.md.
import { setTimeout as sleep } from "node:timers/promises";
import { entity, EntityError } from "meshnode";
import { serve } from "meshnode/node";

const canceled = new Set();
const cyclic = [];
cyclic.push(cyclic);
const invalid = {
  binary: new Uint8Array(1), nan: NaN, infinity: Infinity, set: new Set(), date: new Date(), instance: new (class Point {})(),
  key: new Map([[1, 2]]), surrogate: "\ud800", integer: 2n ** 64n, cycle: cyclic, function: () => {},
};

const probe = entity("probe", {
  state: { value: null },
  storage: process.env.STORAGE,
  expire: "1h",
  schema: 2,
  migrate: (state, schema) => ({ value: [schema, state] }),
  retries: { Hang: { attempts: 2, backoff: "1d" } },
  timeouts: { Hang: "300ms", Wait: "1m" },
  methods: {
    Get: (ctx) => ctx.state.value,
    Set: (ctx, value) => (ctx.state.value = value),
    Add: (ctx, n) => (ctx.state.value = (ctx.state.value ?? 0) + n),
    Info: (ctx) => [ctx.key, ctx.callId, ctx.version],
    Key: (ctx) => ctx.key,
    Delete: (ctx) => ctx.delete(),
    Publish: (ctx, events) => events.forEach((event) => ctx.publish(event)),
    Send: (ctx, { method, key, request, after }) => ctx.send(method, key ?? ctx.key, request, { after }),
    Timers(ctx, changes) {
      for (const { cancel, name, method, ...options } of changes) cancel ? ctx.cancelTimer(cancel) : ctx.setTimer(name, method, options);
    },
    Invalid(ctx, name) {
      ctx.state.value = [invalid[name]];
    },
    Fail(ctx, { status, data }) {
      ctx.state.value = "uncommitted";
      throw status ? new EntityError(status, "refused", data) : new Error("secret");
    },
    async *Stream(ctx, { chunks, status }) {
      ctx.state.value = chunks;
      yield* chunks;
      if (status) throw new EntityError(status, "refused");
      return chunks.length;
    },
    Hang: (ctx) => sleep(60_000, null, { signal: ctx.signal }),
    async Wait(ctx) {
      ctx.state.value = "uncommitted";
      await ctx.chunk("waiting");
      await sleep(60_000, null, { signal: ctx.signal }).finally(() => canceled.add(ctx.key));
    },
    Canceled: (ctx) => canceled.has(ctx.key),
  },
});

await serve(probe);
