import math
import ssl
from collections.abc import Generator, Sequence
from typing import Any, Generic, TypeVar, overload

from .._common.duration import Duration
from .._common.json import ABSENT
from .._entity.index import IndexValue, Page
from .._workflow.workflow import Workflow
from .bridge import _iterate, _wait
from .client import AsyncClient, AsyncStream
from .handle import AsyncWorkflowHandle
from .subscription import Notice
from .token import Token
from .watch import AsyncWatch, Update

T = TypeVar("T")


class Stream:
    """The blocking form of AsyncStream."""

    def __init__(self, stream: AsyncStream) -> None:
        self._stream = stream

    def __iter__(self) -> Generator[Any, None, None]:
        return _iterate(self._stream.__aiter__())

    @property
    def reply(self) -> Any:
        """The committed reply. Reading it raises until the iteration has completed."""
        return self._stream.reply


class Watch:
    """The blocking form of AsyncWatch."""

    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch

    def __iter__(self) -> Generator[Any, None, None]:
        return _iterate(self._watch.__aiter__())

    def updates(self) -> Generator[Update, None, None]:
        """Also yield all errors, and continue after them."""
        return _iterate(self._watch.updates())


class WorkflowHandle(Generic[T]):
    """The blocking form of AsyncWorkflowHandle, which describes the methods."""

    def __init__(self, handle: AsyncWorkflowHandle[T]) -> None:
        self.id = handle.id
        self._handle = handle

    def start(self, input: Any = ABSENT) -> dict[str, Any]:
        """Start the run, unless it exists. If that has another input, raise CallError."""
        return _wait(self._handle.start(input))

    def run(self, input: Any = ABSENT, *, timeout: float = math.inf) -> T:
        """Like start and then result, in one request."""
        return _wait(self._handle.run(input, timeout=timeout))

    def signal(self, name: str, value: Any = True, *, start: Any = ABSENT) -> dict[str, Any]:
        """Send a signal, which is kept until the function waits for it."""
        return _wait(self._handle.signal(name, value, start=start))

    def cancel(self, *, force: bool = False) -> dict[str, Any]:
        """Make all operations without a shield raise Canceled."""
        return _wait(self._handle.cancel(force=force))

    def status(self) -> dict[str, Any]:
        """Return the run's "status", such as "waiting", and any "detail" and "progress"."""
        return _wait(self._handle.status())

    def result(self, *, timeout: float = math.inf) -> T:
        """Wait for the result."""
        return _wait(self._handle.result(timeout=timeout))

    def events(self, *, after: str | None = None) -> Generator[Notice, None, None]:
        """Yield what the steps emit, like AsyncClient.subscribe. It ends with the run."""
        return _iterate(self._handle.events(after=after))


class Client:
    """The blocking form of AsyncClient, for scripts and plain handlers. Threads can share it."""

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        token: Token = ABSENT,
        identity_claims: Sequence[str] = (),
        ignored_claims: Sequence[str] = (),
        timeout: float | None = None,
        retry_for: float = 15,
        retry_budget: float = 0.1,
        tls: ssl.SSLContext | None = None,
        socket: bool = True,
    ) -> None:
        self._client = AsyncClient(
            addresses,
            token=token,
            identity_claims=identity_claims,
            ignored_claims=ignored_claims,
            timeout=timeout,
            retry_for=retry_for,
            retry_budget=retry_budget,
            tls=tls,
            socket=socket,
        )

    def with_token(self, token: Token, *, address: str | None = None) -> "Client":
        """Return a view for one user. See AsyncClient.with_token."""
        view = object.__new__(Client)
        view._client = self._client.with_token(token, address=address)
        return view

    @property
    def addresses(self) -> list[str]:
        """The URLs of the nodes."""
        return self._client.addresses

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        _wait(self._client.aclose())

    def call(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        returns: Any = Any,
        independent: bool = False,
    ) -> Any:
        """Call a method and return its reply. See AsyncClient.call."""
        return _wait(
            self._client.call(
                method,
                key,
                request,
                timeout=timeout,
                idempotency_key=idempotency_key,
                returns=returns,
                independent=independent,
            )
        )

    def stream(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
        independent: bool = False,
    ) -> Stream:
        """Call a method and yield its chunks. See AsyncClient.stream."""
        return Stream(
            self._client.stream(
                method,
                key,
                request,
                timeout=timeout,
                idempotency_key=idempotency_key,
                independent=independent,
            )
        )

    def send(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        after: Duration | None = None,
        id: str | None = None,
        timeout: float | None = None,
        independent: bool = False,
    ) -> str:
        """Send a message and return its id. See AsyncClient.send."""
        return _wait(
            self._client.send(
                method, key, request, after=after, id=id, timeout=timeout, independent=independent
            )
        )

    @overload
    def workflow(self, workflow: Workflow[T], id: str) -> WorkflowHandle[T]: ...
    @overload
    def workflow(self, workflow: str, id: str) -> WorkflowHandle[Any]: ...

    def workflow(self, workflow: Workflow[Any] | str, id: str) -> WorkflowHandle[Any]:
        """Return the handle of a run, which need not exist yet."""
        return WorkflowHandle(self._client.workflow(workflow, id))

    def find(
        self,
        kind: str,
        index: str,
        *,
        equals: IndexValue = ABSENT,
        prefix: str | None = None,
        from_: IndexValue | None = None,
        to: IndexValue | None = None,
        key_prefix: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        query: str | None = None,
        returns: Any = Any,
        as_caller: bool = False,
        timeout: float | None = None,
        independent: bool = False,
    ) -> Page:
        """Return a page of the entities whose value in an index matches. See AsyncClient.find."""
        return _wait(
            self._client.find(
                kind,
                index,
                equals=equals,
                prefix=prefix,
                from_=from_,
                to=to,
                key_prefix=key_prefix,
                reverse=reverse,
                limit=limit,
                cursor=cursor,
                query=query,
                returns=returns,
                as_caller=as_caller,
                independent=independent,
                timeout=timeout,
            )
        )

    def watch(self, query: str, key: str, request: Any = ABSENT, *, returns: Any = Any) -> Watch:
        """Watch a query. See AsyncClient.watch."""
        return Watch(self._client.watch(query, key, request, returns=returns))

    def watch_find(
        self,
        kind: str,
        index: str,
        *,
        equals: IndexValue = ABSENT,
        prefix: str | None = None,
        from_: IndexValue | None = None,
        to: IndexValue | None = None,
        key_prefix: str | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        query: str | None = None,
        returns: Any = Any,
    ) -> Watch:
        """Watch a page of find. See AsyncClient.watch_find."""
        return Watch(
            self._client.watch_find(
                kind,
                index,
                equals=equals,
                prefix=prefix,
                from_=from_,
                to=to,
                key_prefix=key_prefix,
                reverse=reverse,
                limit=limit,
                cursor=cursor,
                query=query,
                returns=returns,
            )
        )

    def subscribe(
        self, kind: str, key: str, *, after: str | None = None, presence: Any = ABSENT
    ) -> Generator[Notice, None, None]:
        """Yield an entity's events. See AsyncClient.subscribe."""
        return _iterate(self._client.subscribe(kind, key, after=after, presence=presence))
