import unittest
from pathlib import Path

from meshnode import CallError, Context, Entity, EntityError, Update
from meshnode.testing import Harness

lists = Entity("list", state="")
runs: list[str] = []


@lists.method("Assign")
def assign(ctx: Context[str], owner: str) -> None:
    ctx.state = owner


@lists.query("Authorize")
def authorize(ctx: Context[str]) -> bool:
    return ctx.caller.name != "eve"


@lists.query("Owner")
def owner(ctx: Context[str]) -> str:
    runs.append(ctx.state)
    if ctx.state == "nobody":
        raise EntityError(404, "abandoned")
    return ctx.state


@lists.query("Greet")
def greet(ctx: Context[str]) -> str:
    return ctx.state and ctx.caller.name


lists.index("owner")(lambda state: state)


class WatchTest(unittest.TestCase):
    def setUp(self) -> None:
        self.mesh = Harness(lists, policy=str(Path(__file__).with_name("watch.yaml")))
        self.addCleanup(self.mesh.close)

    def test_a_watch_has_the_writes_of_its_client_and_outlasts_errors(self) -> None:
        results = iter(self.mesh.watch("list.Owner", "k"))
        updates = self.mesh.watch("list.Owner", "k").updates()
        pages = iter(self.mesh.watch_find("list", "owner", equals="c", query="Owner"))
        self.assertEqual((next(results), next(updates), next(pages).entities), ("", Update(""), []))
        self.mesh.call("list.Assign", "k", "nobody")
        self.assertRaises(CallError, next, results)
        self.assertIsNotNone(next(updates).error)
        for name in "abc":
            self.mesh.call("list.Assign", "k", name)
        self.assertEqual(next(updates), Update("c"))
        self.assertEqual([match.result for match in next(pages).entities], ["c"])

    def test_users_share_a_run_unless_it_reads_its_caller(self) -> None:
        users = [self.mesh.as_user(name) for name in ("ann", "bob")]
        watches = [
            iter(u.watch(f"list.{query}", "k")) for query in ("Owner", "Greet") for u in users
        ]
        self.assertEqual([next(watch) for watch in watches], [""] * 4)
        self.mesh.call("list.Assign", "k", "new")
        self.assertEqual([next(watch) for watch in watches], ["new", "new", "ann", "bob"])
        self.assertEqual(runs.count("new"), 1)
