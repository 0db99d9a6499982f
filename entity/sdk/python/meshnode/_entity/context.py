import asyncio
import json
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from .._common.caller import Caller, caller_of
from .._common.codec import Codec, load_reply
from .._common.duration import Duration, duration
from .._common.errors import EntityError, JsonError
from .._common.hints import cached_codec_of, export
from .._common.json import ABSENT, dumps
from .._common.pydantic import Use
from .collections import List, Map
from .entity import present
from .method import Method
from .presence import encode_audience, entries_of

if TYPE_CHECKING:
    from .run import Run

S = TypeVar("S")
V = TypeVar("V")


class Context(Generic[S]):
    """One call to an entity.

    Its effects are committed together when the handler returns, or not at all.

    Each effect is encoded when it is added, so later changes to its value do not apply. An effect
    that would be discarded raises RuntimeError. In a coroutine, await chunk, query, presence,
    committed and the operations of a collection. In a plain function, they block.
    """

    __slots__ = ("_caller", "_run", "call_id", "key")

    def __init__(self, run: "Run", caller: dict[str, Any] | None) -> None:
        self.key: str = run.call["key"]
        """The entity's key."""
        self.call_id: str = run.call.get("call_id", "")
        """Unique per kind, key, call and tick.

        In a durable kind, it is the same each time that the handler runs for this call.
        """
        self._run = run
        self._caller = caller

    def now(self) -> datetime:
        """Return when the handler was called, in UTC, by the clock that fires timers.

        Unlike datetime.now, it follows a harness that skips time.
        """
        return datetime.fromtimestamp(self._run.call["now"] / 1000, timezone.utc)

    @property
    def state(self) -> S:
        """Change it in place, or assign to it."""
        if not self._run.cancelled:  # cleanup code may read it
            self._run.check_running("ctx.state")
        return cast(S, self._run.state)

    @state.setter
    def state(self, value: S) -> None:
        self._run.check_effect("ctx.state", stored=True)
        self._run.state = value

    @property
    def cache(self) -> Any:
        """A value that you derive from the state and keep in step with it.

        It is never stored, and any run may find None.
        """
        self._run.check_running("ctx.cache")
        self._run.used_cache = True
        return self._run.cache

    @cache.setter
    def cache(self, value: Any) -> None:
        self._run.check_effect("ctx.cache")
        self._run.cache = value
        self._run.used_cache = True

    @property
    def caller(self) -> Caller:
        """Who made the call."""
        if not self._run.is_authorizing:
            self._run.call["watched"] = False  # the result is not shareable
        return caller_of(self._caller)

    @property
    def metadata(self) -> Mapping[str, str]:
        """The call's metadata, including the trace context."""
        return self._run.call.get("metadata") or {}

    @property
    def cancelled(self) -> bool:
        """Whether the node has cancelled the call.

        Poll it in a thread; a coroutine gets CancelledError.
        """
        return self._run.cancelled

    @overload
    def map(self, name: str, hint: type[V]) -> Map[V]: ...
    @overload
    def map(self, name: str, hint: object = ...) -> Map[Any]: ...

    def map(self, name: str, hint: object = Any) -> Map[Any]:
        """Return one of the entity's maps.

        Its rows are read on demand, and committed with the state.

        hint is the type of the values: bytes, or any that a state can have. Without it, they are
        plain data or bytes. A write applies even if you do not await it, and if the node rejects
        it, the call fails.
        """
        return Map(self._run, "map", name, hint)

    @overload
    def list(self, name: str, hint: type[V]) -> List[V]: ...
    @overload
    def list(self, name: str, hint: object = ...) -> List[Any]: ...

    def list(self, name: str, hint: object = Any) -> List[Any]:
        """Return one of the entity's lists. See map."""
        return List(self._run, "list", name, hint)

    def set_timer(
        self,
        name: str,
        method: str,
        request: Any = ABSENT,
        *,
        after: Duration | None = None,
        every: Duration | None = None,
        at: datetime | str | None = None,
        cron: str | None = None,
        zone: str | None = None,
    ) -> None:
        """Schedule a call to a method of this entity, such as "Clear".

        It replaces the timer of that name.

        Give one of after, every, at and cron. cron has five fields, and zone is an IANA name.
        """
        self._run.check_effect("ctx.set_timer", stored=True)
        if method not in self._run.entity._methods:
            raise self._run.refusal(f"timer {name}: {self._run.entity.kind} has no method {method}")
        if isinstance(at, datetime):
            if at.utcoffset() is None:
                raise ValueError(f"timer {name}: at needs a time zone")
            at = at.isoformat()
        when = present(after=duration(after), every=duration(every), at=at, cron=cron)
        if len(when) != 1:
            raise ValueError(f"timer {name}: want exactly one of after, every, at and cron")
        text = self._deliverable(f"timer {name}", f"{self._run.entity.kind}.{method}", request)
        timer = dumps(present(name=name, method=method, zone=zone, **when), "timer")
        self._run.timers[name] = with_request(timer, text)

    def cancel_timer(self, name: str) -> None:
        """Cancel the timer of that name, if there is one."""
        self._run.check_effect("ctx.cancel_timer")
        self._run.timers[name] = None

    def send(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        after: Duration | None = None,
        reply_to: str | None = None,
        as_caller: bool = False,
    ) -> None:
        """Send a message to a method such as "stock.Reserve" after the commit.

        after and reply_to need a durable kind.

        reply_to names an internal method of this entity, which is then called exactly once with the
        message's Outcome.

        as_caller is as for query.
        """
        self._run.check_effect("ctx.send")
        effect = f"send[{len(self._run.messages)}]"
        text = self._deliverable(effect, method, request)
        if reply_to is not None:
            message = with_request(dumps({"method": method, "key": key}, "message"), text)
            self._check_reply_to(f"{effect}: reply_to", reply_to, message)
        members = present(method=method, key=key, after=duration(after), reply_to=reply_to)
        members |= authority(self._run, as_caller)
        self._run.messages.append(with_request(dumps(members, "message"), text))

    def publish(
        self,
        event: Any,
        *,
        to_user: str = ABSENT,
        to_connection: str = ABSENT,
        except_user: str = ABSENT,
        except_connection: str | None = None,
    ) -> None:
        """Send an event to the entity's subscribers after the commit, or to those that the options
        select.

        A user matches only callers with the role "user". Only except_connection may be None, which
        excludes nobody.
        """
        self._run.check_effect("ctx.publish")
        audience = encode_audience(
            "ctx.publish",
            to_user=to_user,
            to_connection=to_connection,
            except_user=except_user,
            except_connection=except_connection,
        )
        self._run.events.append((export(event, "event"), audience))

    def emit(
        self,
        event: Any,
        *,
        to_user: str = ABSENT,
        to_connection: str = ABSENT,
        except_user: str = ABSENT,
        except_connection: str | None = None,
    ) -> Any:
        """Send a transient event at once, although the call may still fail or run again.

        Await it to keep pace with the node.
        """
        self._run.check_effect("ctx.emit")
        audience = encode_audience(
            "ctx.emit",
            to_user=to_user,
            to_connection=to_connection,
            except_user=except_user,
            except_connection=except_connection,
        )
        text = export(event, "event")
        if audience:
            text += b',"audience":' + audience
        return self._run.request("emit", text)

    def chunk(self, value: Any) -> Any:
        """Send a provisional part of the reply at once."""
        self._run.check_effect("ctx.chunk")
        return self._run.request("chunk", self._run.method.encode_chunk(value))

    def delete(self) -> None:
        """Delete the state, all rows and all timers. Afterwards, this call cannot change them."""
        self._run.check_effect("ctx.delete")
        if not self._run.state_at_delete:
            self._run.state_at_delete = self._run.entity._encode(self._run.state)

    def query(
        self,
        method: str,
        key: str,
        request: Any = ABSENT,
        *,
        returns: Any = None,
        as_caller: bool = False,
    ) -> Any:
        """Run a query such as "stock.Level", and return its reply. Raise CallError if it fails.

        The reply has the type returns, or else the declared one if this app serves the kind.

        The entity may change before this call commits. A method cannot query its own entity or a
        participant this way.

        as_caller applies the policy and Authorize as if this handler's caller had made the request.
        Without it, the request has the app's authority, so set it if the caller has chosen the key.
        """
        target = self._target(method)
        codec = reply_codec(target, returns)
        query = dumps(
            {"method": method, "key": _key(key), **authority(self._run, as_caller)}, "query"
        )
        text = with_request(query, encode_request(target, request))
        return self._run.ask("query", text, lambda reply: load_reply(codec, reply))

    def presence(self) -> Any:
        """Return a list with a PresenceEntry for each connection that is subscribed to this entity
        with a presence value.
        """
        return self._run.ask("presence", b"true", entries_of)

    def committed(self) -> Any:
        """Wait until the state that this run started from is committed, as you must before you act
        on the outside world.

        Return its version: 0 for a new or in-memory entity.
        """
        return self._run.committed()

    def _target(self, method: str) -> Method | None:
        kind, _, name = method.rpartition(".")
        entity = self._run.entities.get(kind)
        return entity._methods.get(name) if entity else None

    def _check_reply_to(self, effect: str, name: str, message: bytes) -> None:
        """Raise if the method would reject the report of the message's failure, for which it could
        then never compensate.
        """
        entity = self._run.entity
        if entity.storage != "durable":
            raise self._run.refusal(f"{effect} needs a durable kind")
        if name not in entity._methods:
            hint = "; name one of its own, without a prefix" if "." in str(name) else ""
            raise self._run.refusal(f"{effect}: {entity.kind} has no method {name}{hint}")
        failed = {
            "id": "id",
            **json.loads(message),
            "error": {"status": 500, "code": "Internal", "detail": "failed"},
        }
        try:
            self._deliverable(effect, f"{entity.kind}.{name}", failed)
        except JsonError as error:
            raise JsonError(
                f"{error}; the reply_to method must take the Outcome of {failed['method']}"
            ) from None
        method = entity._methods[name]
        for member, kind in method.participants.items():
            keys = method.keys_in(failed, member) or []
            names_sender = kind == entity.kind and self.key in keys
            if names_sender or not all(isinstance(key, str) and key for key in keys):
                raise self._run.refusal(
                    f'{effect}: {name} has participants in the field "{member}", '
                    'where the outcome would name no other entity; "key" names the receiver'
                )

    def _deliverable(self, effect: str, method: str, request: Any) -> bytes | None:
        """Encode the request of a message or a timer.

        Raise if this app knows that its delivery would fail.
        """
        target = self._target(method)
        kind, _, name = method.rpartition(".")
        if not kind:
            raise self._run.refusal(
                f"{effect}: method {method}: want a full name, "
                f'such as "{self._run.entity.kind}.{name}"'
            )
        if kind in self._run.entities and target is None:
            raise self._run.refusal(f"{effect}: {kind} has no method {name}")
        if target and target.is_query:
            raise self._run.refusal(
                f"{effect}: {method} is a query, which cannot receive messages or timers"
            )
        text = encode_request(target, request)
        try:
            if target:
                target.arguments(json.loads(text) if text else ABSENT)
        except EntityError as error:  # this handler's fault, and not its caller's
            raise JsonError(f"{error} (for {method})") from None
        return text


def authority(run: "Run", as_caller: bool) -> dict[str, Any]:
    """Return the members of a query or a message that say whose permissions apply."""
    if as_caller and run.is_authorizing:
        raise run.refusal("Authorize cannot use as_caller; pass the caller's name in the request")
    if run.is_authorizing:  # it has no handles for participants
        return {"independent": True}
    return {"as_caller": True} if as_caller else {}


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _key(key: object) -> str:
    if not isinstance(key, str) or not key:
        raise JsonError(f"key: want a non-empty string, got {key!r}")
    return key


def encode_request(target: Method | None, request: Any, use: Use = "sent") -> bytes | None:
    if request is ABSENT:
        return None
    return target.encode_request(request, use) if target else export(request, "request", use)


def reply_codec(target: Method | None, returns: Any) -> Codec:
    """Return the codec of the type returns, or else that of the target's declared reply."""
    if target and returns is None:
        return target.reply
    return cached_codec_of(returns or Any, "reply")


def with_request(members: bytes, request: bytes | None) -> bytes:
    return b'%b,"request":%b}' % (members[:-1], request) if request else members
