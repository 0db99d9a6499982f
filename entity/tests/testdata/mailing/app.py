"""Sends mail in batches. With a set, each process would make other batches."""

import os
from dataclasses import dataclass

from meshnode import serve, workflow


@dataclass
class Mailing:
    to: set[str]


options = {"replay_sets_in_any_order": True} if os.environ["RELEASE"] == "accepting" else {}


@workflow("mail", **options)
async def mail(run, input: Mailing):
    addresses = list(input.to)
    first = await run.step("send", lambda: addresses[:10])
    await run.signal("go")
    return first + await run.step("send", lambda: addresses[10:])


serve(mail)
