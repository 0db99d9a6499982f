import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { Client, entity } from "meshnode";
import { serve } from "meshnode/node";
import * as v from "valibot";
import { z } from "zod";
import { viaFetch } from "./mesh.js";
import { call, connect, listen } from "./node.js";

let closed = () => {};
const x = entity("x", {
  state: 0,
  methods: {
    Emit(ctx, { count, size }) {
      for (let i = 0; i < count; i++) void ctx.emit(`${i}`.padEnd(size, "é"));
    },
    Count: (ctx) => (ctx.cache = (ctx.cache ?? 0) + 1),
    Ask: (ctx) => ctx.query("y.Get", "k"),
    Nested: () => new Client({ ...viaFetch, retryFor: 0 }).call("y.Set", "k"),
    Detached: () => void new Client(viaFetch).call("y.Set", "k", 1, { independent: true }),
    async *Endless() {
      try {
        for (;;) yield "x";
      } finally {
        closed();
      }
    },
  },
  queries: { Get: (ctx) => ctx.state },
});

test("the hello has the JSON Schemas that the libraries can express", async (t) => {
  const requests = { A: z.string().transform(Number), B: v.string(), C: z.bigint() };
  const { hello } = await connect(
    t,
    entity("x", { state: 0, requests, methods: { A() {}, B() {} }, queries: { C() {} } }),
  );
  const request_schema = {
    $schema: "https://json-schema.org/draft/2020-12/schema",
    type: "string",
  };
  assert.deepEqual(hello.kinds[0].methods, [
    { name: "A", request_schema },
    { name: "B" },
    { name: "C", query: true, request_schema: { $schema: request_schema.$schema } },
  ]);
});

test("the file of a secret may have a byte order mark", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "secret-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const path = join(directory, "secret");
  const utf16 = () => Buffer.from("\ufeffclé", "utf16le");
  for (const data of [Buffer.from("\ufeffclé"), utf16(), utf16().swap16()]) {
    writeFileSync(path, data);
    const { accept, options } = await listen(t);
    const serving = serve(x, { ...options, secret: `@${path}` });
    const [{ hello }] = await Promise.all([accept(), serving]);
    assert.equal(hello.secret, "clé");
  }
});

test("events wait behind the window, and precede the result", async (t) => {
  const { node } = await connect(t, x);
  for (const [id, window, size] of [
    [1, 64, 0],
    [2, 3, 200_000],
  ] as const) {
    node.send(call(id, "Emit", { request: { count: window + 1, size } }));
    assert.deepEqual(
      (await node.rest()).map((line) => parseInt(line.emit, 10)),
      [...Array(window).keys()],
    );
    assert.deepEqual(await node.rest(), []);
    node.send({ id, seq: 1 });
    assert.deepEqual(
      (await node.rest()).map((line) => line.seq ?? line.done),
      [window + 1, {}],
    );
  }
});

test("the queue behind the window is bounded", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const { node } = await connect(t, x);
  node.send(call(1, "Emit", { request: { count: 50, size: 200_000 } }));
  await node.rest();
  assert.match(String(log.mock.calls[0]?.arguments[1]), /too many values are waiting/);
});

test("small calls overtake large ones, which can be canceled before they start", async (t) => {
  const dial = t.mock.method(Socket.prototype, "connect");
  const { node } = await connect(t, x);
  const request = "x".repeat(70_000);
  const lines = [
    call(1, "Get", { request }),
    call(2, "Get", { request }),
    call(3, "Get"),
    { id: 1, cancel: true },
  ];
  (dial.mock.calls[0]!.this as Socket).push(
    lines.map((line) => `${JSON.stringify(line)}\n`).join(""),
  ); // in one read
  const results = [await node.next(), await node.next(), await node.next(), ...(await node.rest())];
  assert.deepEqual(results, [
    { id: 1, error: { status: 499 } },
    { id: 3, done: { reply: 0 } },
    { id: 2, done: { reply: 0 } },
  ]);
});

test("a query accepts a state that another encoder has written", async (t) => {
  const { node } = await connect(t, x);
  node.socket.write(`${JSON.stringify(call(1, "Get")).replace('"state":0', '"state":1.0')}\n`);
  assert.deepEqual(await node.next(), { id: 1, done: { reply: 1 } });
});

test("a cached value reaches only the direct successor, unless it is evicted", async (t) => {
  let now = 0;
  t.mock.method(Date, "now", () => now);
  const { node } = await connect(t, x);
  const count = async (id: number, cache?: number, key = "k") => {
    node.send(call(id, "Count", { cache, key }));
    return (await node.next()).done.reply;
  };
  assert.deepEqual(
    [await count(1), await count(2, 1), await count(3, 1), await count(4)],
    [1, 2, 1, 1],
  );
  now += 300_000;
  assert.deepEqual([await count(5, undefined, "other"), await count(6, 4)], [1, 1]);
  for (let i = 0; i < 1000; i++) await count(100 + i, undefined, `${i}`);
  assert.deepEqual([await count(7, 100, "0"), await count(8, 6)], [2, 1]);
});

test("the cached values of large states are evicted sooner", async (t) => {
  const { node } = await connect(t, x);
  const request = "x".repeat(4_000_000); // counts like a state
  const count = async (id: number, key: string, cache?: number) => {
    node.send(call(id, "Count", { cache, key, request }));
    return (await node.next()).done.reply;
  };
  for (let id = 1; id <= 17; id++) await count(id, `${id}`);
  assert.deepEqual([await count(18, "2", 2), await count(19, "1", 1)], [2, 1]);
});

test("the error of a nested query is passed on", async (t) => {
  const { node } = await connect(t, x);
  const error = { status: 404, detail: "no such item", data: [1] };
  node.send(call(1, "Ask"));
  assert.deepEqual(await node.next(), { id: 1, seq: 1, query: { method: "y.Get", key: "k" } });
  node.send({ id: 1, seq: 1, error });
  assert.deepEqual(await node.next(), { id: 1, error });
});

test("a client in a handler waits for the commit, even if the handler does not await it", async (t) => {
  const fetch = t.mock.method(globalThis, "fetch", async () => new Response("1"));
  fetch.mock.mockImplementationOnce(() => Promise.reject(new Error("refused")));
  const { node } = await connect(t, x);
  for (const [id, method, status] of [
    [1, "Nested", 503],
    [2, "Detached", undefined],
  ] as const) {
    node.send(call(id, method));
    assert.deepEqual(
      [await node.next(), await node.rest(), fetch.mock.callCount()],
      [{ id, seq: 1, committed: true }, [], id - 1],
    );
    node.send({ id, seq: 1, reply: 7 });
    assert.deepEqual([(await node.next()).error?.status, fetch.mock.callCount()], [status, id]);
  }
});

test("a lost connection closes a generator, and the app reconnects until it is refused", async (t) => {
  t.mock.method(console, "error", () => {});
  const { node, server, accept } = await connect(t, x);
  node.send(call(1, "Endless"));
  await node.next();
  node.socket.destroy();
  await new Promise<void>((resolve) => (closed = resolve));
  await accept({ close: { reason: "kinds-differ" } });
  await accept({ close: { reason: "wrong-secret", detail: "check it" } });
  await assert.rejects(server.closed, /wrong-secret: check it/);
  await assert.rejects(serve(x, { socket: "nowhere", secret: "s" }), /want a path/);
});

/** Runs an app in its own process, with `serve` from a second copy of the SDK. */
async function start(t: TestContext, methods: string, setup = "") {
  cpSync("dist", "build/copy", { recursive: true });
  const { accept, options } = await listen(t);
  const source = `import { entity, EntityError } from "meshnode"; import { serve } from "./build/copy/node.js";
    setInterval(() => {}, 1000); ${setup}
    const server = await serve(entity("x", { state: 0, methods: { ${methods} } }), ${JSON.stringify(options)});`;
  const child = spawn(process.execPath, ["--input-type=module", "-e", source], { stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  return { child, exited: once(child, "exit"), ...(await accept()) };
}

test("a late effect is reported, and only other uncaught errors end the process", async (t) => {
  const { node, exited } = await start(
    t,
    `
    Send: (ctx) => [1, 2].forEach(async () => { await new Promise(setImmediate); ctx.send("y.Set", "k"); }),
    Push: ({ state }) => [1].forEach(async () => { await new Promise(setImmediate); state.push(1); }),
    Timer: ({ state }) => void setTimeout(() => state[0]++),
    Reject: () => [1].forEach(async () => { await 0; throw new EntityError(400, "too late"); }),
    Refuse() { throw new EntityError(402, "no credit"); },
    Bug: () => void setTimeout(() => null.x),`,
  );
  for (const [id, method] of ["Send", "Push", "Timer", "Reject"].entries()) {
    node.send(call(id + 1, method, { state: [0] }));
    const { done, late } = { ...(await node.next()), ...(await node.next()) };
    assert.deepEqual([done, late.method], [{}, `x.${method}`]);
  }
  node.send(call(5, "Refuse"));
  assert.deepEqual(await node.next(), { id: 5, error: { status: 402, detail: "no credit" } });
  node.send(call(6, "Bug"));
  assert.deepEqual(await exited, [1, null]);
});

test("SIGTERM drains, and leaves the exit to an app that listens for it", async (t) => {
  const own = `process.once("SIGTERM", () => server.closed.then(() => setImmediate(() => process.exit(7))));`;
  for (const [setup, code] of [
    ["", 0],
    [own, 7],
  ] as const) {
    const { node, child, exited } = await start(t, "Get: () => 1", setup);
    await node.rest();
    child.kill("SIGTERM");
    assert.deepEqual(await node.next(), { drain: true });
    node.send(call(1, "Get"));
    assert.deepEqual(await node.next(), { id: 1, done: { reply: 1 } });
    node.send({ close: { reason: "drained" } });
    assert.deepEqual(await exited, [code, null]);
  }
});
