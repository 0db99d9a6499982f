import assert from "node:assert/strict";
import { test } from "node:test";
import { entry, jwt, notice, scripted } from "./sockets.js";

const outcome = (call: Promise<unknown>) =>
  call.catch((error) => `${error.status} ${error.outcome}`);

function collect(notices: AsyncIterable<unknown>) {
  const seen: any[] = [];
  return {
    seen,
    done: outcome(
      (async () => {
        for await (const notice of notices) seen.push(notice);
      })(),
    ),
  };
}

test("a lost call is resent with its id, and a later method does not overtake it", async (t) => {
  const { client, at, advance } = scripted(t);
  const calls = [
    client.call("c.Add", "k", 1),
    client.call("c.Set", "k", 2),
    client.call("c.Add", "other", 3),
  ].map(outcome);
  await advance();
  assert.deepEqual(
    at(0)
      .sent("call")
      .map((call) => `${call.request} ${call.follows}`),
    ["1 false", "2 true", "3 false"],
  );
  at(0).say(
    { id: 3, reply: null, absent: true },
    { error: { status: 503, outcome: "not-executed" } },
  );
  await advance();
  const lost = at(0)
    .sent("call")
    .filter((call) => call.key === "k");
  assert.equal(at(1).url, "wss://b/v1/connect");
  assert.deepEqual(at(1).sent("hello"), at(0).sent("hello"));
  assert.deepEqual(
    at(1).sent("call"),
    lost.map((call) => ({ ...call, params: { ...call.params, retry: "true" } })),
  );
  at(1).say({ id: 1, error: { status: 412, outcome: "not-executed" } }); // the kind is not durable
  await advance();
  at(1).say({ id: 2, reply: 2 });
  assert.deepEqual(await Promise.all(calls), ["0 unknown", 2, undefined]);
});

test("a method that times out in the queue is not executed, and keeps the order of the others", async (t) => {
  const { client, at, advance } = scripted(t);
  const calls = [undefined, 100, undefined].map((timeout) =>
    outcome(
      client.call("c.Add", "k", timeout ? "too long for a socket".repeat(999) : 1, { timeout }),
    ),
  );
  await advance();
  assert.equal(at(0).sent("call").length, 2);
  client.close();
  assert.deepEqual(await Promise.all(calls), ["499 unknown", "504 not-executed", "499 unknown"]);
  assert.equal(at(0).readyState, 3);
});

test("known queries and started streams do not hold up an entity's calls", async (t) => {
  const { client, at, advance } = scripted(t);
  void outcome(client.workflow("c", "k").result());
  for (let i = 0; i < 3; i++) void outcome(client.call("c.Get", "k"));
  collect(client.stream("c.Generate", "k"));
  void outcome(client.call("c.Add", "k"));
  for (const line of [
    { id: 2, reply: 0, query: true },
    { id: 5, chunk: 1 },
  ]) {
    await advance().then(() => at(0).say(line));
  }
  await advance();
  assert.equal(at(0).sent("call").length, 6);
});

test("a move keeps the old socket until its calls have ended and its subscriptions have reopened", async (t) => {
  const { client, at, advance } = scripted(t);
  const subscription = client.subscribe("c", "k", { presence: 0 });
  const { seen } = collect(subscription);
  await advance();
  const call = client.call("c.Add", "k");
  await advance();
  for (let i = 1; i <= 100; i++) subscription.setPresence(i);
  await advance();
  assert.deepEqual(at(0).sent("presence"), [1, 100]);
  at(0).say(
    notice(1, "open", { id: "e1" }),
    notice(1, "presence", { reset: true, set: [entry("x"), entry("y")] }),
    { move: true },
    notice(1, "event", { id: "e2" }),
  );
  await advance();
  at(0).say({ id: 2, reply: 7 });
  assert.equal(await call, 7);
  assert.deepEqual(at(1).sent("subscribe"), [{ kind: "c", key: "k", after: "e1", presence: 100 }]);
  assert.deepEqual([at(0).readyState, at(0).sent("cancel")], [1, []]);
  at(1).say(
    notice(1, "open", { id: "e1" }),
    notice(1, "presence", { reset: true, set: [entry("y")] }),
  );
  await advance();
  assert.equal(at(0).readyState, 3);
  assert.deepEqual(seen.slice(3), [
    { type: "presence", presence: [entry("y")], set: [entry("y")], left: ["x"] },
  ]);
});

test("a slow subscriber resumes after the last event that fitted its queue", async (t) => {
  const { client, at, advance } = scripted(t);
  const subscription = client.subscribe("c", "k");
  void subscription.next();
  await advance();
  for (let i = 1; i <= 12; i++) {
    at(0).say(notice(1, "event", { id: `e${i}`, data: "x".repeat(1 << 20) }));
  }
  collect(subscription);
  await advance();
  assert.equal(at(0).sent("subscribe")[1].after, "e9");
});

test("only an unanswered ping ends a quiet socket, and reconnects back off", async (t) => {
  const { client, node, sockets, advance } = scripted(t);
  await advance();
  assert.equal(sockets.length, 0);
  collect(client.subscribe("c", "k"));
  await advance(30_000);
  assert.equal(sockets.length, 1);
  node.pongs = false;
  await advance(11_000);
  assert.equal(sockets.length, 2);
  node.hello = { error: { status: 503 } };
  t.mock.method(Math, "random", () => 0.5);
  await advance(40_000);
  assert(sockets.length > 10 && sockets.length < 22, `${sockets.length} sockets`);
});

test("a socket renews its token before it expires, although the function fails once", async (t) => {
  let asked = 0;
  const { client, node, at, advance } = scripted(t, {
    token: async () => (++asked === 2 ? assert.fail() : jwt({ jti: asked })),
  });
  node.hello = { hello: { expires_in: 8 } };
  const { done } = collect(client.subscribe("c", "k"));
  await advance(7000);
  assert.deepEqual(at(0).sent("token"), [jwt({ jti: 3 })]);
  node.hello = { error: { status: 401 } };
  at(0).say(node.hello);
  await advance(3000);
  assert.equal(at(1).sent("hello")[0].token, jwt({ jti: 4 }));
  assert.equal(await done, "401 not-executed");
});

test("a browser's HTTP shares a token, and renews it before its expiry and once after a refusal", async (t) => {
  let [asked, status] = [0, 200];
  const { client, advance } = scripted(t, {
    socket: false,
    token: () => `${++asked}.${btoa(JSON.stringify({ exp: Date.now() / 1000 + 4 }))}.`,
  });
  t.mock.method(
    globalThis,
    "fetch",
    async () =>
      new Response("{}", { status, headers: { "content-type": "application/problem+json" } }),
  );
  await Promise.all([client.call("c.Add", "k"), client.call("c.Add", "k"), advance(3000)]);
  assert.equal(asked, 1);
  await client.call("c.Add", "k");
  assert.equal(asked, 2);
  status = 401;
  const [refusal] = await Promise.all([outcome(client.call("c.Add", "k")), advance()]);
  assert.deepEqual([refusal, asked], ["401 not-executed", 3]);
});
