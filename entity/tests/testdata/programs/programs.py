"""Interprets the random programs of entity/internal/checks/flowgen; see program.go there.

WORLD is the URL that records their effects, and VERSION_FILE holds the version of this code.
"""

import asyncio
import json
import os
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.request import urlopen

from meshnode import Canceled, EntityError, serve, workflow

VERSION = int(Path(os.environ["VERSION_FILE"]).read_text())


def tell(path, node, attempt, **report):
    body = {"attempt": {"node": node, "step_id": attempt.id, "number": attempt.attempt}, **report}
    urlopen(f"{os.environ['WORLD']}/{path}", json.dumps(body).encode()).close()


def options(node, key):
    return {"shield": node.get("shield", False), "key": key or None}


def item_keys(node, key):
    return [f"{key}.{i}" for i in range(node["count"])]


class Execution:
    """Interprets one generation. It has a method for each type of node."""

    def __init__(self, prefix):
        self.prefix = prefix
        self.signals = []
        self.trace = []

    def _id(self, node, key):
        return self.prefix + node["name"] + key

    def _note(self, what, node, key):
        self.trace.append(f"{what} {self._id(node, key)}")

    def _take(self, value):
        if value is not None:
            self.signals.append(value)
        return value is not None

    def _wait(self, run, node, key, timeout=None):
        return run.signal(node["signal"], timeout=timeout, **options(node, node["name"] + key))

    async def _exec_branch(self, run, node, key, scope=None):
        """Run the whole function of a branch, whose end cancels all that remains in scope."""
        try:
            await self.exec(run, node, key)
        finally:
            self._note("cancel", scope or node, key)

    async def exec(self, run, node, key):
        self._note("enter", node, key)
        await getattr(self, node["type"])(run, node, key)

    def step(self, run, node, key):
        def finish(attempt):
            tell("end", self._id(node, key), attempt)
            if attempt.attempt <= node.get("failures", 0):
                raise RuntimeError("planned failure")

        def stubborn(attempt):
            tell("start", self._id(node, key), attempt)
            time.sleep(node["ms"] / 1000)
            finish(attempt)

        async def interruptible(attempt):
            # It blocks, because a request in a thread could outlast the canceled attempt.
            tell("start", self._id(node, key), attempt)
            try:
                await asyncio.sleep(node["ms"] / 1000)
            finally:
                finish(attempt)

        return run.step(
            node["name"],
            stubborn if node.get("stubborn") else interruptible,
            attempts=node["attempts"],
            backoff="50ms",
            timeout=f"{node['timeout_ms']}ms",
            **options(node, key),
        )

    def call(self, run, node, key):
        request = self._id(node, key)
        return run.call(node["name"], "ledger.Record", run.id, request, **options(node, key))

    def sleep(self, run, node, key):
        return run.sleep(node["name"], f"{node['ms']}ms", **options(node, key))

    async def signal(self, run, node, key):
        self._take(await self._wait(run, node, key, f"{node['ms']}ms"))

    def child(self, run, node, key):
        request = {"path": self._id(node, key), "generation": 0, "program": json.dumps(node)}
        return run.call(node["name"], "program", None, request, **options(node, key))

    def kept(self, run, node, key):
        kept = run.branch(lambda r: self._wait(r, node, key))

        async def message(_):
            self._take(await kept.result())

        return run.race({"message": message, "idle": lambda r: self.sleep(r, node, key)})

    async def drain(self, run, node, key):
        await run.close_inbox()
        while self._take(await self._wait(run, node, key)):
            pass
        self._note("drained", node, key)

    async def sequence(self, run, node, key):
        for each in node["body"]:
            await self.exec(run, each, key)

    async def catch(self, run, node, key):
        with suppress(Canceled, EntityError):
            await self.exec(run, node["body"][0], key)

    async def loop(self, run, node, key):
        for item in item_keys(node, key):
            await self.exec(run, node["body"][0], item)

    def all(self, run, node, key):
        async def branch(item, r):
            try:
                await self._exec_branch(r, node["body"][0], item)
            except (Canceled, EntityError):
                self._note("cancel", node, key)
                raise

        branches = [partial(branch, item) for item in item_keys(node, key)]
        return run.all(branches, concurrency=node["concurrency"])

    async def race(self, run, node, key):
        branch = partial(self._exec_branch, key=key, scope=node)
        first = await run.race({body["name"]: partial(branch, node=body) for body in node["body"]})
        for loser in first.losers.values():
            self.signals += [each.value for each in loser.signals if each.value not in self.signals]

    async def branch(self, run, node, key):
        inside, beside = node["body"]
        shield = node.get("shield", False)
        branch = run.branch(lambda r: self._exec_branch(r, inside, key), shield=shield)
        await self.exec(run, beside, key)
        if node["then"] == "result":
            await branch.result()
        elif node["then"] == "cancel":
            self._note("cancel", inside, key)
            await branch.cancel()

    def patch(self, run, node, key):
        old, new = node["body"]
        is_patched = node["version"] <= VERSION and run.patched(node["name"])
        return self.exec(run, new if is_patched else old, key)


@workflow("program")
async def program(run, request):
    root = json.loads(request["program"])
    execution = Execution(f"{request['path']}@{request['generation']}/")
    try:
        await execution.exec(run, root["body"][0], "")
    finally:
        report = {"run": run.id, "signals": [*execution.signals], "trace": [*execution.trace]}
        send = partial(tell, "report", execution.prefix + "report", **report)
        await run.step("report", send, shield=True)
    generation = request["generation"] + 1
    if generation < root["count"]:
        return run.continue_as_new({**request, "generation": generation})
    return True


class Saga:
    """Interprets a saga. It has a method for each type of node."""

    def __init__(self, run_id):
        self.run_id = run_id
        self.booked = []

    def ask(self, action, step_id):
        body = json.dumps({"booking": {"run": self.run_id, "action": action, "step_id": step_id}})
        try:
            urlopen(f"{os.environ['WORLD']}/booking", body.encode()).close()
        except OSError as error:
            raise RuntimeError("planned failure") from error

    def of(self, node):
        return lambda r: getattr(self, node["type"])(r, node, *map(self.of, node.get("body", [])))

    async def step(self, run, node):
        def book(attempt):
            if node.get("failures"):
                raise EntityError(400, "planned failure")
            self.ask("book", attempt.id)
            time.sleep(node["ms"] / 1000)
            self.ask("confirm", attempt.id)
            return attempt.id

        async def interruptible(attempt):
            return await asyncio.to_thread(book, attempt)

        try:
            work = book if node.get("stubborn") else interruptible
            self.booked.append(await run.step(node["name"], work))
        except (Canceled, EntityError) as error:
            if error.outcome == "unknown":
                self.booked.append(error.step_id)
            raise

    def release(self, step_id, run):
        return run.step(
            "release", lambda: self.ask("release", step_id), key=step_id, shield=True, attempts=2
        )

    def sleep(self, run, node):
        return run.sleep(node["name"], node["ms"] / 1000)

    async def sequence(self, run, _, a, b):
        await a(run)
        await b(run)

    def all(self, run, _, a, b):
        return run.all([a, b])

    def gather(self, run, _, a, b):
        return asyncio.gather(a(run), b(run))

    def race(self, run, _, a, b):
        return run.race({"a": a, "b": b})

    def branch(self, run, _, a, b):
        run.branch(a)
        return b(run)

    def join(self, run, node, _):
        name = node["name"]
        return run.call(name, "saga", f"{run.id}/{name}", json.dumps(node["body"][0]), join=True)


@workflow("saga")
async def saga(run, text):
    interpreter = Saga(run.id)
    try:
        await run.branch(interpreter.of(json.loads(text))).result()
    except Exception:
        await run.all([partial(interpreter.release, each) for each in interpreter.booked])
        raise


serve(program, saga)
