"""Declares a workflow. See docs/how-to/run-workflows.md."""

import inspect
from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import Any, Generic, TypeVar

from .._common.duration import Duration, duration
from .._entity.entity import present
from .._entity.method import Method
from .outcome import without_bytes

T = TypeVar("T")


class Workflow(Generic[T]):
    """A function that survives crashes and deploys, and returns T.

    Pass it to serve like an Entity.
    """

    def __init__(
        self,
        name: str,
        function: Callable[..., Awaitable[T]],
        expire: str | None,
        options: dict[str, Any],
    ) -> None:
        if not inspect.iscoroutinefunction(function):
            raise TypeError(f"the workflow {name} needs an async function")
        self.kind = name
        self._function = function
        self._expire = expire
        self._options = options

    @cached_property
    def _method(self) -> Method:
        try:
            return Method(self._function, {}, without_bytes)
        except (NameError, TypeError) as error:
            raise TypeError(f"the signature of the workflow {self.kind}: {error}") from error

    def _manifest(self) -> dict[str, Any]:
        schemas = present(
            input_schema=self._method.manifest.get("request_schema"),
            result_schema=self._method.manifest.get("reply_schema"),
        )
        return present(name=self.kind, expire=self._expire, workflow={**self._options, **schemas})


def workflow(
    name: str,
    *,
    expire: Duration | None = None,
    concurrency: int | None = None,
    cron: str | None = None,
    zone: str | None = None,
) -> Callable[[Callable[..., Awaitable[T]]], Workflow[T]]:
    """Define a workflow by an async function, which takes a Run and optionally the input.

    Type hints convert the input and the result.

    A run is deleted expire (7 days) after its end. concurrency (1,000) limits the running steps per
    node. cron starts a run at each tick.
    """
    if not isinstance(name, str):
        raise TypeError('give the workflow a name, as in @workflow("checkout")')
    return lambda function: Workflow(
        name, function, duration(expire), present(concurrency=concurrency, cron=cron, zone=zone)
    )
