// The app of "bench workflows".
import { workflow } from "meshnode";
import { serve } from "meshnode/node";

const order = workflow("order", async (run, { n }) => {
  for (const name of ["reserve", "charge", "ship"]) n = await run.step(name, () => n + 1);
  return n;
});

// Returns the time of each step, in milliseconds.
const long = workflow("long", async (run, steps) => {
  const times = [];
  while (times.length < steps) times.push(await run.step("time", () => performance.now()));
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

await serve([order, long, sleeper, memory]);
