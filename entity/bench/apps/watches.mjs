// The app of "bench watches".
import { entity } from "meshnode";
import { serve } from "meshnode/node";

let runs = 0;

const room = entity("room", {
  state: { edit: null, list: "" },
  indexes: { list: (state) => state.list },
  methods: {
    Add: () => runs,
    Edit: (ctx, changes) => void Object.assign(ctx.state, changes),
    Say(ctx, { edit }) {
      ctx.state.edit = edit;
      ctx.publish(edit);
    },
  },
  queries: {
    Authorize: (ctx) => ctx.caller.name.startsWith("user-"),
    Get(ctx) {
      runs++;
      return ctx.state.edit;
    },
  },
});

await serve(room);
