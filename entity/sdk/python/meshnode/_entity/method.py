import functools
import inspect
from collections import abc
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, NoReturn, get_args, get_origin, get_type_hints

from .._common.codec import ANY, Invalid, convert, dump_or_plain
from .._common.errors import EntityError
from .._common.hints import codec_of, export
from .._common.json import ABSENT, python_name
from .._common.pydantic import Use

_STREAMS = (
    abc.Generator,
    abc.Iterator,
    abc.Iterable,
    abc.AsyncGenerator,
    abc.AsyncIterator,
    abc.AsyncIterable,
)


class Method:
    """The handler of a method or a query, and the types that its signature declares."""

    def __init__(
        self,
        handler: abc.Callable[..., Any],
        options: dict[str, Any],
        reply_hint: abc.Callable[[Any], Any] = lambda declared: declared,
        reply_use: Use = "reply",
    ) -> None:
        self.handler = handler
        self.is_query = "query" in options
        self.is_async = inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
        self.participants: dict[str, str] = {
            p["field"]: p["kind"] for p in options.get("participants", ())
        }
        self._optional = {p["field"] for p in options.get("participants", ()) if "optional" in p}
        signature = inspect.signature(handler)
        parameters = [
            p
            for p in signature.parameters.values()
            if p.kind not in (p.KEYWORD_ONLY, p.VAR_KEYWORD)
        ]
        try:
            signature.bind(
                None, *parameters[1:2], **dict.fromkeys(map(python_name, self.participants))
            )
        except TypeError as error:
            raise TypeError(
                "a handler takes a context, optionally one request, "
                f"and any participants as keyword arguments: {error}"
            ) from None
        self.handle_hints: dict[str, Any] = {}
        for field in self.participants:
            # The field may be in **kwargs, or its type may be imported only for a checker.
            with suppress(KeyError, NameError):
                parameter = signature.parameters[python_name(field)]
                self.handle_hints[field] = _resolve(parameter.annotation, handler)
        request = parameters[1] if len(parameters) > 1 else None
        self._takes_request = request is not None
        self.needs_request = (
            request is not None
            and request.default is request.empty
            and request.kind != request.VAR_POSITIONAL
        )
        self.state_hint = (get_args(_resolve(parameters[0].annotation, handler)) or (Any,))[0]
        self.request_hint = _resolve(request.annotation, handler) if request else Any
        self._request = codec_of(self.request_hint, "request")
        self._sent = codec_of(self.request_hint, "declared")
        chunk, reply = _results(_resolve(signature.return_annotation, handler))
        self._chunk = codec_of(chunk, "reply")
        self.reply_hint = reply_hint(reply)
        self.reply = codec_of(self.reply_hint, "reply")
        self._reply_encoder = (
            self.reply if reply_use == "reply" else codec_of(self.reply_hint, reply_use)
        )
        self._untyped_reply_use: Use = "event" if reply_use == "reply" else "sent"
        self._has_reply = self.reply.plain is not type(None)
        schemas = {"request_schema": self._request.schema, "reply_schema": self.reply.schema}
        self.manifest = {**options, **{name: schema for name, schema in schemas.items() if schema}}

    def arguments(self, request: Any) -> tuple[Any, ...]:
        """Return the handler's arguments after the context, or raise the status 400."""
        try:
            if request is ABSENT and self.needs_request:
                raise Invalid("required")
            if request is ABSENT or not self._takes_request:
                return ()
            return (self._request.load(request),)
        except Invalid as error:
            raise EntityError(400, error.describe("request"), {"issues": error.issues}) from None

    def keys_in(self, request: Any, field: str) -> list[Any] | None:
        """Return what a field of participants holds, unchecked, or None if it is optional and names
        no participant.
        """
        value = request.get(field) if isinstance(request, dict) else None
        if field in self._optional and value in (None, ""):
            return None
        return value if isinstance(value, list) else [value]

    def encode_request(self, request: Any, use: Use = "sent") -> bytes:
        codec = self._sent if use == "sent" else codec_of(self.request_hint, use)
        return export(dump_or_plain(codec, request, "request"), "request", use)

    def encode_chunk(self, chunk: Any) -> bytes:
        return export(convert(self._chunk.dump, chunk, "chunk"), "chunk")

    def encode_reply(self, reply: Any) -> bytes | None:
        data = reply if self.reply is ANY else convert(self._reply_encoder.dump, reply, "reply")
        return export(data, "reply", self._untyped_reply_use) if self._has_reply else None


def result_hint(function: abc.Callable[..., Any]) -> Any:
    """Return the type that a function declares for its result, once that is awaited."""
    declared = function.func if isinstance(function, functools.partial) else function
    annotations = getattr(declared, "__annotations__", {})
    if "return" not in annotations:
        return Any
    _, reply = _results(_resolve(annotations["return"], function))
    return reply


def _resolve(annotation: Any, handler: Any) -> Any:
    """Evaluate the strings in an annotation."""
    if annotation is inspect.Parameter.empty:
        return Any
    function = inspect.unwrap(handler.func if isinstance(handler, functools.partial) else handler)
    scope = getattr(function, "__globals__", None) or getattr(function.__call__, "__globals__", {})
    holder: Any = SimpleNamespace(__annotations__={"hint": annotation})
    return get_type_hints(holder, scope, {}, include_extras=True)["hint"]


def _results(hint: Any) -> tuple[Any, Any]:
    """Split a return type into those of the chunks and of the reply."""
    kind = get_origin(hint) or hint
    args = get_args(hint) or (Any,)
    if kind in _STREAMS:
        return args[0], args[2] if len(args) == 3 else Any
    if kind in (abc.Awaitable, abc.Coroutine):
        return Any, args[-1]
    return Any, None if hint is NoReturn else hint
