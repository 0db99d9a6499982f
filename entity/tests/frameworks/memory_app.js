// Each step and each message holds 4 MB of the heap for a while. See apps_test.go.
import { setTimeout as sleep } from "node:timers/promises";
import { entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

async function hold(milliseconds) {
  const data = new Array(500_000).fill(0.5);
  await sleep(milliseconds);
  return data.length;
}

const batch = workflow("batch", (run, milliseconds) =>
  run.step("hold", () => (run.id === "poison" ? process.exit(1) : hold(milliseconds))),
);
const mail = entity("mail", {
  state: 0,
  timeouts: { Render: "1m" },
  methods: {
    Start: (ctx, milliseconds) => ctx.send("mail.Render", ctx.key, milliseconds),
    async Render(ctx, milliseconds) {
      ctx.state = await hold(milliseconds);
    },
  },
  queries: { Result: (ctx) => ctx.state },
});
await serve([batch, mail]);
