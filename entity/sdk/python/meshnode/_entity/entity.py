import asyncio
import copy
import json
import re
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from typing import Any, Generic, Literal, TypeVar, get_args

from .._common.codec import Codec, Invalid, convert, dump_or_plain
from .._common.duration import Duration, duration
from .._common.errors import EntityError, JsonError, log, retryable
from .._common.hints import codec_of, declares_type
from .._common.json import dumps
from .index import IndexValue, index_value
from .initial import check_has_members, check_not_generated
from .method import Method

S = TypeVar("S")
F = TypeVar("F", bound=Callable[..., Any])
IndexFunction = TypeVar("IndexFunction", bound=Callable[[Any], IndexValue | None])

_MAX_INDEXES = 8
_HOOKS = {"authorize": ("query", "Authorize"), "presencechanged": ("method", "PresenceChanged")}
Participants = Mapping[str, "str | Entity[Any]"]

# For the states that a migration job or a backfill converts. No handler waits for these threads.
_conversions = ThreadPoolExecutor(8, "meshnode-migrate")


def present(**members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value is not None}


# The built-in methods of every kind.
_RESERVED = {
    "CheckAccess",
    "CountStates",
    "DeleteState",
    "DeleteTimer",
    "EditState",
    "FindStates",
    "ImportState",
    "IndexState",
    "InspectRows",
    "InspectState",
    "ListStates",
    "MigrateStates",
    "PurgeState",
    "VisitState",
    "WatchEvents",
}


class Entity(Generic[S]):
    """A kind of entity. It holds no per-key state.

    Each new entity gets a copy of state, which is one fixed value, so it cannot have a
    default_factory that makes ids or times. Every state must keep the keys of a dict.

    expire deletes an entity that has neither changed nor published for that long. If you add or
    shorten it, it applies to an existing entity at its next write, or by `meshnode entity migrate`.
    If you lengthen or remove it, that applies to all at once.

    schema is the version of the state's shape. migrate(state, schema) converts a state of an older
    schema, and runs on each call until one changes the state. `meshnode entity migrate` converts
    all stored states, after which you can drop old cases.

    The storage "durable" needs a node with a store. With "memory", a crash loses the node's
    entities.

    concurrency caps how many messages and timers of this kind run on one node at once. Calls do not
    count. Without it, the node runs as many as raise the throughput. Set it if a dependency rejects
    excess requests, instead of slowing down.

    The state's type is T of Entity[T], or of the handlers' Context[T]. Otherwise it is the class of
    state, if that is a dataclass, an enum or a pydantic model.
    """

    def __init__(
        self,
        kind: str,
        *,
        state: S,
        storage: Literal["durable", "memory"] = "durable",
        expire: Duration | None = None,
        concurrency: int | None = None,
        schema: int = 1,
        migrate: Callable[[Any, int], S] | None = None,
    ) -> None:
        if storage not in ("durable", "memory"):
            raise ValueError(f'{kind}: storage {storage}: want "durable" or "memory"')
        if schema < 1:
            raise ValueError(f"{kind}: schema {schema}: want an integer from 1")
        if concurrency is not None and not (type(concurrency) is int and concurrency >= 1):
            raise ValueError(f"{kind}: concurrency {concurrency!r}: want an integer from 1")
        if schema > 1 and migrate is None:
            raise ValueError(f"{kind}: schema {schema} needs a migrate function")
        self.kind = kind
        self.storage = storage
        self.schema = schema
        self._template = copy.deepcopy(state)
        self._expire = duration(expire)
        self._concurrency = concurrency
        self._migrate = migrate
        # Each handler has its options, as in the manifest.
        self._handlers: dict[str, tuple[Callable[..., Any], dict[str, Any]]] = {}
        self._indexes: dict[str, tuple[Callable[[S], Any], int]] = {}  # with their versions

    def method(
        self,
        name: str,
        *,
        participants: Participants | None = None,
        internal: bool = False,
        timeout: Duration | None = None,
        concurrency: int | Literal["auto"] | None = None,
        attempts: int | None = None,
        backoff: Duration | None = None,
    ) -> Callable[[F], F]:
        """Register a handler, which takes a Context and optionally the request, and returns the
        reply.

        A plain function runs in a thread, and a coroutine on the event loop. A generator of either
        kind yields chunks. Type hints validate and convert the request and the reply. The default
        timeout is 5 s.

        participants makes it a transaction. It maps fields of the request, which hold a key or a
        list of keys, to kinds, by name or Entity. For each, the handler gets a keyword argument
        (`from_` for "from") with a Participant, or a list of them. A field written as "to?" may be
        absent, None or empty, and the argument is then None.

        concurrency caps how many of its handlers run on one node at once, for calls and messages
        together. Set it to what a dependency can serve, or to "auto" to follow the latency.

        A message or timer whose handler fails gets 12 attempts by default, with a backoff that
        starts at 0.1 s and doubles. Unavailable nodes and the status 503 do not count.

        Only your handlers, timers and operators can reach an internal method, whatever the policy
        says. Use that for one that trusts its request, such as the target of a reply_to.

        The node calls a method named "PresenceChanged" after the presence set has changed.
        """
        return self._register(
            name,
            participants,
            present(
                internal=internal or None,
                timeout=duration(timeout),
                concurrency=concurrency,
                attempts=attempts,
                backoff=duration(backoff),
            ),
        )

    def query(
        self,
        name: str,
        *,
        participants: Participants | None = None,
        internal: bool = False,
        cached_read: bool = False,
        timeout: Duration | None = None,
        concurrency: int | Literal["auto"] | None = None,
    ) -> Callable[[F], F]:
        """Register a handler that changes nothing.

        It reads the last committed state, and does not wait for a running method.

        It reads its participants, which are declared as for a method, as one snapshot.

        With cached_read it reads the state in the owner's memory, without asking the store. That is
        cheaper, and works while the store is down. After a failover it may miss changes for a
        second, or for as long as the store is down; so may the Authorize that guards it.

        One named "Authorize" gets an Access, and decides what end users may do with the entity:
        call it, subscribe to it, find it, or make it a participant. Only the result True admits.
        """
        options = present(
            query=True,
            internal=internal or None,
            cached_read=cached_read or None,
            timeout=duration(timeout),
            concurrency=concurrency,
        )
        if name == "Authorize":
            options["inline"] = True
        return self._register(name, participants, options)

    def index(self, name: str, *, version: int = 1) -> Callable[[IndexFunction], IndexFunction]:
        """Register a function of the state, by whose result Client.find selects entities.

        It returns a string, a number, an enum of those, or None to leave the entity out. It runs on
        the event loop with each change of the state. Raise version when you change it, and the
        nodes index all entities again.
        """
        if not isinstance(name, str) or not re.fullmatch(r"[\w-]{1,48}", name, re.ASCII):
            raise ValueError(
                f"{self.kind}: index {name}: want a name of 1 to 48 letters, digits, _ and -, "
                'as in @entity.index("topic")'
            )
        if type(version) is not int or not 1 <= version < 2**32:
            raise ValueError(
                f"{self.kind}: index {name}: version {version}: want an integer from 1"
            )
        if self.storage != "durable":
            raise ValueError(f"{self.kind}: index {name}: only a durable kind can have indexes")

        def register(function: IndexFunction) -> IndexFunction:
            self._check_new(f"{self.kind}: index {name}", name in self._indexes)
            if len(self._indexes) == _MAX_INDEXES:
                raise ValueError(
                    f"{self.kind}: index {name}: a kind has at most {_MAX_INDEXES} indexes"
                )
            self._indexes[name] = (function, version)
            return function

        return register

    def _check_new(self, label: str, exists: bool) -> None:
        if exists:
            raise ValueError(f"{label} is defined twice")
        if "_methods" in vars(self):
            raise RuntimeError(f"{label} is defined after the kind was first used")

    def _register(
        self, name: str, participants: Participants | None, options: dict[str, Any]
    ) -> Callable[[F], F]:
        if not isinstance(name, str):
            raise TypeError('give the method a name, as in @entity.method("Add")')
        cap = options.get("concurrency", "auto")
        if cap != "auto" and not (type(cap) is int and cap >= 1):
            raise ValueError(
                f'{self.kind}.{name}: concurrency {cap!r}: want an integer from 1, or "auto"'
            )
        if name in _RESERVED:
            raise ValueError(f"{self.kind}: the name {name} is reserved")
        hook = _HOOKS.get(name.replace("_", "").lower())
        handler_type = "query" if "query" in options else "method"
        # Without Authorize, the entity would be unguarded.
        if hook and hook != (handler_type, name):
            raise ValueError(
                f"{self.kind}: {name}: the node calls only a {hook[0]} named {hook[1]}; "
                "declare that, or choose another name"
            )
        if participants:
            options["participants"] = self._participant_fields(name, participants)

        def register(handler: F) -> F:
            self._check_new(f"{self.kind}.{name}", name in self._handlers)
            self._handlers[name] = handler, {"name": name, **options}
            return handler

        return register

    def _participant_fields(self, name: str, participants: Participants) -> list[dict[str, Any]]:
        """Check a handler's participants, and return them as in the manifest."""
        invalid = TypeError(
            f"{self.kind}.{name}: participants: want the names of fields and kinds, "
            f'as in {{"to": "account"}}'
        )
        if not isinstance(participants, Mapping):
            raise invalid
        fields = []
        for field, target in participants.items():
            kind = target.kind if isinstance(target, Entity) else target
            if not all(isinstance(text, str) and text for text in (field, kind)):
                raise invalid
            optional = field.endswith("?") or None
            fields.append(present(field=field.removesuffix("?"), kind=kind, optional=optional))
        if self.storage != "durable":
            raise ValueError(f"{self.kind}.{name}: only a durable kind can have participants")
        return fields

    @cached_property
    def _methods(self) -> dict[str, Method]:
        """Built on first use, because a hint may name a class that is defined after its handler."""
        methods = {}
        for name, (handler, options) in self._handlers.items():
            try:
                methods[name] = Method(handler, options)
            except (NameError, TypeError) as error:
                raise TypeError(f"the signature of {self.kind}.{name}: {error}") from error
        return methods

    @cached_property
    def _codec(self) -> Codec:
        hints = get_args(getattr(self, "__orig_class__", None)) or [
            m.state_hint for m in self._methods.values() if m.state_hint is not Any
        ]
        if any(hint != hints[0] for hint in hints):
            raise TypeError(
                f"the handlers of {self.kind} disagree on the state's type; "
                "declare it with Entity[T]"
            )
        if hints:
            return codec_of(hints[0], "state")
        return codec_of(type(self._template) if declares_type(self._template) else Any, "state")

    @cached_property
    def _initial(self) -> bytes:
        return self._encode(self._template)

    def _manifest(self) -> dict[str, Any]:
        convert(check_not_generated, self._template, "state")
        self._load(None, 0)  # an invalid initial state fails the start, and not the first call
        indexes = [
            {"name": name, "version": version} for name, (_, version) in self._indexes.items()
        ] or None
        methods = [m.manifest for m in self._methods.values()]
        return present(
            name=self.kind,
            expire=self._expire,
            concurrency=self._concurrency,
            storage=self.storage,
            schema=self.schema,
            methods=methods,
            indexes=indexes,
        )

    def _index_entries(self, state: S) -> list[dict[str, Any]]:
        entries = []
        for name, (function, version) in self._indexes.items():
            try:
                value = function(state)
            except Exception as error:  # also an EntityError, because the caller is not at fault
                detail = f"index {name}: its function failed; see the app's log"
                with retryable():
                    raise JsonError(detail) from error
            if value is not None:
                value = index_value(value, f"index {name}")
            entries.append({"name": name, "version": version, "value": value})
        return entries

    def _encode(self, state: Any) -> bytes:
        convert(self._check_members, state, "state")
        return dumps(convert(self._codec.dump, state, "state"), "state")

    def _check_members(self, state: Any) -> Any:
        check_has_members(self._template, state)
        return state

    async def _answer_index_state(self, stored: Any, schema: int) -> bytes:
        def answer() -> bytes:
            return self._index_state(self._load(stored, schema), schema)

        if 0 < schema < self.schema:  # migrate may block
            return await asyncio.wrap_future(_conversions.submit(answer))
        return answer()

    def _index_state(self, state: Any, stored_schema: int) -> bytes:
        """Return the result of IndexState. It includes a migrated state, because the node stores
        index values only with the state that they describe.
        """
        members = []
        if 0 < stored_schema < self.schema:
            members.append(b'"state":%b,"schema":%d' % (self._encode(state), self.schema))
        members.append(b'"indexes":' + dumps(self._index_entries(state)))
        return b"{%b}" % b",".join(members)

    def _load(self, state: Any, schema: int) -> Any:
        """Return the state that a handler sees: the initial one, or the stored one in the current
        schema.
        """
        if schema > self.schema:
            raise EntityError(
                503,
                f"the state has schema {schema}, "
                f"and this version of {self.kind} knows only up to {self.schema}",
            )
        if schema == 0:
            state = json.loads(self._initial)
        elif schema < self.schema and self._migrate:
            migrated = self._migrate(state, schema)
            if migrated is None and state is not None:
                raise TypeError(f"{self.kind}: migrate returned no state")
            with retryable():
                text = dumps(dump_or_plain(self._codec, migrated, "state"), "state")
                loaded = convert(self._codec.load, json.loads(text), "state")
                return convert(self._check_members, loaded, "state")
        try:
            return self._check_members(self._codec.load(state))
        except Invalid as error:
            # Another version of the app may read it, so messages must be retried.
            detail = (
                f"the stored state does not fit this version of {self.kind}: "
                f"{error.describe('state')}; raise the schema, and migrate it"
            )
            log.error("%s", detail)
            raise EntityError(503, detail) from None
