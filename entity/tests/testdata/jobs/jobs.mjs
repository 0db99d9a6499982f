// The app of entity/tests/sdk. A request names a file, whose creation lets the call continue.
import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { entity } from "meshnode";
import { serve } from "meshnode/node";

let waiting = 0;

const job = entity("job", {
  state: { count: 0 },
  storage: process.env.STORAGE,
  timeouts: { Hold: "1m", Wait: "1m", Crash: "1m", Block: "1s" },
  methods: {
    Add: (ctx) => ++ctx.state.count,
    OldName: () => "old reply",
    Where: () => ({
      pid: process.pid,
      node: process.env.MESHNODE_NAME,
      worker: process.env.MESHNODE_APP_WORKER,
    }),
    async Hold(ctx, file) {
      await ctx.chunk(process.pid);
      while (!existsSync(file)) await sleep(10);
      return ++ctx.state.count;
    },
    async Wait(ctx, file) {
      waiting++;
      await sleep(existsSync(file) ? 20 : 60_000);
      return ++ctx.state.count;
    },
    async Crash(_ctx, file) {
      while (waiting < 499 && !existsSync(file)) await sleep(10);
      writeFileSync(file, "");
      process.exit(1);
    },
    Block(ctx) {
      ctx.state.count++;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    },
  },
});

if (process.env.WEB) {
  const server = createServer((request, response) => response.end(`page ${request.url}`)).listen(
    process.env.PORT,
    "127.0.0.1",
  );
  process.on("SIGTERM", () => server.close());
}
await serve(job);
