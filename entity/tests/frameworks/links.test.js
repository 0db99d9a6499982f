// A browser's client over slow links. The tests report their figures, and fail only far beyond the targets.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, entity } from "meshnode";
import { Harness } from "meshnode/testing";
import { WebSocket } from "ws";

const { slowLink } = await import(process.env.SLOW_LINK);

const board = entity("board", {
  state: { at: 0, moves: [] },
  methods: {
    Touch: (ctx) => (ctx.state.at = Date.now()),
    Move: (ctx, x) => ctx.state.moves.push(x),
  },
  queries: { Get: (ctx, bytes) => ({ ...ctx.state, padding: "é".repeat(bytes / 2) }) },
});

async function start(t, shape) {
  const mesh = await Harness.start([board], { faults: false });
  const link = await slowLink(new URL(mesh.addresses[0]).host, shape);
  const client = new Client({
    addresses: `http://${link.address}`,
    socket: WebSocket,
    retryFor: 0,
  });
  t.after(() => {
    client.close();
    link.cut();
    return mesh.close();
  });
  await client.call("board.Touch", "k");
  return { mesh, client };
}

test("a result that changes faster than the link carries stays recent", async (t) => {
  const { mesh, client } = await start(t, { delay: 100, bitsPerSecond: 1.6e6 });
  const writer = setInterval(() => mesh.call("board.Touch", "k").catch(() => {}), 200);
  t.after(() => clearInterval(writer));
  const end = Date.now() + 20_000;
  let behind = 0;
  let wroteAt;
  for await (const { at, moves } of client.watch("board.Get", "k", 100_000)) {
    behind = Math.max(behind, Date.now() - at);
    if (moves.length > 0) break;
    if (Date.now() < end) continue;
    wroteAt = Date.now();
    await client.call("board.Move", "k", 1);
  }
  t.diagnostic(
    `at most ${behind} ms behind; the viewer saw its write after ${Date.now() - wroteAt} ms`,
  );
  assert(behind < 6000);
});

test("a drag is saved in order, without a round trip for each call", async (t) => {
  const { client } = await start(t, { delay: 100, bitsPerSecond: 1.6e6 });
  const calls = [];
  for (let x = 0; x < 300; x++) {
    await sleep(16);
    calls.push(client.call("board.Move", "k", x));
  }
  const releasedAt = Date.now();
  assert.deepEqual(
    await Promise.all(calls),
    calls.map((_, x) => x + 1),
  );
  t.diagnostic(`saved ${Date.now() - releasedAt} ms after the drag`);
  assert(Date.now() - releasedAt < 10_000);
});

test("a link that needs 40 s for one reply is not taken for dead", async (t) => {
  const { client } = await start(t, { delay: 150, bitsPerSecond: 100_000 });
  assert.equal((await client.call("board.Get", "k", 500_000)).padding.length, 250_000);
});
