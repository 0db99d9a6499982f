"""Checks that the harness behaves like a node."""

import json
import re
import runpy
import unittest
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from meshnode import CallError, Canceled, EffectError, EntityError, JsonError
from meshnode.testing import Harness

CONFORMANCE = Path(__file__).parents[2] / "conformance"


def matches(want: Any, got: Any) -> bool:
    if isinstance(want, dict) and isinstance(got, dict):
        return want.keys() == got.keys() and all(matches(want[name], got[name]) for name in want)
    return bool(
        re.search(want[1:], got) if isinstance(want, str) and want.startswith("~") else want == got
    )


class ConformanceTest(unittest.TestCase):
    @mock.patch("meshnode._common.errors.log.disabled", True)  # some handlers crash on purpose
    def test_the_harness_passes_the_cases_of_a_node(self) -> None:
        kinds = {
            entity.kind: entity
            for entity in runpy.run_path(str(CONFORMANCE / "app.py"))["entities"]
        }
        for file in ("rows", "transactions"):
            for case in json.loads((CONFORMANCE / f"cases/{file}.json").read_bytes()):
                harness = Harness(kinds["probe"], entities=kinds.values())
                for step in case["steps"]:
                    kind, method = step["method"].split(".")
                    with self.subTest(case["name"], step=step):
                        self.check(
                            harness.entity(kinds[kind], "$KEY" + step.get("suffix", "")),
                            method,
                            step,
                        )

    def check(self, harness: Harness[Any], method: str, step: dict[str, Any]) -> None:
        arguments, want = [step["request"]] if "request" in step else [], step["want"]
        if step.get("eventually"):
            harness.deliver()
        if "error" in want:
            with self.assertRaisesRegex(
                (CallError, EffectError, EntityError, JsonError),
                want["error"].pop("message").removeprefix("~"),
            ) as caught:
                harness.call(method, *arguments)
            error = {"status": 500, **vars(caught.exception)}
            self.assertEqual(error, {**error, **want["error"]})
        else:
            reply = harness.call(method, *arguments)
            self.assertTrue(matches(want.get("reply", reply), reply), reply)

    @mock.patch("meshnode._common.errors.log.disabled", True)
    def test_the_harness_runs_workflows_like_a_node(self) -> None:
        app = runpy.run_path(str(CONFORMANCE / "app.py"))
        for case in json.loads((CONFORMANCE / "cases/workflows.json").read_bytes()):
            harness = Harness(app["probe"])
            for step in case["steps"]:
                handle, want = (
                    harness.workflow(app["script"], "$KEY" + step.get("suffix", "")),
                    step["want"],
                )
                call = partial(
                    getattr(handle, step["method"]),
                    *step.get("args", ()),
                    **step.get("options", {}),
                )
                with self.subTest(case["name"], step=step):
                    if "error" in want:
                        with self.assertRaisesRegex(
                            (CallError, Canceled), want["error"].pop("message").removeprefix("~")
                        ) as caught:
                            call()
                        error = {"outcome": "local", **vars(caught.exception)}
                        self.assertEqual(error, {**error, **want["error"]})
                    else:
                        reply = call() if step["method"] == "result" else call()["status"]
                        self.assertEqual(reply, want.get("reply", reply))
