"""The twin of app.go and order.go in entity/internal/shop, which explain it.

RELEASE and SCHEMA are the fields of a shop.Release, and SERVICE is the URL of the outside world.
Some handlers are plain functions and some are coroutines, because the SDK runs them differently.
"""

import json
import os
import time
from urllib.request import urlopen

from meshnode import Canceled, Entity, EntityError, Limit, serve, workflow

RELEASE = int(os.environ["RELEASE"])
SCHEMA = int(os.environ["SCHEMA"])
INITIAL_STOCK = 25
LEDGER_PAGE = 1000
SOLD_OUT = "sold out"

wallet = Entity(
    "wallet",
    state={"funds": 0, "goods": 0},
    schema=SCHEMA,
    migrate=lambda old, schema: {**old, "funds": old["funds"] // schema * SCHEMA},
)
item = Entity("item", state={"sold": 0, "revenue": 0})
cart = Entity("cart", state={"size": 0}, expire="8s")


@wallet.index("balance")
def balance_of(state):
    return state["funds"] // SCHEMA


async def book(ctx, request, factor):
    """Adds the amount, times factor, to the wallet, and returns the new length of its ledger."""
    amount = request["amount"] * factor
    ctx.state["funds"] += amount * SCHEMA
    entry = {"id": request["id"], "amount": amount, "at": int(time.time() * 1000), "schema": SCHEMA}
    return await ctx.list("ledger").push(entry) + 1


def credit_for(request, index=0):
    return {"id": request["id"] + 1 + index, "amount": request["amount"]}


def delay_of(request):
    return request["delay_ms"] / 1000


@wallet.method("Credit", internal=True)
async def credit(ctx, request):
    return await book(ctx, request, 1)


@wallet.method("Pay", participants={"to": "wallet"})
async def pay(ctx, request, *, to):
    length = await book(ctx, request, -1)
    await to.Credit(credit_for(request))
    return length


@wallet.method("Give")
async def give(ctx, request):
    length = await book(ctx, request, -len(request["wallets"]))
    for i, to in enumerate(request["wallets"]):
        ctx.send("wallet.Credit", to, credit_for(request, i), after=delay_of(request))
    return length


@wallet.method("Save")
async def save(ctx, request):
    length = await book(ctx, request, -1)
    name = f"savings-{request['id']}"
    ctx.set_timer(name, "Credit", credit_for(request), after=delay_of(request))
    return length


@wallet.method("Order")
async def place_order(ctx, request):
    ctx.send("order.Start", f"{ctx.key}/{request['id']}", request)
    return await book(ctx, request, 0)


@wallet.method("Buy", participants={"to": "item"}, internal=True)
async def buy_item(ctx, request, *, to):
    length = await book(ctx, request, -request["count"])
    ctx.state["goods"] += request["count"]
    await to.Sell(request)
    return length


@wallet.query("Authorize")
async def authorize(ctx, access):
    spends = access.method in ("Pay", "Give", "Save", "Order")
    return not spends or ctx.caller.name == ctx.key


@wallet.query("View")
def view(ctx):
    length = ctx.list("ledger").length()
    return {"viewer": ctx.caller.name, "entries": length, "balance": balance_of(ctx.state)}


wallet.query("Balance")(lambda ctx: balance_of(ctx.state))
wallet.query("Goods")(lambda ctx: ctx.state["goods"])


@wallet.query("Entries")
def entries(ctx, first):
    return [entry for _, entry in ctx.list("ledger").range(from_=first, limit=LEDGER_PAGE)]


@item.method("Sell", internal=True)
def sell(ctx, request):
    ctx.state["sold"] += request["count"]
    ctx.state["revenue"] += request["count"] * request["amount"]
    if ctx.state["sold"] > INITIAL_STOCK:
        raise EntityError(409, SOLD_OUT)


@item.query("Inventory", participants={"wallets": "wallet"})
def inventory(ctx, *, wallets):
    return {**ctx.state, "held": sum(buyer.Goods() for buyer in wallets)}


@cart.method("Add")
def add(ctx):
    ctx.state["size"] += 1
    return ctx.state["size"]


cart.query("Size")(lambda ctx: ctx.state["size"])


async def step(run, name, not_before=0, **options):
    def perform(attempt):
        effect = {"run": run.id, "step": name, "id": attempt.id, "not_before": not_before}
        with urlopen(os.environ["SERVICE"], json.dumps(effect).encode()) as response:
            return json.load(response)

    return await run.step(name, perform, **options)


async def collect(run, request):
    """Returns when the card was charged, or None unless the user confirms the order."""
    try:
        if RELEASE > 1 and run.patched("screen"):
            await step(run, "screen")
        charged = await step(run, "charge")
        await run.sleep("pack", delay_of(request))
        first = await run.race(
            {
                "confirmed": lambda r: r.signal("confirm"),
                "abandoned": lambda r: r.sleep("patience", "1s"),
            }
        )
    except Canceled:
        return None
    return charged if first.name == "confirmed" else None


@workflow("order", limit=Limit(key=lambda request: request["to"].split("/")[0], concurrency=4))
async def order(run, request):
    async def buy(name, entry, count):
        purchase = {**request, "id": entry, "count": count}
        await run.call(name, "wallet.Buy", run.id.rpartition("/")[0], purchase, shield=True)

    try:
        await buy("buy", request["id"] + 1, 1)
    except EntityError as error:
        if SOLD_OUT in str(error):
            return SOLD_OUT
        raise
    charged = await collect(run, request)
    if charged is None:
        await buy("refund", request["id"] + 2, -1)
        return "refunded"
    await step(run, "ship", charged + request["delay_ms"], shield=True)
    return "shipped"


serve(wallet, item, cart, order)
