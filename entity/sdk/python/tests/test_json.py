import dataclasses
import datetime
import http
import unittest
import uuid
from importlib import import_module
from unittest import mock

from meshnode import JsonError
from meshnode._common import json as _json

PADDING = "x" * _json.LARGE


class LargeValueTest(unittest.TestCase):
    def test_both_codecs_keep_and_refuse_the_same_values(self) -> None:
        cycle: list[object] = []
        text = type("Text", (str,), {})("a")
        cycle.append(cycle)
        refused = [
            float("nan"),
            float("inf"),
            2**64,
            -(2**63) - 1,
            (1,),
            {1: 2},
            {text: 1},
            text,
            "\ud800",
            b"",
            cycle,
            uuid.uuid4(),
            datetime.date.min,
            http.HTTPStatus.OK,
            dataclasses.make_dataclass("D", [])(),
        ]
        for codec in (import_module("orjson"), None):
            with mock.patch.object(_json, "_orjson", codec):
                for value in (
                    2**64 - 1,
                    -(2**63),
                    1.0,
                    -0.0,
                    1e16,
                    5e-324,
                    "é\n",
                    {"a": [None, True]},
                ):
                    self.assertEqual(
                        repr(_json.loads(_json.dumps([value, PADDING]))[0]), repr(value)
                    )
                for value in refused:
                    with (
                        self.subTest(codec=codec, value=ascii(value)),
                        self.assertRaisesRegex(JsonError, r"^value\[0\]"),
                    ):
                        _json.dumps([value, PADDING])
                self.assertEqual(
                    _json.loads(f'[{10**30 + 1}, "{PADDING}"]'.encode())[0], 10**30 + 1
                )
