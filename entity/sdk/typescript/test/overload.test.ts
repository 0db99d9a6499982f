import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { CallError, ClientOptions } from "meshnode";
import { scripted } from "./sockets.js";

const rejection = {
  status: 429,
  code: "ResourceExhausted",
  outcome: "not-executed",
  retry_after_ms: 50,
};
const failure = { status: 503, code: "Unavailable", outcome: "not-executed" };
const interruption = { status: 503, code: "Unavailable", outcome: "unknown" };

for (const transport of ["HTTP", "socket"]) {
  /** Returns a client whose attempts fail with the problem that `node.answer` returns. */
  function setUp(t: TestContext, options: ClientOptions = {}) {
    t.mock.method(performance, "now", () => Date.now());
    const overHttp = transport === "HTTP" ? { socket: false, addresses: "http://a" } : {};
    const script = scripted(t, { ...overHttp, ...options });
    const node = {
      attempts: [] as number[], // their times
      answer: (_key: string): { status: number } | undefined => rejection,
    };
    const attempt = (key: string) => {
      node.attempts.push(Date.now());
      return node.answer(key);
    };
    script.node.answer = ({ key }) => {
      const error = attempt(key);
      return error ? { error } : { reply: 1 };
    };
    t.mock.method(globalThis, "fetch", async (url: string) => {
      const problem = attempt(new URL(url).searchParams.get("key")!);
      const headers = { "content-type": "application/problem+json" };
      return problem
        ? new Response(JSON.stringify(problem), { status: problem.status, headers })
        : new Response("1");
    });
    let keys = 0;
    const call = (key = `k${keys++}`): Promise<1 | CallError> =>
      script.client.call("c.Add", key).catch((error) => error);
    const burst = (calls: number) => Promise.all(Array.from({ length: calls }, () => call()));
    return { node, call, burst, advance: script.advance };
  }

  test(`${transport}: five times the capacity causes a tenth more attempts`, async (t) => {
    const { node, burst, advance } = setUp(t);
    let room = 0;
    node.answer = () => (room-- > 0 ? undefined : rejection);
    const bursts = [];
    for (let i = 0; i < 200; i++) {
      room = 2;
      bursts.push(burst(10));
      await advance(10);
    }
    await advance(2000);
    const results = (await Promise.all(bursts)).flat();
    const amplification = node.attempts.length / results.length;
    assert(amplification > 1.09 && amplification < 1.11, `${amplification} attempts per call`);
    const { status, code, outcome, retryAfter } = results.find((r) => r !== 1) as CallError;
    assert.deepEqual(
      [status, code, outcome, retryAfter],
      [429, "ResourceExhausted", "not-executed", 50],
    );
  });

  test(`${transport}: retries are spread over one to two times the delay`, async (t) => {
    const { node, burst, advance } = setUp(t, { retryBudget: Infinity });
    const slowRejection = { ...rejection, retry_after_ms: 500 };
    node.answer = () => (node.attempts.length <= 200 ? slowRejection : undefined);
    const [results] = await Promise.all([burst(200), advance(1100)]);
    assert(results.every((result) => result === 1));
    const waits = node.attempts.slice(200).map((time) => time - node.attempts[0]!);
    assert(waits[0]! >= 500 && waits[0]! < 600 && waits.at(-1)! > 900, `${waits}`);
  });

  test(`${transport}: a batch that takes longer than retryFor completes`, async (t) => {
    const { node, burst, advance } = setUp(t, { retryFor: 3000 });
    let room = 0;
    node.answer = () => (room-- > 0 ? undefined : rejection);
    const batch = burst(400);
    for (let i = 0; i < 200; i++) {
      room = 5;
      await advance(100);
    }
    assert.equal((await batch).filter((result) => result !== 1).length, 0);
  });

  test(`${transport}: a batch outlasts long delays, also within its budget`, async (t) => {
    const { node, burst, advance } = setUp(t);
    t.mock.method(Math, "random", () => 0.9); // waits of 9.5 s
    let room = 0;
    node.answer = () => (room-- > 0 ? undefined : { ...rejection, retry_after_ms: 5000 });
    const batch = burst(4);
    for (let i = 0; i < 30; i++) {
      room = 1;
      await advance(1000);
    }
    assert.deepEqual(await batch, [1, 1, 1, 1]);
  });

  test(`${transport}: other calls do not keep a rejected one retrying`, async (t) => {
    const { node, call, advance } = setUp(t, { retryFor: 3000 });
    node.answer = (key) => (key === "hot" ? rejection : undefined);
    const rejected = call("hot");
    for (let i = 0; i < 40; i++) {
      await advance(100);
      void call();
    }
    const result = await Promise.race([rejected, "still retrying"]);
    assert.equal((result as CallError).status, 429);
  });

  test(`${transport}: a lone call is retried for as long as it may`, async (t) => {
    const { node, call, advance } = setUp(t);
    t.mock.method(Math, "random", () => 0); // the shortest waits
    node.answer = () => (Date.now() - node.attempts[0]! < 14_000 ? rejection : undefined);
    const [result] = await Promise.all([call(), advance(15_000)]);
    assert.equal(result, 1);
  });

  test(`${transport}: a spent budget does not stop a failover`, async (t) => {
    const { node, call, burst, advance } = setUp(t, { retryBudget: 0 });
    const answers: Record<string, { status: number }[]> = {
      failed: [failure, failure],
      unresolved: [interruption, rejection],
      rejected: [rejection],
    };
    node.answer = (key) => (key in answers ? answers[key]!.shift() : rejection);
    void burst(20);
    await advance(10);
    const [results] = await Promise.all([
      Promise.all(Object.keys(answers).map((key) => call(key))),
      advance(),
    ]);
    assert.deepEqual(
      results.map((result) => result === 1),
      [true, true, false],
    );
  });
}

test("a queue that keeps growing is bounded", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const replies: (() => void)[] = [];
  const fetch = () =>
    new Promise<Response>((resolve) => replies.push(() => resolve(new Response("1"))));
  const { client, advance } = scripted(t, { socket: false, addresses: "http://a", fetch });
  const statuses: number[] = [];
  const burst = (calls: number) => {
    for (let i = 0; i < calls; i++)
      client.call("c.Add", "k").catch((error) => statuses.push(error.status));
    return advance(10);
  };
  await burst(12_000);
  replies.shift()!();
  await advance(10);
  now += 6000;
  await burst(3);
  assert.deepEqual(statuses, [429, 429]);
});
