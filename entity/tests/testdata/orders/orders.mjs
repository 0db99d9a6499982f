// The app of workflow_test.go. SERVICE is the URL of its external service, and PATCHED selects the
// second version.
import { entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

const { SERVICE, PATCHED, MESHNODE_NAME, MESHNODE_HTTP } = process.env;

// Returns a function that runs a step, and the receipts of those steps.
function begin(run) {
  const execution = { run: run.id, began: Date.now(), node: MESHNODE_NAME, pid: process.pid };
  const receipts = {};
  async function step(name, options) {
    receipts[name] = await run.step(
      name,
      async ({ id }) => {
        const response = await fetch(SERVICE, {
          method: "POST",
          body: JSON.stringify({ ...execution, step: name, id }),
        });
        if (name === "crash") process.exit(1);
        if (name === "hang") await new Promise(() => {});
        if (name === "hold") await fetch(`${MESHNODE_HTTP}/livez`); // a step may use its node
        return response.json();
      },
      options,
    );
  }
  return { step, receipts };
}

const tally = entity("tally", {
  state: { count: 0 },
  methods: { Add: (ctx, n) => (ctx.state.count += n) },
});

const order = workflow("order", async (run, amount) => {
  const { step, receipts } = begin(run);
  await step("reserve");
  if (PATCHED && run.patched("audit")) await step("audit");
  await Promise.all([step("charge"), step("pack")]);
  const count = await run.call("count", "tally.Add", run.id, amount);
  await run.sleep("rest", "200ms");
  const { value: approval } = await run.race({
    approved: (r) => r.signal("approved"),
    expired: (r) => r.sleep("expiry", "24h"),
  });
  await run.closeInbox();
  await step("ship");
  return { receipts, note: `${count} ${approval}` };
});

const trouble = workflow("trouble", async (run, name) => {
  const { step, receipts } = begin(run);
  let note = "";
  if (name === "loop") {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0); // spares the CPU
  }
  await step("before");
  try {
    await step(name, { attempts: 2, timeout: name === "hang" ? "1s" : "5m" });
  } catch (error) {
    note = error.message;
  }
  await step("after", { attempts: 1 });
  return { receipts, note };
});

await serve([tally, order, trouble]);
