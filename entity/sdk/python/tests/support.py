"""Shorthands for the tests that use a harness."""

import json
import logging
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from meshnode import CallError, Client, Entity, Workflow
from meshnode._common.errors import log
from meshnode.testing import Harness

POLICY = Path(__file__).with_name("policy.yaml")


class Subject:
    """One entity, whose requests and replies have the types that its handlers declare."""

    def __init__(self, mesh: Harness, kind: Entity[Any], key: str) -> None:
        self.mesh = mesh
        self.entity = mesh.entity(kind, key)
        self._kind = kind

    def call(self, method: str, *request: Any) -> Any:
        declared = self._kind._methods[method]
        plain = [json.loads(declared.encode_request(value)) for value in request]
        with Client(self.mesh.addresses, retry_for=0) as client:  # some tests expect a 503
            reply = client.call(f"{self._kind.kind}.{method}", self.entity.key, *plain)
        return declared.reply.load(reply)


class NodeTest(unittest.TestCase):
    def setUp(self) -> None:
        # Many handlers fail on purpose. assertLogs still sees that.
        quiet = mock.patch.object(log, "handlers", [logging.NullHandler()])
        quiet.start()
        self.addCleanup(quiet.stop)

    def start(self, *kinds: Entity[Any] | Workflow[Any], **options: Any) -> Harness:
        mesh = Harness(*kinds, **options)
        self.addCleanup(mesh.close)
        return mesh

    def subject(
        self,
        kind: Entity[Any],
        *others: Entity[Any],
        key: str = "test",
        state: Any = None,
        schema: int | None = None,
    ) -> Subject:
        subject = Subject(self.start(kind, *others), kind, key)
        if state is not None:
            subject.entity.set_state(state, schema=schema)
        return subject

    def fails(
        self, status: int, detail: str, function: Callable[..., Any], *arguments: Any
    ) -> CallError:
        with self.assertRaisesRegex(CallError, detail) as caught:
            function(*arguments)
        self.assertEqual(caught.exception.status, status)
        return caught.exception
