"""A call keeps the identity under which it was made."""

import base64
import json
import subprocess
import sys
import threading
import unittest

from meshnode import CallError, Client

NOBODY = "http://127.0.0.1:1"


def jwt(**claims: object) -> str:
    return f"eyJ.{base64.urlsafe_b64encode(json.dumps(claims).encode()).decode()}."


class IdentityTest(unittest.TestCase):
    def test_each_retry_asks_in_the_callers_thread_and_refuses_another_user(self) -> None:
        answers = [jwt(sub="a", org=1, iat=1), "", jwt(org=1, sub="a", iat=2), jwt(sub="a", org=2)]
        threads = []

        def token() -> str:
            threads.append(threading.get_ident())
            return answers[min(len(threads), len(answers)) - 1]

        with self.assertRaisesRegex(CallError, "another user or tenant") as failure:
            Client(NOBODY, token=token, identity_claims=["org"]).call("c.Add", "k")
        self.assertEqual(failure.exception.outcome, "not-executed")
        self.assertEqual(threads[:4], [threading.get_ident()] * 4)

    def test_serving_needs_only_the_standard_library(self) -> None:
        check = "import sys, meshnode; meshnode.Client(); assert 'aiohttp' not in sys.modules"
        subprocess.run([sys.executable, "-c", check], check=True)
