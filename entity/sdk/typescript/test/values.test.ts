// One table of awkward values, on every path that carries a value.
import assert from "node:assert/strict";
import { test } from "node:test";
import { type Entity, entity, workflow } from "meshnode";
import { captureErrors, start } from "./mesh.js";

const values: Record<string, any> = {
  kept: { big: 2n ** 63n, zero: -0, text: "\0\u2028😀" },
  date: { at: new Date(0) },
  map: [new Map()],
  instance: new (class Row {})(),
  masked: { toJSON: () => "***" },
  nan: { n: Number.NaN },
  hole: [undefined],
};
let arrived: unknown;
const take = (_: unknown, value: unknown) => {
  arrived = value;
};

const box: Entity = entity("box", {
  state: null as any,
  methods: {
    Take: take,
    message: (ctx, name: string) => ctx.send("box.Take", "to", values[name]),
    timer: (ctx, name: string) => ctx.setTimer("t", "Take", { after: 1, request: values[name] }),
    query: (ctx, name: string) => ctx.query("box.Look", "to", values[name]),
    reply: (_, name: string) => values[name],
    state(ctx, name: string) {
      ctx.state = values[name];
    },
    async row(ctx, name: string) {
      await ctx.map("rows").set("k", values[name]);
      arrived = await ctx.map("rows").get("k");
    },
  },
  queries: { Look: take },
});
const taker = workflow("taker", take);
const sender = workflow("sender", async (run, [path, name]: [string, string]) => {
  if (path === "child") await run.call("c", taker, null, values[name]);
  if (path === "run.call") await run.call("c", "box.Take", "to", values[name]);
  if (path === "step") arrived = await run.step("s", () => values[name]);
  if (path === "signal") arrived = await run.signal("s");
});

test("a value arrives unchanged, or is refused", async (t) => {
  captureErrors(t);
  const mesh = await start<Entity[]>(t, [box, taker, sender], { faults: false });
  for (const [name, value] of Object.entries(values)) {
    const paths: Record<string, () => Promise<unknown>> = {
      call: () => mesh.call("box.Take", "k", value),
      send: () => mesh.send("box.Take", "k", value),
      start: () => mesh.workflow(taker, name).start(value),
      signal: () =>
        mesh.workflow(sender, name).signal("s", value, { start: { input: ["signal", name] } }),
      reply: async () => take(0, await mesh.call("box.reply", "k", name)),
      state: async () =>
        take(await mesh.call("box.state", "k", name), await mesh.entity(box, "k").state()),
    };
    for (const path of ["message", "timer", "query", "row"]) {
      paths[path] = () => mesh.call(`box.${path}`, "k", name);
    }
    for (const path of ["child", "run.call", "step"]) {
      paths[path] = () => mesh.workflow(sender, path + name).run([path, name]);
    }
    for (const [path, send] of Object.entries(paths)) {
      arrived = undefined;
      if (name === "kept") {
        await send();
        await mesh.advance("1s");
        assert.deepEqual(arrived, value, path);
      } else {
        await assert.rejects(async () => send(), /JSON cannot hold/, `${name} by ${path}`);
      }
    }
  }
});
