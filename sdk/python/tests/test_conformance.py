"""Checks that the harness behaves like a node."""

import json
import re
import runpy
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from meshnode import CallError, EffectError, EntityError, JsonError
from meshnode.testing import Harness

CONFORMANCE = Path(__file__).parents[2] / "conformance"


def matches(want: Any, got: Any) -> bool:
    if isinstance(want, dict) and isinstance(got, dict):
        return want.keys() == got.keys() and all(matches(want[name], got[name]) for name in want)
    return bool(re.search(want[1:], got) if isinstance(want, str) and want.startswith("~") else want == got)


class ConformanceTest(unittest.TestCase):
    @mock.patch("meshnode._errors.log.disabled", True)  # some handlers crash on purpose
    def test_the_harness_passes_the_cases_of_a_node(self) -> None:
        kinds = {entity.kind: entity for entity in runpy.run_path(str(CONFORMANCE / "app.py"))["entities"]}
        for file in ("rows", "transactions"):
            for case in json.loads((CONFORMANCE / f"cases/{file}.json").read_bytes()):
                harness = Harness(kinds["probe"], entities=kinds.values())
                for step in case["steps"]:
                    kind, method = step["method"].split(".")
                    with self.subTest(case["name"], step=step):
                        self.check(harness.entity(kinds[kind], "$KEY" + step.get("suffix", "")), method, step)

    def check(self, harness: Harness[Any], method: str, step: dict[str, Any]) -> None:
        arguments, want = [step["request"]] if "request" in step else [], step["want"]
        if step.get("eventually"):
            harness.deliver()
        if "error" in want:
            with self.assertRaisesRegex((CallError, EffectError, EntityError, JsonError), want["error"].pop("message").removeprefix("~")) as caught:
                harness.call(method, *arguments)
            error = {"status": 500, **vars(caught.exception)}
            self.assertEqual(error, {**error, **want["error"]})
        else:
            reply = harness.call(method, *arguments)
            self.assertTrue(matches(want.get("reply", reply), reply), reply)
