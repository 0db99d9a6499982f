// The app of entity/tests/sdk/memory_test.go.
import { randomBytes } from "node:crypto";
import { entity } from "meshnode";
import { serve } from "meshnode/node";

const blob = entity("blob", {
  state: { data: "" },
  storage: process.env.STORAGE,
  methods: {
    /** Replaces the data, and returns the length of the old one. */
    Fill(ctx, bytes) {
      const before = ctx.state.data.length;
      ctx.state.data = randomBytes(bytes / 2).toString("hex");
      return before;
    },
    Touch: (ctx) => ctx.state.data.length,
  },
});

await serve(blob);
