// The order of apps/workflows.mjs for Restate, served over HTTP/2.
import { createServer } from "node:http2";
import { createEndpointHandler, workflow } from "@restatedev/restate-sdk";

const order = workflow({
  name: "order",
  handlers: {
    async run(ctx, { n }) {
      for (const name of ["reserve", "charge", "ship"]) n = await ctx.run(name, () => n + 1);
      return n;
    },
  },
});

createServer(createEndpointHandler({ services: [order] })).listen(
  Number(process.env.PORT),
  "127.0.0.1",
);
