// examples/counter and the order of apps/workflows.mjs for Restate, served over HTTP/2.
import { createServer } from "node:http2";
import { createEndpointHandler, object, workflow } from "@restatedev/restate-sdk";

// The SDK uses this function of Node.js 22.
Promise.withResolvers ??= () => {
  let resolve, reject;
  const promise = new Promise((...settle) => ([resolve, reject] = settle));
  return { promise, resolve, reject };
};

const counter = object({
  name: "counter",
  handlers: {
    async Add(ctx, { n }) {
      const count = ((await ctx.get("count")) ?? 0) + n;
      ctx.set("count", count);
      return count;
    },
  },
});

const order = workflow({
  name: "order",
  handlers: {
    async run(ctx, { n }) {
      for (const name of ["reserve", "charge", "ship"]) n = await ctx.run(name, () => n + 1);
      return n;
    },
  },
});

createServer(createEndpointHandler({ services: [counter, order] })).listen(
  Number(process.env.PORT),
  "127.0.0.1",
);
