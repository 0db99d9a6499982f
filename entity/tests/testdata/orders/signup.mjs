// The app of entity/tests/runs/check_test.go, which describes its arguments.
import { workflow } from "meshnode";
import { serve } from "meshnode/node";

const [name, ...steps] = process.argv.slice(2);
const isCheck = process.env.MESHNODE_NAME === "workflow-check";

const signup = workflow(name, async (run) => {
  for (const step of steps) {
    if (step === "crash") process.exit(3);
    const plain = step.replace(/^[+-]/, "");
    if (plain === step || run.patched("change") === step.startsWith("+")) {
      await run.step(plain, () => (isCheck ? process.exit(4) : 1));
    }
  }
  await run.sleep("trial", "24h");
});

await serve(signup);
