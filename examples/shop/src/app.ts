// The shop's entities. A handler's messages are committed with its state and applied exactly once,
// so no step of the saga needs retries or deduplication.
import { entity, EntityError, type Context } from "meshnode";
import { serve } from "meshnode/node";
import { catalog, total, type Item, type Product } from "./catalog.js";

type Status = "reserving" | "charging" | "confirmed" | "out of stock" | "declined";
type Order = { customer: string; items: Item[]; status: Status; reserved: Partial<Record<Product, boolean>> };
type Stock = { reserved: number; sold: number; released: number };
export type Board = { stock: Partial<Record<Product, Stock>>; orders: (Order & { id: string })[] };
export type Shop = typeof cart | typeof wallet | typeof board;

// With this, the compiler checks the method and the request of each ctx.send.
declare module "meshnode" {
  interface Kinds { cart: typeof cart; order: typeof order; stock: typeof stock; wallet: typeof wallet; board: typeof board }
}

/** One per customer. */
const cart = entity("cart", {
  state: { items: [] as Item[], checkouts: 0 },
  queries: { Get: (ctx) => ctx.state.items },
  methods: {
    Add({ state }, product: Product) {
      if (typeof product !== "string" || !Object.hasOwn(catalog, product)) throw new EntityError(400, "unknown product");
      const item = state.items.find((item) => item.product === product);
      if (item) item.quantity++;
      else state.items.push({ product, quantity: 1 });
    },
    Checkout(ctx) {
      if (ctx.state.items.length === 0) throw new EntityError(409, "the cart is empty");
      const id = `${ctx.key}-${++ctx.state.checkouts}`;
      ctx.send("order.Place", id, { customer: ctx.key, items: ctx.state.items });
      ctx.state.items = [];
      return id;
    },
  },
});

/** One per checkout. It runs the saga: reserve every item, charge the customer, then sell or release the items. */
const order = entity("order", {
  state: { customer: "", items: [], status: "reserving", reserved: {} } as Order,
  queries: { Get: (ctx) => ctx.state },
  methods: {
    Place(ctx, request: { customer: string; items: Item[] }) {
      ctx.state = { ...ctx.state, ...request };
      for (const { product, quantity } of request.items) ctx.send("stock.Reserve", product, { order: ctx.key, quantity });
    },
    Reserved(ctx, { product, ok }: { product: Product; ok: boolean }) {
      ctx.state.reserved[product] = ok;
      const results = Object.values(ctx.state.reserved);
      if (results.length < ctx.state.items.length) return;
      if (results.includes(false)) return finish(ctx, "out of stock");
      ctx.state.status = "charging";
      ctx.send("wallet.Charge", ctx.state.customer, { order: ctx.key, amount: total(ctx.state.items) });
    },
    Charged: (ctx, { ok }: { ok: boolean }) => finish(ctx, ok ? "confirmed" : "declined"),
  },
});

/** Sells the reserved items of a confirmed order. For a failed order, it compensates by releasing them. */
function finish(ctx: Context<Order>, status: Status) {
  ctx.state.status = status;
  for (const { product, quantity } of ctx.state.items) {
    if (ctx.state.reserved[product]) ctx.send(status === "confirmed" ? "stock.Sell" : "stock.Release", product, quantity);
  }
  ctx.send("board.AddOrder", "shop", { id: ctx.key, ...ctx.state });
}

/** One per product. Its calls run one at a time, so reserved + sold never exceeds the supply. */
const stock = entity("stock", {
  state: { reserved: 0, sold: 0, released: 0 },
  queries: { Get: (ctx) => ctx.state },
  methods: {
    Reserve(ctx, { order, quantity }: { order: string; quantity: number }) {
      const product = ctx.key as Product;
      const ok = ctx.state.reserved + ctx.state.sold + quantity <= catalog[product].supply;
      if (ok) ctx.state.reserved += quantity;
      // A refusal is a message too. If the handler threw, the order would never get an answer.
      ctx.send("order.Reserved", order, { product, ok });
    },
    Sell: (ctx, quantity: number) => settle(ctx, "sold", quantity),
    Release: (ctx, quantity: number) => settle(ctx, "released", quantity),
  },
});

function settle(ctx: Context<Stock>, outcome: "sold" | "released", quantity: number) {
  ctx.state.reserved -= quantity;
  ctx.state[outcome] += quantity;
  ctx.send("board.SetStock", "shop", { [ctx.key]: ctx.state });
}

/** One per customer, who starts with $100. */
const wallet = entity("wallet", {
  state: { balance: 100 },
  queries: { Get: (ctx) => ctx.state.balance },
  methods: {
    Charge(ctx, { order, amount }: { order: string; amount: number }) {
      const ok = amount <= ctx.state.balance;
      if (ok) ctx.state.balance -= amount;
      ctx.send("order.Charged", order, { ok });
    },
  },
});

/** A copy of the stock levels and the latest orders, so that a page needs only one subscription. */
const board = entity("board", {
  state: { stock: {}, orders: [] } as Board,
  queries: { Get: (ctx) => ctx.state },
  methods: {
    SetStock(ctx, levels: Board["stock"]) {
      Object.assign(ctx.state.stock, levels);
      ctx.publish(ctx.state);
    },
    AddOrder(ctx, order: Board["orders"][number]) {
      ctx.state.orders = [order, ...ctx.state.orders].slice(0, 10);
      ctx.publish(ctx.state);
    },
  },
});

await serve([cart, order, stock, wallet, board]);
