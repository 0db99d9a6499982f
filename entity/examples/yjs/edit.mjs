// Appends each line of input to a shared text, and shows its end. Usage: node edit.mjs [KEY
// [NODE_URL...]]
import { createInterface } from "node:readline";
import { Client } from "meshnode";
import { Copy } from "./copy.mjs";

const [key = "notes", ...urls] = process.argv.slice(2);
const addresses =
  urls.length > 0 ? urls : [7180, 7181, 7182].map((port) => `http://127.0.0.1:${port}`);
const copy = new Copy(new Client({ addresses, retryFor: 60_000 }), key);
const text = copy.doc.getText();

async function type() {
  for await (const line of createInterface({ input: process.stdin })) {
    text.insert(text.length, `${line}\n`);
  }
  await copy.saved;
  process.exit();
}

let typing = false;
for await (const _ of copy.follow()) {
  console.clear();
  process.stdout.write(text.toString().slice(-1000));
  if (!typing) type();
  typing = true;
}
