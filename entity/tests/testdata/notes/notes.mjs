// The app of entity/tests/growth. Its keys are TENANT/NAME.
import { entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

const note = entity("note", {
  state: { tenant: "", changed: 0 },
  schema: Number(process.env.SCHEMA ?? 1),
  migrate: (old) => old,
  expire: "30d",
  indexes: {
    changed: (state) => state.changed,
    tenant: (state) => `${state.tenant}/${state.changed}`,
  },
  participants: { Link: { other: "note" } },
  methods: {
    Write(ctx) {
      ctx.state = { tenant: ctx.key.split("/")[0], changed: Date.now() };
    },
    Link: (_ctx, _, { other }) => other.Write(),
    Send: (ctx, { other }) => ctx.send("note.Write", other),
    Remind: (ctx) => ctx.setTimer("soon", "Write", { after: "50ms" }),
  },
});

await serve([note, workflow("job", (run) => run.step("work", () => 1))]);
