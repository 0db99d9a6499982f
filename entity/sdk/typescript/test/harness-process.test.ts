import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { entity } from "meshnode";
import { Harness } from "meshnode/testing";

test("a missing or wrong binary says what to install", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "harness-"));
  const original = process.env.MESHNODE_BINARY ?? "";
  t.after(() => {
    process.env.MESHNODE_BINARY = original;
    rmSync(dir, { recursive: true });
  });
  const x = entity("x", { state: 0, methods: { Get() {} } });
  const binary = join(dir, "meshnode");
  process.env.MESHNODE_BINARY = binary;
  await assert.rejects(Harness.start(x), /cannot be run .*npm install/);
  for (const [script, error] of [
    ["exit 2", /an older version.*npm install/],
    ["echo hello", /another program.*npm install/],
    [`echo '{"harness":{"protocol":1,"version":"v0.0.1"}}'`, /is v0.0.1.*npm install/],
  ] as const) {
    writeFileSync(binary, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    await assert.rejects(Harness.start(x), error);
  }
});

test("a breakpoint outlasts its handler's timeout", () => {
  const output = execFileSync(process.execPath, ["test/breakpoint.mjs", "3"], {
    stdio: "pipe",
    timeout: 120_000,
  });
  assert.match(String(output), /pauses: 1, reply: 1/);
});

test("no node outlives a killed runner", async (t) => {
  const script = `
    import { entity } from "meshnode";
    import { Harness } from "meshnode/testing";
    const Hang = () => new Promise(() => console.log(mesh.addresses[0]));
    const x = entity("x", { state: 0, timeouts: { Hang: "5m" }, methods: { Hang } });
    const mesh = await Harness.start(x);
    await mesh.call("x.Hang", "k");`;
  const runner = spawn(process.execPath, ["--input-type=module", "-e", script]);
  t.after(() => runner.kill("SIGKILL"));
  const address = String(await once(runner.stdout, "data")).trim();
  const isListening = () =>
    fetch(address).then(
      () => true,
      (error) => error.cause?.code !== "ECONNREFUSED",
    );
  await fetch(address);
  runner.kill("SIGKILL");
  while (await isListening()) await sleep(20);
});
