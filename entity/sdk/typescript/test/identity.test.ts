import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Entity, entity } from "meshnode";
import { WebSocket } from "ws";
import { start } from "./mesh.js";
import { inBrowser, withGlobals } from "./sockets.js";

const log = entity("log", {
  state: { entries: [] as [number, string][] },
  methods: {
    Add(ctx, { n }: { n: number }) {
      ctx.state.entries.push([n, `${ctx.caller.name}/${ctx.caller.claims?.org}`]);
    },
  },
  queries: { All: (ctx) => ctx.state.entries, Who: (ctx) => ctx.caller.name },
});

/** Starts a node with an open port, on which users may call the methods of these tests. */
async function startOpen(t: TestContext, ...kinds: Entity[]) {
  const dir = mkdtempSync(`${tmpdir()}/policy-`);
  t.after(() => rmSync(dir, { recursive: true }));
  const methods = ["log.Add", "log.Who", "doc.Get", "team.Has"];
  writeFileSync(
    `${dir}/policy.yaml`,
    JSON.stringify({
      rules: [
        { role: "user", methods, keys: ["*"], claims: { scope: "docs:read" } },
        { callers: ["app@*"], methods },
      ],
    }),
  );
  const mesh = await start(t, kinds, { policy: `${dir}/policy.yaml`, faults: false });
  const tokenOf = async (name: string): Promise<string> => {
    const [sub, org] = name.split("/");
    const body = JSON.stringify({ sub, org, scope: "openid docs:read" });
    return (
      await (await fetch(`${mesh.addresses[0]}/v1/dev/token`, { method: "POST", body })).json()
    ).token;
  };
  return { mesh, tokenOf, addresses: mesh.addresses };
}

test("on a server, each call has its own user, and never the rights of the process", async (t) => {
  const { addresses, tokenOf } = await startOpen(t, log);
  const request = new AsyncLocalStorage<any>();
  const shared = new Client({ addresses, token: () => request.getStore() });
  const own = new Client({ addresses });
  await own.call("log.Who", "k");
  const forms = [
    (token: any) => request.run(token, () => shared.call("log.Who", "k")),
    (token: any) => own.withToken(token).call("log.Who", "k"),
    (token: any) => new Client({ addresses, token: () => token }).call("log.Who", "k"),
  ];
  const names = Array.from({ length: 100 }, (_, i) => `user${i % 3}`);
  const tokens = await Promise.all(names.map(tokenOf));
  const watch = request.run(tokens[0], () => shared.watch("log.Who", "k")).updates();
  t.after(() => watch.return());
  assert.deepEqual((await watch.next()).value, { type: "result", result: "user0", reset: false });
  for (const call of forms) {
    assert.deepEqual(await Promise.all(tokens.map(call)), names);
    const forged = tokens[0]!.replace(/[^.]*$/, "AAAA");
    for (const token of [null, undefined, "", "garbage", forged])
      await assert.rejects(call(token), { status: 401 });
  }
  await assert.rejects(new Client({ addresses, token: undefined }).call("log.Who", "k"), {
    status: 401,
  });
  assert.match(
    await (await fetch(`${addresses[0]}/metrics`)).text(),
    /^meshnode_http_sockets\S* 2$/m,
  );
});

test("a server's ordered socket lends nobody the token of a concurrent request", async (t) => {
  const { addresses, tokenOf } = await startOpen(t, log);
  const request = new AsyncLocalStorage<any>();
  const ann = await tokenOf("ann");
  const forged = ann.replace(/[^.]*$/, "AAAA");
  for (const tokens of [
    [ann, undefined],
    [undefined, ann],
    [ann, forged],
    [forged, ann],
  ]) {
    const client = new Client({
      addresses,
      socket: WebSocket,
      retryFor: 300,
      token: () => request.getStore(),
    });
    const outcomes = await Promise.allSettled(
      tokens.map((token, i) => request.run(token, () => client.call("log.Who", `k${i}`))),
    );
    client.close();
    assert.equal(outcomes[1 - tokens.indexOf(ann)]!.status, "rejected");
  }
});

test("a server with a browser's globals shares no token between its requests", async (t) => {
  const { addresses, tokenOf } = await startOpen(t, log);
  const request = new AsyncLocalStorage<any>();
  const options = { addresses, token: () => request.getStore() };
  const callersOf = async (client: Client) => {
    t.after(() => client.close());
    const callAs = async (name: string) =>
      request.run(await tokenOf(name), () => client.call("log.Who", "k"));
    return [await callAs("ann"), await callAs("bob")];
  };
  const callers = {
    emulatedDom: await callersOf(withGlobals(options, { document: {} })),
    edgeServer: await callersOf(inBrowser(options, { importScripts: {} })),
    webWorker: await callersOf(inBrowser(options, { importScripts: {}, location: {} })),
  };
  assert.deepEqual(callers, {
    emulatedDom: ["ann", "bob"],
    edgeServer: ["ann", "bob"],
    webWorker: ["ann", "ann"], // A browser keeps its token.
  });
});

test("a browser's calls keep their user and their order through switches, failures and cuts", async (t) => {
  const { mesh, addresses, tokenOf } = await startOpen(t, log);
  await Promise.all(Array.from({ length: 8 }, (_, seed) => checkSeed(seed + 1)));

  async function checkSeed(seed: number) {
    let state = seed * 7919;
    const draw = (n: number) => {
      state = (state * 48_271) % 2_147_483_647;
      return state % n;
    };
    const users = [`ann${seed}/acme`, `ann${seed}/beta`, `bob${seed}/acme`, null];
    let user = users[0]! as string | null;
    let failures = 0;
    let cut = () => {};
    class Flaky extends WebSocket {
      override send(text: string) {
        cut = () => this.terminate();
        super.send(text);
      }
    }
    const client = inBrowser({
      addresses,
      socket: Flaky,
      retryFor: 60_000,
      token() {
        if (failures > 0 && failures--) throw new Error("offline");
        return user && tokenOf(user);
      },
    });
    const calls: { user: string | null; outcome: Promise<string> }[] = [];
    let sinceSwitch = 0;
    for (let step = 0; step < 90; step++) {
      const action = draw(30);
      if (action === 0 && step < 60) {
        user = users[draw(users.length)]!;
        sinceSwitch = calls.length;
        void client.refreshToken();
      } else if (action === 1) {
        await Promise.all(calls.slice(-1).map(({ outcome }) => outcome));
        failures = 1 + draw(2);
        void client.refreshToken();
      } else if (action === 2) {
        cut();
      } else if (action < 12) {
        await sleep(draw(10));
      } else {
        const request = { n: calls.length, padding: " ".repeat(action === 12 ? 20_000 : 0) };
        calls.push({
          user,
          outcome: client.call("log.Add", `k${seed}`, request).then(
            () => "ok",
            (error) => error.outcome,
          ),
        });
      }
    }
    const outcomes = await Promise.all(calls.map(({ outcome }) => outcome));
    client.close();
    const entries: [number, string][] = await mesh.call("log.All", `k${seed}`);
    for (const [n, ranAs] of entries)
      assert.equal(ranAs, calls[n]!.user, `seed ${seed}, call ${n}`);
    const ordered = entries.map(([n]) => n).filter((n) => outcomes[n] !== "unknown");
    assert.deepEqual(
      ordered,
      [...outcomes.keys()].filter((n) => outcomes[n] === "ok"),
      `seed ${seed}`,
    );
    if (user) assert.deepEqual([...new Set(outcomes.slice(sinceSwitch))], ["ok"], `seed ${seed}`);
  }
});

test("a user's calls all run in order, each in its organization, through switches and cuts", async (t) => {
  const { mesh, addresses, tokenOf } = await startOpen(t, log);
  await Promise.all(Array.from({ length: 8 }, (_, seed) => checkSeed(seed + 1)));

  async function checkSeed(seed: number) {
    let state = seed * 7919;
    const draw = (n: number) => {
      state = (state * 48_271) % 2_147_483_647;
      return state % n;
    };
    let user = `ann${seed}/0`;
    const sockets: WebSocket[] = [];
    class Flaky extends WebSocket {
      override send(text: string) {
        sockets.push(this);
        super.send(text);
      }
    }
    const token = () => tokenOf(user);
    const client = inBrowser({ addresses, socket: Flaky, retryFor: 60_000, token });
    t.after(() => client.close());
    const want: [number, string][] = [];
    const calls = [];
    for (let step = 0; step < 120; step++) {
      const action = draw(20);
      if (action < 2) {
        user = `ann${seed}/${draw(3)}`;
        void client.refreshToken();
      } else if (action === 2) {
        sockets.at(-1)?.terminate();
      } else if (action < 8) {
        await sleep(draw(10));
      } else {
        const request = { n: want.length, padding: " ".repeat(action === 8 ? 20_000 : 0) };
        want.push([request.n, user]);
        calls.push(client.call("log.Add", `k${seed}`, request));
      }
    }
    await Promise.all(calls);
    assert.deepEqual(await mesh.call("log.All", `k${seed}`), want, `seed ${seed}`);
  }
});

test("pipelined calls keep their order when the node refuses some", async (t) => {
  const { mesh, addresses, tokenOf } = await startOpen(t, log);
  let skipped = 0;
  let sent = 0;
  class Refused extends WebSocket {
    /** The node refuses an unknown parameter, which the client is to take for an overload. */
    override send(text: string) {
      super.send(
        text.replace(/"params":\{/g, (params) => (++sent % 17 ? params : `${params}"no":"1",`)),
      );
    }

    override emit(event: string, ...args: any[]): boolean {
      if (event !== "message") return super.emit(event, ...args);
      if (`${args[0]}`.includes('"skipped"')) skipped++;
      return super.emit(event, `${args[0]}`.replaceAll(/"status":40\d/g, '"status":503'), false);
    }
  }
  const client = inBrowser({ addresses, socket: Refused, token: await tokenOf("ann") });
  t.after(() => client.close());
  const numbers = Array.from({ length: 60 }, (_, n) => n);
  await Promise.all(numbers.map((n) => client.call("log.Add", "k", { n })));
  assert.deepEqual(
    (await mesh.call("log.All", "k")).map(([n]: number[]) => n),
    numbers,
  );
  assert(skipped > 0);
});

for (const storage of ["durable", "memory"] as const) {
  test(`a user who is invited after a secret was removed does not get it: ${storage}`, async (t) => {
    let beforeCheck: (() => Promise<void>) | undefined;
    const team = entity("team", {
      state: { open: false },
      methods: { Invite: (ctx) => (ctx.state.open = true) },
      queries: { Has: (ctx) => ctx.state.open },
    });
    const doc = entity("doc", {
      storage,
      state: { text: "" },
      methods: { Set: (ctx, text: string) => (ctx.state.text = text) },
      queries: {
        Get: (ctx) => ctx.state.text,
        async Authorize(ctx): Promise<boolean> {
          await beforeCheck?.();
          return await ctx.query("team.Has", ctx.key);
        },
      },
    });
    const { mesh, tokenOf } = await startOpen(t, team, doc);
    const ann = mesh.withToken(await tokenOf("ann"));
    const reads = {
      call: () => ann.call("doc.Get", "call"),
      async watch() {
        for await (const text of ann.watch("doc.Get", "watch")) return text;
      },
    };
    for (const [key, read] of Object.entries(reads)) {
      await mesh.call("doc.Set", key, "secret");
      const paused = new Promise<() => void>((reached) => {
        beforeCheck = () => new Promise((resume) => reached(resume));
      });
      const text = read();
      const resume = await paused;
      beforeCheck = undefined;
      await mesh.call("doc.Set", key, "public");
      await mesh.call("team.Invite", key);
      resume();
      assert.equal(await text, "public");
    }
  });
}

for (const via of ["ctx", "client"]) {
  test(`a nested query through ${via} reveals nothing from after a revocation`, async (t) => {
    let reached!: (resume: () => void) => void;
    const paused = new Promise<() => void>((resolve) => {
      reached = resolve;
    });
    const doc = entity("doc", {
      state: { text: "public" },
      methods: { Set: (ctx, text: string) => (ctx.state.text = text) },
      queries: {
        Authorize: (ctx) => ctx.state.text === "public",
        async Get(ctx): Promise<string> {
          if (ctx.caller.role !== "user") return ctx.state.text;
          await new Promise<void>((resume) => reached(resume));
          return await (via === "ctx" ? ctx.query("doc.Get", "k") : mesh.call("doc.Get", "k"));
        },
      },
    });
    const { mesh, tokenOf } = await startOpen(t, doc);
    const text = mesh.withToken(await tokenOf("ann")).call("doc.Get", "k");
    const resume = await paused;
    await mesh.call("doc.Set", "k", "secret");
    resume();
    await assert.rejects(text, { status: 403 });
  });
}

test("a list that grows by its limit has no gaps while rows move", async (t) => {
  const row = entity("row", {
    state: { rank: 0 },
    indexes: { rank: (state) => state.rank },
    methods: { Set: (ctx, rank: number) => (ctx.state.rank = rank) },
  });
  const mesh = await start(t, [row]);
  for (let first = 30, limit = 5; limit <= 20; limit += 5) {
    for (const end = first - 5; first > end; first--)
      await mesh.call("row.Set", `k${first}`, first);
    for await (const { entities } of mesh.watchFind("row", "rank", { limit })) {
      const ranks = entities.map(({ value }) => value);
      assert.deepEqual(
        ranks,
        Array.from({ length: limit }, (_, i) => ranks[0]! + i),
      );
      if (ranks[0] === first) break;
      await mesh.call("row.Set", `k${first}`, first); // It moves every border.
    }
  }
});
