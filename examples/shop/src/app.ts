// The shop's entities. Messages and transactions are applied exactly once, so nothing here retries or compensates.
import { entity, EntityError, type Outcome } from "meshnode";
import { serve } from "meshnode/node";
import { catalog, total, type Item, type Product } from "./catalog.js";

type Order = { customer: string; products: Product[]; items: Item[] };
export type Board = { sold: Partial<Record<Product, number>>; orders: { id: string; items: Item[]; status: string }[] };
export type Shop = typeof cart | typeof wallet | typeof board;

// With this, the compiler checks the method and the request of each ctx.send.
declare module "meshnode" {
  interface Kinds { cart: typeof cart; order: typeof order; stock: typeof stock; wallet: typeof wallet; board: typeof board }
}

/** One per customer. */
const cart = entity("cart", {
  state: { items: [] as Item[], checkouts: 0, lastOrder: "none" },
  queries: { Get: (ctx) => ctx.state },
  methods: {
    Add({ state }, product: Product) {
      if (typeof product !== "string" || !Object.hasOwn(catalog, product)) throw new EntityError(400, "unknown product");
      const item = state.items.find((item) => item.product === product);
      if (item) item.quantity++;
      else state.items.push({ product, quantity: 1 });
    },
    Checkout(ctx) {
      const { items } = ctx.state;
      if (items.length === 0) throw new EntityError(409, "the cart is empty");
      const id = `${ctx.key}-${++ctx.state.checkouts}`;
      ctx.send("order.Place", id, { customer: ctx.key, products: items.map((item) => item.product), items }, { replyTo: "Placed" });
      ctx.state.items = [];
      return id;
    },
    Placed(ctx, { key, request, error }: Outcome<Order>) {
      ctx.state.lastOrder = error ? error.detail : "confirmed";
      ctx.send("board.AddOrder", "shop", { id: key, items: request.items, status: ctx.state.lastOrder });
    },
  },
});

/** One per product. */
const stock = entity("stock", {
  state: { sold: 0 },
  queries: { Get: (ctx) => ctx.state.sold },
  methods: {
    Take(ctx, quantity: number) {
      if (ctx.state.sold + quantity > catalog[ctx.key as Product].supply) throw new EntityError(409, "out of stock");
      ctx.state.sold += quantity;
      ctx.send("board.SetSold", "shop", { [ctx.key]: ctx.state.sold });
    },
  },
});

/** One per customer, who starts with $100. */
const wallet = entity("wallet", {
  state: { balance: 100 },
  queries: { Get: (ctx) => ctx.state.balance },
  methods: {
    Charge(ctx, amount: number) {
      if (amount > ctx.state.balance) throw new EntityError(402, "declined");
      ctx.state.balance -= amount;
    },
  },
});

/** One per confirmed order. Place is a transaction: if any of its calls fails, nothing is taken or charged. */
const order = entity("order", {
  state: [] as Item[],
  participants: { Place: { products: stock, customer: wallet } },
  queries: { Get: (ctx) => ctx.state },
  methods: {
    async Place(ctx, { items }: Order, { products, customer }) {
      for (const [i, { quantity }] of items.entries()) await products[i]!.Take(quantity);
      await customer.Charge(total(items));
      ctx.state = items;
    },
  },
});

/** A copy of the stock levels and the latest orders, so that a page needs only one subscription. */
const board = entity("board", {
  state: { sold: {}, orders: [] } as Board,
  queries: { Get: (ctx) => ctx.state },
  methods: {
    SetSold(ctx, sold: Board["sold"]) {
      Object.assign(ctx.state.sold, sold);
      ctx.publish(ctx.state);
    },
    AddOrder(ctx, order: Board["orders"][number]) {
      ctx.state.orders = [order, ...ctx.state.orders].slice(0, 10);
      ctx.publish(ctx.state);
    },
  },
});

await serve([cart, order, stock, wallet, board]);
