import { entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

const definition = {
  state: { count: 0, banned: ["eve", "trudy"] },
  methods: {
    Add: (ctx) => ++ctx.state.count,
    Say(ctx, event) {
      ctx.state.count++;
      ctx.publish(event);
    },
  },
};
const Authorize = ({ state, caller }) => !state.banned.includes(caller.name);

const page = "x".repeat(500_000);
const doc = entity("doc", {
  state: 0,
  indexes: { edits: (state) => state },
  methods: { Edit: (ctx) => ++ctx.state, Export: () => page },
  queries: { Get: () => page, Authorize: (_ctx, { method }) => method !== "FindStates" },
});

await serve([
  entity("room", definition),
  entity("guarded", { ...definition, queries: { Authorize } }),
  doc,
  workflow("job", (run) => run.signal("never")),
]);
