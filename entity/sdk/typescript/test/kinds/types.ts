// The compiler checks this file; it never runs. It is a project of its own, because Kinds applies
// to a whole project.
import { type Client, type Context, type Entity, entity, type QueryContext } from "meshnode";
import { serve } from "meshnode/node";
import { Harness } from "meshnode/testing";
import * as v from "valibot";
import { z } from "zod";

declare module "meshnode" {
  interface Kinds {
    cart: typeof cart;
    stock: typeof stock;
    "go.billing": Entity;
  }
}

type Same<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
export declare function typeOf<A>(value: A): {
  is<B>(...mismatch: Same<A, B> extends true ? [] : [never]): void;
};

export const cart = entity("cart", {
  state: { items: [] as string[] },
  requests: {
    Add: z.object({ item: z.string(), qty: z.number().default(1) }),
    Line: v.pipe(v.string(), v.transform(Number)),
  },
  timeouts: { Add: "1s", Line: "1s" },
  methods: {
    async Add(ctx, request) {
      typeOf(request).is<{ item: string; qty: number }>();
      ctx.send("stock.Reserve", "k", 1, { after: "1s" });
      ctx.send("cart.Add", "k", { item: "tea" });
      ctx.send("cart.Clear", "k");
      ctx.send("go.billing.Anything", "k", [1]);
      ctx.setTimer("t", "Clear", { after: 1 });
      ctx.setTimer("t", "Reserved", { after: 1, request: true });
      typeOf(await ctx.query("cart.Line", "k", "0")).is<string | undefined>();
      return ctx.query("stock.Level", "k");
    },
    Reserved: (ctx, ok: boolean) => helper(ctx, ok),
    Clear: (ctx) => ctx.delete(),
    Plus: (_, by: number = 1) => by,
    Annotated: (ctx: Context<{ items: string[] }>) => ctx.state.items,
    async Mistakes(ctx) {
      // @ts-expect-error: there is no such kind
      ctx.send("stok.Reserve", "k", 1);
      // @ts-expect-error: there is no such method
      ctx.send("stock.Reserv", "k", 1);
      // @ts-expect-error: the request is a number
      ctx.send("stock.Reserve", "k", "1");
      // @ts-expect-error: the request is missing
      ctx.send("stock.Reserve", "k");
      // @ts-expect-error: the request fits only one of the methods
      ctx.send(ctx.key ? "stock.Reserve" : "cart.Reserved", "k", 1);
      // @ts-expect-error: it is a query
      ctx.send("stock.Level", "k");
      // @ts-expect-error: it is a method
      await ctx.query("stock.Reserve", "k", 1);
      // @ts-expect-error: the schema's input is a string
      await ctx.query("cart.Line", "k", 0);
      // @ts-expect-error: it is a query
      ctx.setTimer("t", "Size", { after: 1 });
      // @ts-expect-error: the request is a boolean
      ctx.setTimer("t", "Reserved", { after: 1, request: 1 });
      // @ts-expect-error: the request is missing
      ctx.setTimer("t", "Add", { after: 1 });
    },
  },
  queries: {
    Line: (ctx, index) => {
      typeOf(index).is<number>();
      return ctx.state.items[index];
    },
    Size: (ctx) => size(ctx),
    Mistake(ctx) {
      // @ts-expect-error: a query has no effects
      ctx.publish(1);
      // @ts-expect-error: nor can it replace the state
      ctx.state = { items: [] };
    },
  },
});

const size = (ctx: QueryContext<{ items: string[] }>) => ctx.state.items.length;

function helper(ctx: Context<{ items: string[] }>, ok: boolean) {
  ctx.send(ok ? "stock.Reserve" : "stock.Release", "k", size(ctx));
  ctx.setTimer("t", "Clear", { after: 1 });
  // @ts-expect-error: the request is a number
  ctx.send("stock.Release", "k", ok);
}

export const stock = entity("stock", {
  state: 0,
  methods: {
    Reserve(ctx, qty: number) {
      ctx.send("cart.Reserved", "k", qty <= ctx.state);
      ctx.state -= qty;
      return ctx.state;
    },
    Release: (ctx, qty: number): void => ctx.setTimer("t", "Reserve", { after: 1, request: -qty }),
  },
  queries: {
    Level: (ctx) => ctx.state,
    // The return type breaks the cycle with cart.Add.
    Demand: (ctx): Promise<number> => ctx.query("cart.Size", "k"),
  },
});

export async function clients(client: Client<typeof cart | typeof stock>) {
  await serve([cart, stock]);
  typeOf(await client.call("cart.Add", "k", { item: "tea" })).is<number>();
  typeOf(await client.call("cart.Line", "k", "0")).is<string | undefined>();
  typeOf(await client.call("cart.Plus", "k")).is<number>();
  typeOf(await (await Harness.start(cart)).call("cart.Line", "k", "0")).is<string | undefined>();
  // @ts-expect-error: the item is missing
  await client.call("cart.Add", "k", { qty: 1 });
  // @ts-expect-error: it is a query
  await client.send("stock.Level", "k");
}

// @ts-expect-error: the handler does not accept the schema's output
entity("x", { state: 0, requests: { A: z.string() }, methods: { A: (_, n: number) => n } });
// @ts-expect-error: there is no such method
entity("x", { state: 0, requests: { B: z.string() }, methods: { A: (ctx) => ctx.key } });
// @ts-expect-error: there is no such method
entity("x", { state: 0, timeouts: { B: 1 }, methods: { A: (ctx) => ctx.key } });
// @ts-expect-error: a timer's method is checked even without an entry in Kinds
entity("x", { state: 0, methods: { A: (ctx) => ctx.setTimer("t", "B", { after: 1 }) } });
