import assert from "node:assert/strict";
import { test } from "node:test";
import { entity } from "meshnode";
import { start } from "./mesh.js";

test("a handler sees its user, and the harness records audiences", async (t) => {
  const room = entity("room", {
    state: "",
    methods: {
      async Say(ctx) {
        ctx.publish(ctx.caller.claims.plan);
        ctx.publish(await ctx.presence(), { to: { user: ctx.caller.name } });
        ctx.publish(3, { except: { connection: undefined } });
        await ctx.emit(4, { except: { connection: "c" } });
        ctx.setTimer("t", "Role", { after: "1h" });
      },
      Role: (ctx) => (ctx.state = ctx.caller.role),
    },
  });
  const mesh = await start(t, [room], { policy: "test/project/policy.yaml" });
  await mesh.asUser("alice", { plan: "pro" }).call("room.Say", "alice");
  assert.deepEqual(await mesh.entity(room, "alice").events(), [
    { data: 4, transient: true, except: { connection: "c" } },
    { data: "pro" },
    { data: [], to: { user: "alice" } },
    { data: 3 },
  ]);
  await mesh.advance("1h");
  assert.equal(await mesh.entity(room, "alice").state(), "admin");
});

test("a malformed audience never means everyone", async (t) => {
  const selectors = [
    undefined,
    null,
    "alice",
    {},
    { user: undefined },
    { user: "" },
    { user: ["a"] },
    { name: "a" },
    { user: "a", connection: "c" },
  ];
  const audiences: any[] = [
    null,
    "",
    [],
    { user: "a" },
    { to: { connection: undefined } },
    ...selectors.flatMap((s) => [{ to: s }, { except: s }]),
  ];
  const room = entity("room", { state: {}, methods: { Say() {} } });
  const lobby = (await start(t, [room])).entity(room, "lobby");
  for (const audience of audiences) {
    for (const operation of ["publish", "emit"] as const) {
      await assert.rejects(
        lobby.run((ctx) => ctx[operation](1, audience)),
        new RegExp(`ctx.${operation}: `),
      );
    }
  }
  assert.deepEqual(await lobby.events(), []);
});

test("a misplaced or misspelled hook is rejected", () => {
  const f = () => true;
  const mistakes: any[] = [
    { Authorize: f },
    { methods: { Authorize: f } },
    { queries: { authorize: f } },
    { queries: { PresenceChanged: f } },
    { methods: { presenceChanged: f } },
  ];
  for (const mistake of mistakes) {
    assert.throws(() => entity("room", { state: {}, ...mistake }), /Authorize|PresenceChanged/);
  }
  entity("room", {
    state: { open: true },
    methods: { PresenceChanged() {} },
    queries: { Authorize: async (ctx) => ctx.state.open },
  });
  // @ts-expect-error: only true admits
  entity("room", { state: {}, methods: {}, queries: { Authorize: (ctx) => ctx.caller.name } });
});
