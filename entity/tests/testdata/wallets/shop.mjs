// The twin of app.go and order.go in entity/internal/shop, which explain it. RELEASE and SCHEMA are the fields
// of a shop.Release, and SERVICE is the URL of the outside world.
import { Canceled, EntityError, entity, workflow } from "meshnode";
import { serve } from "meshnode/node";

const RELEASE = Number(process.env.RELEASE);
const SCHEMA = Number(process.env.SCHEMA);
const INITIAL_STOCK = 25;
const LEDGER_PAGE = 1000;
const SOLD_OUT = "sold out";

const balanceOf = (state) => state.funds / SCHEMA;

// Adds an amount to the wallet, and returns the new length of its ledger.
async function book(ctx, id, amount) {
  ctx.state.funds += amount * SCHEMA;
  return (await ctx.list("ledger").push({ id, amount, at: Date.now(), schema: SCHEMA })) + 1;
}

const wallet = entity("wallet", {
  state: { funds: 0, goods: 0 },
  schema: SCHEMA,
  migrate: (old, schema) => ({ ...old, funds: (old.funds / schema) * SCHEMA }),
  indexes: { balance: balanceOf },
  participants: { Pay: { to: "wallet" }, Buy: { to: "item" } },
  internal: ["Buy", "Credit"],
  methods: {
    Credit: (ctx, { id, amount }) => book(ctx, id, amount),
    async Pay(ctx, { id, amount }, { to }) {
      const length = await book(ctx, id, -amount);
      await to.Credit({ id: id + 1, amount });
      return length;
    },
    async Give(ctx, { id, amount, wallets, delay_ms }) {
      const length = await book(ctx, id, -amount * wallets.length);
      for (const [i, to] of wallets.entries()) {
        ctx.send("wallet.Credit", to, { id: id + 1 + i, amount }, { after: delay_ms });
      }
      return length;
    },
    async Save(ctx, { id, amount, delay_ms }) {
      const length = await book(ctx, id, -amount);
      ctx.setTimer(`savings-${id}`, "Credit", { after: delay_ms, request: { id: id + 1, amount } });
      return length;
    },
    Order(ctx, request) {
      ctx.send("order.Start", `${ctx.key}/${request.id}`, request);
      return book(ctx, request.id, 0);
    },
    async Buy(ctx, { id, amount, count }, { to }) {
      const length = await book(ctx, id, -amount * count);
      ctx.state.goods += count;
      await to.Sell({ amount, count });
      return length;
    },
  },
  queries: {
    Authorize(ctx, { method }) {
      const spends = ["Pay", "Give", "Save", "Order"].includes(method);
      return !spends || ctx.caller.name === ctx.key;
    },
    View: async (ctx) => ({
      viewer: ctx.caller.name,
      entries: await ctx.list("ledger").length(),
      balance: balanceOf(ctx.state),
    }),
    Balance: (ctx) => balanceOf(ctx.state),
    Goods: (ctx) => ctx.state.goods,
    async Entries(ctx, from) {
      const rows = await ctx.list("ledger").range({ from, limit: LEDGER_PAGE });
      return rows.map(([, entry]) => entry);
    },
  },
});

const item = entity("item", {
  state: { sold: 0, revenue: 0 },
  participants: { Inventory: { wallets: "wallet" } },
  internal: ["Sell"],
  methods: {
    Sell(ctx, { amount, count }) {
      ctx.state.sold += count;
      ctx.state.revenue += count * amount;
      if (ctx.state.sold > INITIAL_STOCK) throw new EntityError(409, SOLD_OUT);
    },
  },
  queries: {
    async Inventory(ctx, _, { wallets }) {
      const goods = await Promise.all(wallets.map((buyer) => buyer.Goods()));
      return { ...ctx.state, held: goods.reduce((sum, count) => sum + count, 0) };
    },
  },
});

const cart = entity("cart", {
  state: { size: 0 },
  expire: "8s",
  methods: { Add: (ctx) => ++ctx.state.size },
  queries: { Size: (ctx) => ctx.state.size },
});

function step(run, name, notBefore = 0, options = {}) {
  async function perform({ id }) {
    const body = JSON.stringify({ run: run.id, step: name, id, not_before: notBefore });
    const response = await fetch(process.env.SERVICE, { method: "POST", body });
    return response.json();
  }
  return run.step(name, perform, options);
}

// Returns when the card was charged, or null unless the user confirms the order.
async function collect(run, request) {
  try {
    if (RELEASE > 1 && run.patched("screen")) await step(run, "screen");
    const charged = await step(run, "charge");
    await run.sleep("pack", request.delay_ms);
    const first = await run.race({
      confirmed: (r) => r.signal("confirm"),
      abandoned: (r) => r.sleep("patience", "1s"),
    });
    return first.name === "confirmed" ? charged : null;
  } catch (error) {
    if (error instanceof Canceled) return null;
    throw error;
  }
}

async function runOrder(run, request) {
  const buyer = run.id.slice(0, run.id.lastIndexOf("/"));
  const buy = (name, id, count) =>
    run.call(name, "wallet.Buy", buyer, { ...request, id, count }, { shield: true });
  try {
    await buy("buy", request.id + 1, 1);
  } catch (error) {
    if (error.message.includes(SOLD_OUT)) return SOLD_OUT;
    throw error;
  }
  const charged = await collect(run, request);
  if (charged === null) {
    await buy("refund", request.id + 2, -1);
    return "refunded";
  }
  await step(run, "ship", charged + request.delay_ms, { shield: true });
  return "shipped";
}

const order = workflow("order", runOrder, {
  limit: { key: (request) => request.to.split("/")[0], concurrency: 4 },
});

await serve([wallet, item, cart, order]);
