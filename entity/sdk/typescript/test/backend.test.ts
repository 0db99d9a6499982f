import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { Client, type ClientOptions, entity, workflow } from "meshnode";
import { start } from "./mesh.js";

const counter = entity("counter", {
  state: 0,
  methods: { Add: (ctx, _padding?: string) => ++ctx.state },
  queries: { Get: (ctx) => ctx.state, Text: (_, length: number) => "x".repeat(length) },
  cachedReads: ["Get"],
});
const scratch = entity("scratch", {
  state: 0,
  storage: "memory",
  methods: { Add: (ctx) => ++ctx.state },
});
const double = workflow("double", (run, n: number) => run.step("double", () => 2 * n));

/** Forwards connections to a node, and records the first request of each. */
async function startProxy(t: TestContext, target: string) {
  const open = new Set<Socket>();
  const proxy = {
    address: "",
    requests: [] as string[],
    bytes: 0, // towards the node
    upgrades: "pass" as "pass" | "refuse" | "hang",
    answers: "pass" as "pass" | "drop" | "reset once",
    /** Forgets its connections without telling the client, until that writes. */
    forget() {
      for (const socket of open)
        socket.removeAllListeners("data").on("data", () => socket.destroy());
    },
  };
  const server = createServer((client) => {
    const node = connect(Number(new URL(target).port), "127.0.0.1");
    open.add(client);
    client.on("error", () => {}).on("close", () => node.destroy());
    node.on("error", () => {}).on("close", () => client.destroy());
    client.once("data", (head) => proxy.requests.push(`${head}`.split(/[ ?]/)[1]!));
    client.on("data", (data) => {
      proxy.bytes += data.length;
      if (proxy.upgrades === "pass" || !data.includes("/v1/connect")) {
        node.write(data);
      } else if (proxy.upgrades === "refuse") {
        client.end("HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n");
      }
    });
    node.on("data", (data) => {
      if (proxy.answers === "pass") client.write(data);
      if (proxy.answers !== "reset once") return;
      proxy.answers = "pass";
      client.destroy();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of open) socket.destroy();
  });
  proxy.address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return proxy;
}

async function setUp(t: TestContext) {
  const mesh = await start(t, [counter, scratch, double]);
  const proxy = await startProxy(t, mesh.addresses[0]!);
  const connect = (options?: ClientOptions) => {
    const client = new Client({ addresses: proxy.address, ...options });
    t.after(() => client.close());
    return client;
  };
  return { mesh, proxy, connect };
}

/** Returns a client whose socket is open, however slow the machine is. */
async function connected(t: TestContext) {
  const { proxy, connect } = await setUp(t);
  const client = connect({ retryBudget: 0 });
  while (!client.connection) await client.call("counter.Get", "k");
  proxy.requests = [];
  return { proxy, client };
}

const times = <T>(length: number, call: () => Promise<T>) =>
  Promise.all(Array.from({ length }, call));

// On a slow machine, the node would shed a burst that cannot meet the default deadline.
const longTimeout = { timeout: 120_000 };

test("a burst beyond a node's limits waits in the client, on one connection", async (t) => {
  const { proxy, client } = await connected(t);
  const burst = times(2500, () => client.call("counter.Add", "k", "", longTimeout));
  const late = client.call("counter.Add", "k", "", { timeout: 0 });
  await assert.rejects(late, { status: 504, outcome: "not-executed" });
  assert.equal(new Set(await burst).size, 2500);
  assert.equal(await client.send("counter.Add", "k", "", { id: "é" }), "é");
  assert.equal(await client.workflow(double, "r").run(4), 8);
  assert.deepEqual(proxy.requests, []);
});

test("large requests and replies fail no other call", async (t) => {
  const { proxy, client } = await connected(t);
  await Promise.all([
    times(24, () => client.call("counter.Text", "k", 1 << 20, longTimeout)),
    times(50, () => client.call("scratch.Add", "k", undefined, longTimeout)),
    assert.rejects(client.call("counter.Add", "k", "x".repeat(5 << 20)), { status: 413 }),
  ]);
  assert(!proxy.requests.includes("/v1/connect"));
});

test("after a lost reply, a durable call is applied once, and another has an unknown outcome", async (t) => {
  const { proxy, client } = await connected(t);
  proxy.answers = "reset once";
  assert.equal(await client.call("counter.Add", "k"), 1);
  proxy.answers = "reset once";
  await assert.rejects(client.call("scratch.Add", "k"), { outcome: "unknown" });
  assert.equal(await client.call("scratch.Add", "k"), 2);
});

test("a thawed process does not write to its old connection", async (t) => {
  const { proxy, client } = await connected(t);
  proxy.forget();
  const { now } = Date;
  t.mock.method(Date, "now", () => now() + 60_000);
  assert.equal(await client.call("scratch.Add", "k"), 1);
});

for (const upgrades of ["refuse", "hang"] as const) {
  test(`calls and subscriptions take HTTP behind a proxy whose upgrades ${upgrades}`, async (t) => {
    const { proxy, connect } = await setUp(t);
    proxy.upgrades = upgrades;
    const client = connect({ retryFor: 0 });
    assert.equal(await client.call("scratch.Add", "k"), 1);
    assert.equal(await client.workflow(double, "r").run(4), 8);
    assert.equal((await client.subscribe("counter", "k").next()).value?.type, "open");
    assert.equal(client.connection, undefined);
  });
}

test("mistakes get errors that name them", async (t) => {
  const { connect } = await setUp(t);
  await assert.rejects(connect().call("counter", "k"), { status: 501, message: /bad method name/ });
  await assert.rejects(connect({ timeout: "5s" as any }).call("counter.Add", "k"), /timeout: want/);
  await assert.rejects(
    connect({ token: "€", socket: false, retryFor: 0 }).call("counter.Add", "k"),
    { outcome: "not-executed" },
  );
  assert.throws(() => connect({ address: "x" } as any), /address/);
});

test("an idempotency key is the same over both transports", async (t) => {
  const { connect } = await setUp(t);
  for (const options of [{}, { socket: false }, { fetch }]) {
    assert.equal(await connect(options).call("counter.Add", "k", "", { idempotencyKey: "é€" }), 1);
  }
});

test("calls spread over the addresses, and leave a silent one", async (t) => {
  const { mesh, proxy, connect } = await setUp(t);
  const other = await startProxy(t, mesh.addresses[0]!);
  const client = connect({ addresses: [proxy.address, other.address] });
  let count = 0;
  const add = async () => assert.equal(await client.call("counter.Add", "k"), ++count);
  while (Math.min(proxy.bytes, other.bytes) < 2000) await add();
  proxy.answers = "drop";
  for (const before = proxy.bytes; proxy.bytes < before + 100;) await add();
});

// ".ci/run full sdk" adds Bun and Deno.
for (const runtime of process.env.RUNTIMES?.split(",") ?? ["node"]) {
  test(`an idle client lets ${runtime} exit`, async (t) => {
    const { proxy } = await setUp(t);
    const [program, ...args] = [...runtime.split(" "), "test/script.mjs", proxy.address];
    const { stdout } = await promisify(execFile)(program!, args, { timeout: 30_000 });
    assert.equal(stdout, "ok\n");
  });
}

test("a token from a file loses its newline before any transport gets it", async () => {
  const { callersOf } = await import(new URL("../dist/client/token.js", import.meta.url).href);
  for (const source of ["secret\n", async () => "secret\r\n"]) {
    const callers = callersOf(source, { rules: {}, tokenOnly: false });
    assert.equal((await callers().bearer()).token, "secret");
  }
});
