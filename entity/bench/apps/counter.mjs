// entity/examples/counter, with a state that can be large.
import { entity } from "meshnode";
import { serve } from "meshnode/node";

const counter = entity("counter", {
  state: { count: 0 },
  storage: process.env.STORAGE,
  methods: {
    Add: (ctx, { n }) => (ctx.state.count += n),
    Fill(ctx, length) {
      ctx.state.items = Array.from({ length }, (_, id) => ({
        id,
        title: `item number ${id}`,
        done: false,
      }));
    },
    Pid: () => process.pid,
  },
});

await serve(counter);
