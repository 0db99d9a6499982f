// Each server is behind nginx, and calls a node whose port is open.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { entity } from "meshnode";
import { Harness } from "meshnode/testing";

const profile = entity("profile", {
  state: {},
  methods: {},
  queries: { Who: (ctx) => ctx.caller.name },
});
const mesh = await Harness.start([profile], { policy: "policy.yaml", faults: false });
after(() => mesh.close());
const [address] = mesh.addresses;
const env = {
  ...process.env,
  MESHNODE_HTTP: address,
  NEXT_TELEMETRY_DISABLED: "1",
  PYTHONDONTWRITEBYTECODE: "1",
};
const names = Array.from({ length: 100 }, (_, i) => `user${i}`);
const tokens = await Promise.all(
  names.map(async (sub) => {
    const response = await fetch(`${address}/v1/dev/token`, {
      method: "POST",
      body: JSON.stringify({ sub }),
    });
    return (await response.json()).token;
  }),
);

async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  server.close();
  return port;
}

/** Returns a function that reads the output. */
function run(t, command, port) {
  const child = spawn("sh", ["-c", `exec ${command}`], { env: { ...env, PORT: port } });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
  t.after(() => child.kill());
  return () => output;
}

async function socketAnswers() {
  const metrics = await (await fetch(`${address}/metrics`)).text();
  return Number(/^meshnode_http_socket_answers_total.*200.* (\d+)$/m.exec(metrics)?.[1] ?? 0);
}

async function check(t, command, { usesSocket = true } = {}) {
  const [back, front] = await Promise.all([freePort(), freePort()]);
  writeFileSync(
    "nginx.conf",
    `daemon off; pid nginx${front}.pid; events {}
    http { access_log off; server { listen 127.0.0.1:${front}; location / { proxy_pass http://127.0.0.1:${back}; } } }`,
  );
  run(t, "nginx -p . -c nginx.conf -e stderr");
  const output = run(t, command, back);
  const visit = async (token) => {
    const response = await fetch(`http://127.0.0.1:${front}/`, {
      headers: token === undefined ? {} : { cookie: `token=${token}` },
    });
    return /\[(\w+)\]/.exec(await response.text())?.[1];
  };
  for (let tries = 0; (await visit(tokens[0]).catch(() => {})) !== names[0]; tries++) {
    assert(tries < 300, output());
    await sleep(100);
  }
  const before = await socketAnswers();
  const visitors = [undefined, "", "garbage"];
  for (let round = 0; round < 3; round++) {
    assert.deepEqual(await Promise.all([...tokens, ...visitors].map(visit)), [
      ...names,
      "401",
      "401",
      "401",
    ]);
  }
  assert.doesNotMatch(output(), /Error|Traceback|Unclosed/);
  assert.equal((await socketAnswers()) > before, usesSocket);
}

test("Express", (t) => check(t, "node express.js", { usesSocket: false }));

test("Next.js, without any configuration", async (t) => {
  const next = "node_modules/.bin/next";
  await promisify(execFile)(next, ["build"], { env });
  await check(t, `${next} start -H 127.0.0.1`);
});

for (const bin of process.env.FRAMEWORK_PYTHONS.split(":")) {
  for (const workers of ["--threads 32", "-k gevent"]) {
    test(`Django with ${workers} in ${bin}`, (t) =>
      check(t, `${bin}/gunicorn ${workers} -w 2 -b 127.0.0.1:$PORT django_app:app`));
  }
  test(`FastAPI in ${bin}`, (t) =>
    check(t, `${bin}/uvicorn --port $PORT fastapi_app:app`, { usesSocket: false }));
}
