// The shop's entities. Messages and transactions are applied exactly once, so nothing here retries
// or compensates.
import { EntityError, entity } from "meshnode";
import { serve } from "meshnode/node";
import { catalog, type Item, type Product } from "./catalog.js";
import { checkout } from "./checkout.js";

type Order = { products: Product[]; items: Item[] };
export type Board = {
  sold: Partial<Record<Product, number>>;
  orders: { id: string; items: Item[]; status: string }[];
};
export type Shop = typeof cart | typeof board;

// With this, the compiler checks the method and the request of each ctx.send.
declare module "meshnode" {
  interface Kinds {
    cart: typeof cart;
    order: typeof order;
    stock: typeof stock;
    checkout: typeof checkout;
    board: typeof board;
  }
}

/** One per customer. */
const cart = entity("cart", {
  state: { items: [] as Item[], checkouts: 0 },
  queries: { Get: (ctx) => ctx.state },
  methods: {
    Add({ state }, product: Product) {
      if (typeof product !== "string" || !Object.hasOwn(catalog, product)) {
        throw new EntityError(400, "unknown product");
      }
      const item = state.items.find((item) => item.product === product);
      if (item) {
        item.quantity++;
      } else {
        state.items.push({ product, quantity: 1 });
      }
    },
    Checkout(ctx) {
      const { items } = ctx.state;
      if (items.length === 0) throw new EntityError(409, "the cart is empty");
      const id = `${ctx.key}-${++ctx.state.checkouts}`;
      ctx.send("checkout.Start", id, { customer: ctx.key, items });
      ctx.state.items = [];
      return id;
    },
  },
});

/** One per product. */
const stock = entity("stock", {
  state: { sold: 0 },
  queries: { Get: (ctx) => ctx.state.sold },
  internal: ["Take"],
  methods: {
    Take(ctx, quantity: number) {
      if (!Number.isSafeInteger(quantity) || quantity <= 0) {
        throw new EntityError(400, "invalid quantity");
      }
      if (ctx.state.sold + quantity > catalog[ctx.key as Product].supply) {
        throw new EntityError(409, "out of stock");
      }
      ctx.state.sold += quantity;
      ctx.send("board.SetSold", "shop", { [ctx.key]: ctx.state.sold });
    },
  },
});

/** One per confirmed order. Place is a transaction: if any of its calls fails, nothing is taken. */
const order = entity("order", {
  state: [] as Item[],
  participants: { Place: { products: stock } },
  queries: { Get: (ctx) => ctx.state },
  methods: {
    async Place(ctx, { items }: Order, { products }) {
      for (const [i, { quantity }] of items.entries()) await products[i]!.Take(quantity);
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

await serve([cart, checkout, order, stock, board]);
