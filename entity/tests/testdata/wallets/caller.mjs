// Calls the gateways in its arguments, and exits at the first call that fails or does not count once.
import assert from "node:assert";
import { setTimeout } from "node:timers/promises";
import { Client } from "meshnode";

const client = new Client({ addresses: process.argv.slice(2) });
for (let id = 1; ; id++) {
  const request = { id, amount: 0, wallets: [], delay_ms: 0 };
  assert.equal(await client.call("wallet.Give", "typescript", request, { timeout: 30_000 }), id);
  console.log("called");
  await setTimeout(100);
}
