// Edits a document of entity/examples/yjs for TestExampleYjs. A failed edit exits the process.
// Usage: node typist.mjs ROLE KEY NODE_URL..., where ROLE is paste, read, or the letter to type.
import assert from "node:assert/strict";
import { createHash, randomBytes, randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "meshnode";
import { Copy } from "./copy.mjs";

const [role, key, ...addresses] = process.argv.slice(2);
const copy = new Copy(new Client({ addresses }), key);
const text = copy.doc.getText();
const totals = copy.doc.getMap("totals"); // by letter; each typist's last update
const [pastes, pasteLength] = [10, 500_000];

if (role === "paste") {
  for (let i = 0; i < pastes; i++) {
    text.insert(text.length, randomBytes(pasteLength / 2).toString("hex"));
  }
  await copy.saved;
  process.exit();
}

/** Types at random positions, until 40 edits after SIGUSR2. */
async function type() {
  let [typed, total, slowest] = [0, Infinity, 0];
  process.on("SIGUSR2", () => (total = typed + 40));
  while (typed < total) {
    const start = Date.now();
    text.insert(randomInt(text.length), role);
    await copy.saved;
    slowest = Math.max(slowest, Date.now() - start);
    if (++typed === 40) console.log("typing");
    await sleep(10);
  }
  totals.set(role, total);
  await copy.saved;
  console.log(`${total} edits, the slowest in ${slowest} ms`);
}

const updates = () => [...totals.values()].reduce((sum, total) => sum + total + 1, pastes);
let typing;
for await (const _ of copy.follow()) {
  if (role !== "read") typing ??= type();
  if (totals.size === 3 && copy.next >= updates()) break;
}
await typing;
assert.equal(copy.next, updates(), "each update is stored once");
assert.equal(text.toString().replace(/[A-Z]/g, "").length, pastes * pasteLength);
for (const [letter, total] of totals) assert.equal(text.toString().split(letter).length - 1, total);
console.log(`digest ${createHash("sha256").update(text.toString()).digest("hex")}`);
