import assert from "node:assert/strict";
import { test } from "node:test";
import { EntityError, entity } from "meshnode";
import { start } from "./mesh.js";

// #region recipe
const email = entity("email", {
  state: { owner: "" },
  methods: {
    Claim(ctx, user: string) {
      if (ctx.key !== ctx.key.trim().toLowerCase()) {
        throw new EntityError(400, "want a trimmed, lowercase address");
      }
      if (ctx.state.owner) throw new EntityError(409, "the address is taken");
      ctx.state.owner = user;
    },
    Release: (ctx) => ctx.delete(),
  },
});

const user = entity("user", {
  state: { email: "" },
  participants: { SetEmail: { "from?": email, "to?": email } },
  methods: {
    async SetEmail(ctx, _: { from?: string; to?: string }, { from, to }) {
      const address = to?.key ?? "";
      if (address === ctx.state.email) return;
      if ((from?.key ?? "") !== ctx.state.email) {
        throw new EntityError(412, "the address has changed");
      }
      await to?.Claim(ctx.key);
      await from?.Release();
      ctx.state.email = address;
    },
  },
});
// #endregion recipe

/** Makes 18 concurrent attempts, of which exactly one must succeed. */
async function race(attempt: (i: number) => Promise<unknown>): Promise<number> {
  const results = await Promise.allSettled(Array.from({ length: 18 }, (_, i) => attempt(i)));
  const winners = results.flatMap(({ status }, i) => (status === "fulfilled" ? [i] : []));
  assert.equal(winners.length, 1);
  return winners[0]!;
}

test("an email address stays unique", async (t) => {
  const mesh = await start(t, [user, email]);
  const set = (id: number, from: string, to: string) =>
    mesh.call("user.SetEmail", `${id}`, { from, to });
  const owner = await race((i) => set(i, "", "a@x"));
  const next = `${await race((i) => set(owner, "a@x", `${i}@x`))}@x`;
  await race((i) => set(100 + i, "", "a@x"));
  await assert.rejects(set(owner, next, "a@x"), { status: 409 });
  await assert.rejects(set(owner, next, "A@x"), { status: 400 });
  await assert.rejects(set(200, "", next), { status: 409 });
  await set(owner, next, "");
  await race((i) => set(200 + i, "", next));
});
