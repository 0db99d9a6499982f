// The twin of app.py, which describes it.
import { appendFileSync } from "node:fs";
import { EntityError, entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

const { RELEASE, ATTEMPTS } = process.env;

async function say(ctx, text) {
  ctx.state.topic = text;
  ctx.state.size += 1;
  await ctx.map("positions").set(text, await ctx.list("lines").push(text));
  return ctx.state.size;
}

const room = entity("room", {
  state: { topic: "", size: 0 },
  expire: "12h",
  indexes: { topic: (state) => state.topic, size: { version: 2, value: (state) => state.size } },
  methods: {
    Say: say,
    Deliver(ctx, text) {
      if (RELEASE === "old") throw new EntityError(503, "not before the upgrade");
      return say(ctx, text);
    },
    Schedule(ctx) {
      ctx.setTimer("soon", "Deliver", { request: "timer", after: "15s" });
      ctx.setTimer("late", "Deliver", { request: "early", after: "6h" });
      ctx.send("room.Deliver", "delayed", "message", { after: "15s" });
      ctx.send("room.Deliver", "delayed", "early", { after: "6h" });
      for (const text of "abc") ctx.send("room.Deliver", "ordered", text);
    },
  },
  queries: {
    Read: async (ctx) => [await ctx.list("lines").last(10), await ctx.map("positions").range()],
  },
});

function step(run, name, value = RELEASE) {
  return run.step(name, async ({ id }) => {
    appendFileSync(ATTEMPTS, `${run.id}.${name} ${id}\n`);
    if (name === "last" && RELEASE === "old") await new Promise(() => {});
    return value;
  });
}

async function wait(run) {
  switch (run.id) {
    case "sleeping":
      return run.sleep("rest", "15s");
    case "dormant":
      return run.sleep("rest", "6h");
    case "waiting":
    case "child":
      return run.signal("go", { timeout: "6h" });
    case "unread":
      return (await run.signal("go")) + (await run.signal("earlier"));
    case "parent":
      return run.call("child", "job", "child");
    case "calling":
      return run.call("deliver", "room.Deliver", "called", "call");
    case "parallel":
      return Promise.all([step(run, "last"), step(run, "beside")]);
  }
}

const job = workflow("job", async (run) => {
  const drawn = `${run.uuid()} ${run.random()} ${Number(run.now())}`;
  const recorded = await step(run, "draw", drawn);
  const both = await Promise.all([step(run, "left"), step(run, "right")]);
  const count = await run.call("count", "room.Say", `of-${run.id}`, "once");
  const outcome = await wait(run);
  if (run.id !== "parallel") await step(run, "last");
  return [drawn === recorded, ...both, count, outcome ?? null];
});

await serve([room, job]);
