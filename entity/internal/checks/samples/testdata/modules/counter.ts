import { entity } from "meshnode";

export const counter = entity("counter", {
  state: { count: 0 },
  methods: { Add: (ctx, { n }: { n: number }) => (ctx.state.count += n) },
  queries: { Get: (ctx) => ctx.state.count },
});
