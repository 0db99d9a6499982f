import assert from "node:assert/strict";
import { test } from "node:test";
import { entity } from "meshnode";
import { Harness } from "meshnode/testing";

test("the harness supplies users and presence, and records audiences", async () => {
  const h = new Harness(
    entity("room", {
      state: {},
      methods: {
        async Say(ctx) {
          ctx.publish(ctx.caller.claims.plan);
          ctx.publish(await ctx.presence(), { to: { user: ctx.caller.name } });
          ctx.publish(3, { except: { connection: undefined } });
          await ctx.emit(4, { except: { connection: ctx.caller.connection } });
          ctx.setTimer("t", "Role", { after: 1 });
        },
        Role: (ctx) => ctx.caller.role,
      },
    }),
  );
  h.caller = { name: "alice", role: "user", claims: { plan: "pro" }, connection: "c" };
  h.presence = [{ connection: "c", user: "alice", value: 1 }];
  await h.call("Say");
  assert.deepEqual(h.events, ["pro", h.presence, 3]);
  assert.deepEqual(h.audiences, [null, { to: { user: "alice" } }, null]);
  assert.deepEqual([h.emitted, h.emittedAudiences], [[4], [{ except: { connection: "c" } }]]);
  assert.equal(await h.fire("t"), "admin");
});

test("a malformed audience never means everyone", async () => {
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
  for (const audience of audiences) {
    for (const operation of ["publish", "emit"] as const) {
      const h = new Harness(
        entity("room", { state: {}, methods: { Say: (ctx) => ctx[operation](1, audience) } }),
      );
      await assert.rejects(h.call("Say"), new RegExp(`ctx.${operation}: `));
    }
  }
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
