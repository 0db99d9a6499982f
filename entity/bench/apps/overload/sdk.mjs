// The app of "bench overload" with the TypeScript SDK. main.go describes it.
import { entity } from "meshnode";
import { serve } from "meshnode/node";
import { concurrency, perform } from "./work.mjs";

const busy = entity("busy", {
  state: { count: 0 },
  concurrency: concurrency && { Work: concurrency },
  methods: {
    async Work(ctx, work) {
      await perform(work);
      return ++ctx.state.count;
    },
    Arm(ctx, { at, work }) {
      ctx.setTimer("work", "Work", { at: new Date(at), request: work });
    },
    Count: (ctx) => ctx.state.count,
  },
});

const other = entity("other", {
  state: { count: 0 },
  methods: { Add: (ctx) => ++ctx.state.count },
});

await serve([busy, other]);
