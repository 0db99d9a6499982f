// The app of "bench workflows".
import { workflow } from "meshnode";
import { serve } from "meshnode/node";

const order = workflow("order", async (run, { n }) => {
  const reserved = await run.step("reserve", () => n + 1);
  const charged = await run.step("charge", () => reserved + 1);
  return await run.step("ship", () => charged + 1);
});

// Returns the time of each step, in milliseconds.
const long = workflow("long", async (run, steps) => {
  const times = [];
  while (times.length < steps) {
    times.push(await run.step("time", () => performance.now(), { key: times.length }));
  }
  return times;
});

const sleeper = workflow("sleeper", async (run) => {
  await run.sleep("rest", "24h");
});

const memory = workflow(
  "memory",
  async (run) =>
    await run.step("measure", () => {
      gc();
      return { [process.env.MESHNODE_NAME]: process.memoryUsage() };
    }),
);

// The busy tenant's runs take a second, so its queue moves but stays long.
const limited = workflow(
  "limited",
  async (run, { tenant }) => {
    if (tenant === "busy") await run.sleep("rest", "1s");
    return await run.step("work", () => 1);
  },
  { limit: { key: (input) => input.tenant, concurrency: 5 } },
);

await serve([order, limited, long, sleeper, memory]);
