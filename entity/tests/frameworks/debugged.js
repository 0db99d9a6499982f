import { entity } from "meshnode";
import { serve } from "meshnode/node";

async function Add(ctx) {
  // biome-ignore lint/suspicious/noDebugger: the test stops here
  debugger;
  await ctx.committed();
  return ++ctx.state;
}

await serve(entity("counter", { state: 0, methods: { Add } }));
