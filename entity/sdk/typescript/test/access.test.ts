import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Client, EntityError, entity, workflow } from "meshnode";
import { z } from "zod";
import { captureErrors, start } from "./mesh.js";

// #region recipe
const amount = z.number().int().positive();

const wallet = entity("wallet", {
  state: { members: [] as string[], invited: [] as string[], balance: 0 },
  requests: {
    Invite: z.string(),
    Remove: z.string(),
    Deposit: amount,
    Pay: z.object({ to: z.string(), amount }),
  },
  participants: { Pay: { to: "wallet" } },
  indexes: { balance: (state) => state.balance },
  internal: ["Deposit"], // it would create money
  methods: {
    Open: ({ state, caller }) => state.members.push(caller.name),
    Invite: ({ state }, name) => state.invited.push(name),
    Join({ state, caller }) {
      state.invited = state.invited.filter((name) => name !== caller.name);
      state.members.push(caller.name);
    },
    Remove(ctx, name) {
      ctx.state.members = ctx.state.members.filter((member) => member !== name);
      ctx.state.invited = ctx.state.invited.filter((guest) => guest !== name);
      ctx.publish({ removed: name });
    },
    Deposit(ctx, amount) {
      ctx.state.balance += amount;
    },
    async Pay({ state }, { amount }, { to }) {
      if (state.balance < amount) throw new EntityError(409, "insufficient funds");
      state.balance -= amount;
      await to.Deposit(amount);
    },
  },
  queries: {
    Balance: (ctx) => ctx.state.balance,
    Authorize({ state, caller }, { method, exists, via }) {
      if (method === "Open") return !exists; // anyone may create one
      if (method === "Join") return state.invited.includes(caller.name);
      if (method === "Deposit") return exists && via === "wallet.Pay"; // anyone may pay into it
      return state.members.includes(caller.name);
    },
  },
});
// #endregion recipe

const policy = "test/project/access.yaml";
const denied = { status: 403 };

const agent = entity("agent", {
  state: 0,
  methods: { Evict: (ctx) => ctx.send("wallet.Remove", "a", "alice", { asCaller: true }) },
  queries: {
    Read: (ctx, asCaller: boolean) => ctx.query("wallet.Balance", "a", undefined, { asCaller }),
    Find: (_ctx, asCaller: boolean) =>
      new Client().find("wallet", "balance", { from: 0, query: "Balance", asCaller }),
  },
});

/** Alice has the wallet a with 100, and Bob the empty wallet b. */
async function openWallets(t: TestContext) {
  const mesh = await start(t, [wallet, agent], { policy });
  const [alice, bob] = [mesh.asUser("alice"), mesh.asUser("bob")];
  await alice.call("wallet.Open", "a");
  await bob.call("wallet.Open", "b");
  await mesh.call("wallet.Deposit", "a", 100);
  return { mesh, alice, bob };
}

test("a user pays a stranger, but can neither read nor take", async (t) => {
  const { alice, bob } = await openWallets(t);
  await alice.call("wallet.Pay", "a", { to: "b", amount: 30 });
  await assert.rejects(bob.call("wallet.Open", "a"), denied);
  await assert.rejects(bob.call("wallet.Balance", "a"), denied);
  await assert.rejects(bob.call("wallet.Pay", "a", { to: "b", amount: 1 }), denied);
  await assert.rejects(bob.call("wallet.Pay", "b", { to: "typo", amount: 1 }), denied);
  await assert.rejects(bob.call("wallet.Pay", "b", { to: "a", amount: -9 }), { status: 400 });
  await assert.rejects(bob.call("wallet.Deposit", "b", 1), /is internal/);
  await assert.rejects(bob.send("wallet.Remove", "a", "alice"), denied);
  const page = await bob.find("wallet", "balance", { query: "Balance", limit: 1 });
  assert.deepEqual([page.entities, page.next], [[{ key: "b", value: 30, result: 30 }], ""]);
});

test("a member joins by invitation, and gets no event of the removal", async (t) => {
  const { alice, bob } = await openWallets(t);
  await assert.rejects(bob.call("wallet.Join", "a"), denied);
  await alice.call("wallet.Invite", "a", "bob");
  await bob.call("wallet.Join", "a");
  const [stays, leaves] = [alice.subscribe("wallet", "a"), bob.subscribe("wallet", "a")];
  await Promise.all([stays.next(), leaves.next()]);
  await alice.send("wallet.Remove", "a", "bob");
  assert.deepEqual(((await stays.next()).value as any).data, { removed: "bob" });
  await assert.rejects(leaves.next(), denied);
  await assert.rejects(bob.call("wallet.Join", "a"), denied);
});

test("asCaller applies the user's checks to queries, finds and messages", async (t) => {
  const { mesh, alice, bob } = await openWallets(t);
  assert.equal(await bob.call("agent.Read", "k", false), 100);
  await assert.rejects(bob.call("agent.Read", "k", true), denied);
  assert.equal((await bob.call("agent.Find", "k", false)).entities.length, 2);
  const page = await bob.call("agent.Find", "k", true);
  assert.deepEqual(page.entities, [{ key: "b", value: 0, result: 0 }]);
  await bob.call("agent.Evict", "k");
  await mesh.settle();
  assert.equal(await alice.call("agent.Read", "k", true), 100);
});

test("asCaller fails once the user is no longer the caller", async (t) => {
  const relay = entity("odd", {
    state: 0,
    methods: { Set: (ctx) => ctx.query("agent.Read", "k", true) },
  });
  const mesh = await start(t, [wallet, agent, relay], { policy });
  await assert.rejects(mesh.asUser("eve").call("odd.Set", "k"), { status: 412 });
  const visitor = mesh.asUser("(anonymous)");
  assert.equal(await visitor.call("agent.Read", "k", false), 0);
  await assert.rejects(visitor.call("wallet.Open", "k"), { status: 401 });
});

test("Authorize asks a team, also if that is a participant", async (t) => {
  // #region team
  const team = entity("team", {
    state: { members: [] as string[], bills: 0 },
    methods: { Charge: (ctx) => ++ctx.state.bills },
    queries: { Has: (ctx, name: string) => ctx.state.members.includes(name) },
    internal: ["Has", "Charge"],
  });

  // A note's key is TEAM/ID, so even a new note knows its team.
  const teamOf = (key: string) => key.split("/")[0]!;
  const note = entity("note", {
    state: "",
    participants: { Bill: { payer: team } },
    methods: { Bill: (_ctx, _request: { payer: string }, { payer }) => payer.Charge() },
    queries: {
      Authorize(ctx, { method, request }) {
        if (method === "Bill" && request.payer !== teamOf(ctx.key)) return false;
        return ctx.query("team.Has", teamOf(ctx.key), ctx.caller.name);
      },
    },
  });
  // #endregion team
  const mesh = await start(t, [team, note], { policy });
  await mesh.entity(team, "t").setState({ members: ["alice"], bills: 0 });
  assert.equal(await mesh.asUser("alice").call("note.Bill", "t/1", { payer: "t" }), 1);
  await assert.rejects(mesh.asUser("bob").call("note.Bill", "t/1", { payer: "t" }), denied);
});

test("a query that fails for one match leaves the others", async (t) => {
  captureErrors(t);
  const word = entity("word", {
    state: "" as any,
    indexes: { all: () => 1 },
    methods: { Set: (ctx, value) => (ctx.state = value) },
    queries: { Loud: (ctx) => ctx.state.toUpperCase() },
  });
  const mesh = await start(t, [word]);
  await mesh.call("word.Set", "bad", 1);
  await mesh.call("word.Set", "good", "a");
  const page = await mesh.find("word", "all", { query: "Loud" });
  assert.deepEqual([page.entities.map((match) => match.result), page.incomplete], [["A"], true]);
});

test("an Authorize with a mistake admits nobody, and changes nothing", async (t) => {
  captureErrors(t);
  const mistakes: Record<string, (ctx: any) => any> = {
    changes: (ctx) => ctx.state.list.push(1) > 0,
    writes: (ctx) => Boolean(ctx.map("m").set("k", 1)),
    throws: (ctx) => ctx.state.missing.field,
  };
  const odd = entity("odd", {
    state: { list: [0] },
    methods: { Set: (ctx) => ctx.state.list.push(2) },
    queries: { Authorize: (ctx) => mistakes[ctx.key]!(ctx) },
  });
  const mesh = await start(t, [odd], { policy });
  for (const key of Object.keys(mistakes)) {
    await assert.rejects(mesh.asUser("eve").call("odd.Set", key), { status: 500 });
    assert.equal(await mesh.entity(odd, key).exists(), false);
  }
  // @ts-expect-error
  assert.throws(() => entity("odd", { state: 0, methods: {}, internal: ["Typo"] }), /no such/);
});

test("a run sees who has started it, and who has signaled", async (t) => {
  // #region approval
  const expense = workflow("expense", async (run) => {
    for (;;) {
      const { caller } = await run.signal("approved", { withCaller: true });
      const isOtherManager = caller.claims.job === "manager" && caller.name !== run.caller.name;
      if (isOtherManager) return `approved by ${caller.name}`;
    }
  });
  // #endregion approval
  const mesh = await start(t, [expense], { policy, faults: true });
  const as = (name: string, job: string) => mesh.asUser(name, { job }).workflow(expense, "e");
  await as("alice", "manager").start();
  await assert.rejects(as("alice", "manager").signal("paid"), denied);
  await as("alice", "manager").signal("approved");
  await as("bob", "clerk").signal("approved");
  await as("carol", "manager").signal("approved");
  assert.equal(await mesh.workflow(expense, "e").result(), "approved by carol");
});
