"""A bank whose timer has an outside effect: it creates the file in the first argument."""

import sys
from pathlib import Path

from meshnode import Entity, serve

account = Entity("account", state={"balance": 0})


@account.method("Open")
def open_account(ctx):
    ctx.state["balance"] = 1000
    ctx.set_timer("statement", "Mail", every="1s")


@account.method("Mail")
def mail(ctx):
    Path(sys.argv[1]).touch()


@account.method("Deposit")
def deposit(ctx, amount):
    ctx.state["balance"] += amount


@account.method("Transfer", participants={"to": "account"})
async def transfer(ctx, request, *, to):
    ctx.state["balance"] -= request["amount"]
    await to.Deposit(request["amount"])


@account.query("Balance")
def balance(ctx):
    return ctx.state["balance"]


serve(account)
