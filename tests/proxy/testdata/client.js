// node client.js mcp|grpc ADDRESS...: uses the app through all the proxies until standard input
// closes. It prints a line for each round, and exits with an error at the first failure.
import assert from "node:assert/strict";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

const [kind, ...proxies] = process.argv.slice(2);
let turn = 0;
const next = (list) => list[turn++ % list.length];

async function mcpUser() {
  const client = new Client({ name: "test", version: "1" });
  const viaAnyProxy = (_, init) => fetch(`http://${next(proxies)}/mcp`, init);
  await client.connect(
    new StreamableHTTPClientTransport(new URL("http://mesh/mcp"), { fetch: viaAnyProxy }),
  );
  let calls = 0;
  return async () => {
    let progress = 0;
    const result = await client.callTool({ name: "count" }, undefined, {
      onprogress: () => progress++,
    });
    assert.deepEqual([result.content[0].text, progress], [String(++calls), 3]);
  };
}

const { Echo } = grpc.loadPackageDefinition(
  loader.loadSync(new URL("echo.proto", import.meta.url).pathname),
);

function grpcUser(user) {
  const clients = proxies.map((address) => new Echo(address, grpc.credentials.createInsecure()));
  const key = new grpc.Metadata();
  key.set("x-user", `user-${user}`);
  const chat = next(clients).chat(key); // stays open while keys move
  const replies = chat[Symbol.asyncIterator]();
  return async () => {
    const client = next(clients);
    const once = promisify(client.once.bind(client));
    assert.equal((await once({ text: "tea" }, key)).text, "tea");
    await assert.rejects(once({ text: "" }, key), {
      code: grpc.status.NOT_FOUND,
      details: "no text",
    });
    chat.write({ text: "more" });
    assert.equal((await replies.next()).value.text, "more");
  };
}

const users = await Promise.all(
  Array.from({ length: 12 }, (_, i) => (kind === "mcp" ? mcpUser() : grpcUser(i))),
);
let running = true;
process.stdin.on("end", () => (running = false)).resume();
for (let round = 0; running && round < 10_000; round++) {
  await Promise.all(users.map((step) => step()));
  console.log("round");
}
process.exit(0);
