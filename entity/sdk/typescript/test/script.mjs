// Uses each transport, and exits without closing its clients.
import assert from "node:assert/strict";
import { Client } from "meshnode";

const addresses = process.argv[2];
const client = new Client({ addresses });
while (!client.connection) await client.call("counter.Get", "k");
for (const each of [client, new Client({ addresses, socket: false })]) {
  assert.equal(await each.call("counter.Add", "k", "", { idempotencyKey: "é€" }), 1);
  assert.equal((await each.call("counter.Text", "k", 1 << 20)).length, 1 << 20);
  for await (const _ of each.subscribe("counter", "k")) break;
}
const nowhere = new Client({ addresses: "http://127.0.0.1:2", retryFor: 0 });
await assert.rejects(nowhere.call("counter.Add", "k"), { outcome: "not-executed" });
console.log("ok");
