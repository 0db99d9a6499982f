import { entity } from "meshnode";
import { serve } from "meshnode/node";

const room = entity("room", {
  state: { count: 0 },
  storage: "memory",
  methods: {
    Add: (ctx) => ++ctx.state.count,
    Say: (ctx, event) => ctx.publish(event),
  },
});

await serve(room);
