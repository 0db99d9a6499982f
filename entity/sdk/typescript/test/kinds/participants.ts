// The compiler checks this file; it never runs.
import { type Client, entity, type Outcome, type Participant } from "meshnode";
import { z } from "zod";
import { stock, typeOf } from "./types.js";

declare module "meshnode" {
  interface Kinds {
    account: typeof account;
    bank: typeof bank;
  }
}

export const account = entity("account", {
  state: 0,
  requests: { Buy: z.object({ items: z.array(z.string()), seller: z.string().transform(Number) }) },
  participants: {
    Transfer: { to: "account", via: "bank" },
    Buy: { items: stock, seller: "account" },
    Total: { of: "account" },
  },
  methods: {
    Deposit: (ctx, amount: number) => (ctx.state += amount),
    async Transfer(_, { amount }: { to: string; via: string; amount: number }, { to, via }) {
      typeOf(await to.Deposit(amount)).is<number>();
      typeOf(await via.Name()).is<any>();
      typeOf(to.key).is<string>();
      // @ts-expect-error: the request is a number
      await to.Deposit("1");
      // @ts-expect-error: there is no such method
      await to.Name();
    },
    async Buy(_, __, handles) {
      typeOf(handles.items).is<Participant<typeof stock>[]>();
      // @ts-expect-error: it is no list
      handles.seller.length;
      // @ts-expect-error: there is no such field
      handles.buyer;
      return handles.items[0]!.Reserve(1);
    },
    Order(ctx) {
      ctx.send("stock.Reserve", "k", 1, { replyTo: "Reserved" });
      // @ts-expect-error: there is no such method
      ctx.send("stock.Reserve", "k", 1, { replyTo: "Reservd" });
      // @ts-expect-error: it is a query
      ctx.send("stock.Reserve", "k", 1, { replyTo: "Balance" });
      // @ts-expect-error: it takes another outcome
      ctx.send("stock.Release", "k", 1, { replyTo: "Reserved" });
    },
    Reserved(_, { reply, error, truncated }: Outcome<number, number>) {
      if (!error) typeOf(reply).is<number | undefined>();
      if (!error && !truncated) typeOf(reply).is<number>();
    },
  },
  queries: {
    Balance: (ctx) => ctx.state,
    async Total(_, __: { of: string[] }, { of }): Promise<number[]> {
      // @ts-expect-error: a query only queries
      await of[0]!.Deposit(1);
      return Promise.all(of.map((other) => other.Balance()));
    },
  },
});

// The two kinds are each other's participants.
export const bank = entity("bank", {
  state: 0,
  participants: { Pay: { to: account } },
  methods: {
    async Pay(_, __: { to: string }, { to }) {
      typeOf(await to.Deposit(1)).is<number>();
    },
  },
  queries: { Name: (ctx) => ctx.key },
});

export async function clients(client: Client<typeof account>) {
  typeOf(
    await client.call("account.Buy", "k", { items: [], seller: "1" }, { independent: true }),
  ).is<number>();
  // @ts-expect-error: the participants are missing
  await client.call("account.Transfer", "k", { amount: 1 });
}

entity("x", {
  state: 0,
  participants: { A: { to: "unlisted" } },
  methods: { A: (_, { n }, { to }) => to.Anything(n) },
});
entity("x", {
  state: 0,
  participants: { A: { to: stock } },
  methods: { A: (_, __, { to }: { to: Participant<typeof stock> }) => to.Level() },
});
// @ts-expect-error: there is no such method
entity("x", { state: 0, participants: { B: { to: "x" } }, methods: { A: (ctx) => ctx.key } });
entity("x", {
  state: 0,
  // @ts-expect-error: there is no such field
  participants: { A: { too: "x" } },
  methods: { A: (_, request: { to: string }) => request },
});
entity("x", {
  state: 0,
  // @ts-expect-error: the field holds no key
  participants: { A: { to: "x" } },
  methods: { A: (_, request: { to: number }) => request },
});
entity("x", {
  state: 0,
  // @ts-expect-error: the field is optional
  participants: { A: { to: "x" } },
  methods: { A: (_, request: { to?: string }) => request },
});
entity("x", {
  state: 0,
  participants: { A: { "to?": stock } },
  methods: { A: (_, __: { to?: string | null }, { to }) => to?.Level() },
});
entity("x", {
  state: 0,
  requests: { A: z.object({ to: z.string().optional(), all: z.array(z.string()).nullish() }) },
  participants: { A: { "to?": stock, "all?": stock } },
  methods: {
    A(_, __, { to, all }) {
      typeOf(to).is<Participant<typeof stock> | undefined>();
      typeOf(all).is<Participant<typeof stock>[] | undefined>();
    },
  },
});
entity("x", {
  state: 0,
  // @ts-expect-error: there is no such optional field
  participants: { A: { "too?": "x" } },
  methods: { A: (_, request: { to?: string }) => request },
});
// @ts-expect-error: the method has no participants
entity("x", { state: 0, methods: { A: (_, __, { to }) => to } });
entity("x", {
  state: 0,
  participants: { A: { to: "x" } },
  // @ts-expect-error: the own kind's names are checked even without an entry in Kinds
  methods: { A: (_, __, { to }) => to.B() },
});
