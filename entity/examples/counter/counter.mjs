import { entity } from "meshnode";
import { serve } from "meshnode/node";

const counter = entity("counter", {
  state: { count: 0 },
  methods: { Add: (ctx, { n }) => (ctx.state.count += n) },
  queries: { Get: (ctx) => ctx.state.count },
});

await serve(counter);
