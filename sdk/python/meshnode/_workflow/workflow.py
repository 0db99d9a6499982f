"""What a workflow's author uses. See docs/how-to/run-workflows.md."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload
from uuid import UUID

from .._common.duration import Duration, duration, milliseconds
from .._common.errors import EffectError, JsonError
from .._common.hints import cached_codec_of, export
from .._common.json import ABSENT, loads
from .._entity.context import encode_request, reply_codec, running_loop
from .._entity.entity import present
from .._entity.method import Method, result_hint
from .loop import Operation

if TYPE_CHECKING:
    from .instance import Instance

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
            return Method(self._function, {})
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


class Attempt:
    """One attempt of a step.

    id is the same in all its attempts, so use it as an idempotency key. attempt counts from 1.

    At its timeout, or once its result is not needed, an async step is cancelled. A plain one can
    poll cancelled. If the run is traced, metadata has the traceparent of this attempt, which the
    clients pass on.
    """

    def __init__(
        self,
        id: str,
        attempt: int,
        emit: Callable[[bytes], Awaitable[None]],
        metadata: dict[str, str] | None = None,
    ) -> None:
        self.id = id
        self.attempt = attempt
        self.cancelled = False
        self.metadata = metadata or {}
        self._emit = emit
        self._loop = asyncio.get_running_loop()

    def __str__(self) -> str:
        return self.id  # so that it stays stable if it is mistaken for the id

    def emit(self, event: Any) -> Any:
        """Send a transient event to the run's subscribers.

        In an async step, await it to keep pace with the node.
        """

        async def on_loop() -> None:
            await self.emit(event)

        if self.cancelled:
            raise EffectError("emit was used after the step's attempt had ended")
        if running_loop() is self._loop:
            return self._emit(export(event, "event"))
        future = asyncio.run_coroutine_threadsafe(on_loop(), self._loop)
        return asyncio.wrap_future(future) if running_loop() else future.result()


@dataclass(frozen=True)
class Continue:
    input: Any


class Run:
    """The context of a workflow's function. A step may use only its id.

    An operation begins at once, and returns a future. Cancelling that does not end the operation.
    It raises EntityError if it fails, and Canceled if the run is canceled, unless it has shield.
    """

    def __init__(self, id: str, instance: "Instance") -> None:
        self.id = id
        self._instance = instance

    @overload
    def step(
        self,
        name: str,
        function: Callable[..., Awaitable[T]],
        *,
        timeout: Duration | None = None,
        attempts: int | None = None,
        backoff: Duration | None = None,
        shield: bool = False,
        returns: Any = None,
    ) -> Operation[T]: ...
    @overload
    def step(
        self,
        name: str,
        function: Callable[..., T],
        *,
        timeout: Duration | None = None,
        attempts: int | None = None,
        backoff: Duration | None = None,
        shield: bool = False,
        returns: Any = None,
    ) -> Operation[T]: ...

    def step(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        timeout: Duration | None = None,
        attempts: int | None = None,
        backoff: Duration | None = None,
        shield: bool = False,
        returns: Any = None,
    ) -> Operation[Any]:
        """Run function at least once, and record its result.

        It gets an Attempt if it requires an argument. A plain function runs in a thread.

        The result has the type returns, or else the function's declared one. Without either, it
        must be plain data.
        """
        if not callable(function):
            raise TypeError(f"the step {name} needs a function, such as lambda: pay(order)")
        codec = cached_codec_of(returns or result_hint(function), "state")
        return self._instance.begin(
            "step",
            name,
            shield,
            codec,
            function,
            timeout_ms=milliseconds(timeout),
            attempts=attempts,
            backoff_ms=milliseconds(backoff),
        )

    @overload
    def call(
        self,
        name: str,
        method: Workflow[T],
        key: str,
        request: Any = ABSENT,
        *,
        shield: bool = False,
    ) -> Operation[T]: ...
    @overload
    def call(
        self,
        name: str,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        shield: bool = False,
        returns: Any = None,
    ) -> Operation[Any]: ...

    def call(
        self,
        name: str,
        method: str | Workflow[Any],
        key: str,
        request: Any = ABSENT,
        *,
        shield: bool = False,
        returns: Any = None,
    ) -> Operation[Any]:
        """Call a method such as "stock.Reserve" exactly once, or run a child workflow.

        returns is as for Context.query.
        """
        declared: Method | None
        if isinstance(method, Workflow):
            declared = method._method
            target = {"workflow": method.kind}
        else:
            kind, _, member = method.rpartition(".")
            entity = self._instance.entities.get(kind)
            declared = entity._methods.get(member) if entity else None
            target = {"method" if kind else "workflow": method}
        try:
            text = encode_request(declared, request)
        except JsonError as error:
            text = None
            self._instance.loop.invalid(
                f"the request of the call {name} cannot be encoded: {error}"
            )
        codec = reply_codec(declared, returns)
        return self._instance.begin(
            "call",
            name,
            shield,
            codec,
            target={**target, "key": key},
            **({"request": loads(text)} if text else {}),
        )

    def sleep(self, name: str, duration: Duration, *, shield: bool = False) -> Operation[None]:
        """Wait, without memory in the app."""
        return self._instance.begin("sleep", name, shield, timeout_ms=milliseconds(duration))

    def signal(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        shield: bool = False,
        returns: Any = Any,
    ) -> Operation[Any]:
        """Return the next signal's value, True if it has none, or None after the timeout.

        A value that does not fit returns raises the status 400.
        """
        return self._instance.begin(
            "signal",
            name,
            shield,
            cached_codec_of(returns, "request"),
            timeout_ms=milliseconds(timeout),
        )

    def now(self) -> datetime:
        """Return when the latest operation ended, or the run started, in UTC."""
        return datetime.fromtimestamp(self._instance.current_event()["time"] / 1000, timezone.utc)

    def random(self) -> float:
        """Return a number from 0 up to, but not including, 1 that is the same in each execution."""
        return (int.from_bytes(self._instance.draw()[:8], "big") >> 11) / (1 << 53)

    def uuid(self) -> str:
        """Return a random UUID that is the same in each execution."""
        return str(UUID(bytes=self._instance.draw()[:16], version=4))

    def patched(self, name: str) -> bool:
        """Guard a change of the operations.

        It is false for a run that passed this point under older code.
        """
        return self._instance.patched(name)

    def continue_as_new(self, input: Any = ABSENT) -> Any:
        """Return this from the function to start over with an empty journal."""
        return Continue(input)
