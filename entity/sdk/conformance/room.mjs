// The app of cases/users.json in JavaScript. In its requests, a user's name stands for their
// connection.
import { entity } from "meshnode";
import { serve } from "meshnode/node";

const sendWith = (operation) => async (ctx, events) => {
  for (const [event, audience] of events) {
    for (const selector of Object.values(audience)) {
      if (selector.connection) {
        selector.connection = (await ctx.presence()).find(
          ({ user }) => user === selector.connection,
        )?.connection;
      }
    }
    await ctx[operation](event, audience);
  }
};

await serve(
  entity("room", {
    state: { admitted: {}, seen: [] },
    participants: { Whisper: { to: "room" } },
    methods: {
      Caller: ({ caller }) => [caller.name, caller.role, caller.verified, caller.claims.orgs],
      Admit: (ctx, admitted) => {
        ctx.state.admitted = admitted;
      },
      Publish: sendWith("publish"),
      Emit: sendWith("emit"),
      Whisper: (_ctx, _request, { to }) => to.Publish([[1, { to: { user: "alice" } }]]),
      PresenceChanged: async (ctx) => {
        ctx.state.seen = (await ctx.presence()).map(({ user }) => user).sort();
      },
    },
    queries: {
      Authorize: (ctx) => ctx.state.admitted[ctx.caller.claims.sub] ?? true,
      Here: async (ctx) =>
        Object.fromEntries((await ctx.presence()).map(({ user, value }) => [user, value])),
      Seen: (ctx) => ctx.state.seen,
    },
  }),
);
