import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Canceled } from "meshnode";
import { Harness } from "meshnode/testing";
import { agent } from "./agent.js";
import { model, services } from "./stand-ins.js";

/** With `faults`, each step runs twice, and the function is replayed as after a crash. */
async function start(t: TestContext, prompt: string) {
  const sent = new Map<string, string>(); // by idempotency key, like a real provider
  t.mock.method(services, "email", async (to: string, key: string) => {
    sent.set(key, to);
    return `emailed ${to}`;
  });
  const mesh = await Harness.start([agent], { faults: true });
  t.after(() => mesh.close());
  const run = mesh.workflow(agent, "turn-1");
  await run.start(prompt);
  return { run, emails: () => [...sent.values()] };
}

async function until(t: TestContext, condition: () => boolean | Promise<boolean>) {
  while (!(await condition())) await setTimeout(10, null, { signal: t.signal });
}

test("tools run in parallel", async (t) => {
  const started = new Set<string>();
  t.mock.method(services, "search", async (query: string) => {
    started.add(query);
    await until(t, () => started.size === 2); // neither ends before both have started
    return `found ${query}`;
  });
  const { run } = await start(t, "search tea and search mugs");
  assert.equal(await run.result(), "found tea, found mugs");
});

test("a reply may contain a binary file", async (t) => {
  const generate = model.doGenerate;
  t.mock.method(model, "doGenerate", async (options: Parameters<typeof generate>[0]) => {
    const reply = await generate(options);
    const data = { type: "data" as const, data: Uint8Array.of(1, 2) };
    reply.content.push({ type: "file", mediaType: "image/png", data });
    return reply;
  });
  const { run } = await start(t, "search tea");
  assert.equal(await run.result(), "found tea");
});

test("two approvals are pending at once, and are answered in any order", async (t) => {
  const { run, emails } = await start(t, "email bob and email eve");
  await until(t, async () => (await run.status()).status === "waiting");
  const { detail = "" } = await run.status();
  assert.match(detail, /approve-call-1/);
  assert.match(detail, /approve-call-2/);
  assert.deepEqual(emails(), []);

  await run.signal("approve-call-2", true);
  await until(t, () => emails().length > 0);
  await run.signal("approve-call-1", false);
  assert.equal(await run.result(), "did not email bob, emailed eve");
  assert.deepEqual(emails(), ["eve"]);
});

test("stopping interrupts the tools, and the model is not called again", async (t) => {
  let searching = false;
  t.mock.method(services, "search", async (_query: string, signal: AbortSignal) => {
    searching = true;
    await once(signal, "abort");
    throw signal.reason;
  });
  const { run, emails } = await start(t, "email bob and search tea");
  await until(t, () => searching);
  const modelCalls = model.doGenerateCalls.length;

  await run.cancel(); // `ai` takes Canceled for a tool's error, and tries to go on
  await assert.rejects(run.result(), Canceled);
  assert.equal(model.doGenerateCalls.length, modelCalls);
  assert.deepEqual(emails(), []);
});

test("no email starts after a stop, even with an approval", async (t) => {
  let asking = false;
  let stopped = false;
  t.mock.method(services, "ask", async () => {
    asking = true;
    await until(t, () => stopped); // succeeds, so the tool goes on
  });
  const { run, emails } = await start(t, "email bob");
  await until(t, () => asking);

  await run.signal("approve-call-1", true);
  await run.cancel();
  stopped = true;
  await assert.rejects(run.result(), Canceled);
  assert.deepEqual(emails(), []);
});
