import { spawn } from "node:child_process";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { Client } from "./client/client.js";

const maxOutput = 64 << 10;

/**
 * A Vitest fixture that gives each test a client of its own node, with an empty store and the app
 * of ./meshnode.yaml:
 *
 *     const test = base.extend<{ client: Client<typeof cart> }>({ client: meshnodeClient });
 */
export async function meshnodeClient(
  // biome-ignore lint/correctness/noEmptyPattern: Vitest reads a fixture's dependencies from it
  {}: object,
  use: (client: Client<any>) => Promise<void>,
): Promise<void> {
  const [program, ...args] = command();
  const dev = spawn(program, [...args, "dev", "--test"]);
  let output = "";
  let client: Client | undefined;
  dev.stderr.setEncoding("utf8").on("data", (text: string) => {
    if (client) {
      console.error(text.trimEnd());
    } else {
      output = (output + text).slice(-maxOutput);
    }
  });
  dev.on("error", (error) => {
    output += `${error.message}; install the meshnode command`;
  });
  const closed = new Promise<void>((resolve) => dev.on("close", () => resolve()));
  try {
    const url = await Promise.race([
      closed,
      new Promise<string>((resolve) => createInterface(dev.stdout).once("line", resolve)),
    ]);
    if (!url) throw new Error(`the node or its app did not start:\n${output}`);
    client = new Client({ addresses: url });
    await use(client);
  } finally {
    client?.close();
    // The command stops when this pipe closes, so it cannot outlive a killed test either.
    dev.stdin.destroy();
    await closed;
  }
}

/**
 * Prefers the command of a released package, which is not on the PATH of an editor's test runner.
 */
function command(): [string, ...string[]] {
  const require = createRequire(import.meta.url);
  const bin = require("../package.json").bin?.meshnode;
  return bin ? [process.execPath, require.resolve(`../${bin}`)] : ["meshnode"];
}
