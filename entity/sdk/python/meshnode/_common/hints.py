"""Builds codecs from type hints."""

import dataclasses
import functools
import types
import typing
from collections import abc, deque
from datetime import date, datetime
from decimal import Decimal
from enum import Enum, Flag
from typing import Any, get_args, get_origin, get_type_hints
from uuid import UUID

from . import codec as _codec
from . import pydantic as _pydantic
from . import records, unions
from .codec import ANY, Codec, Invalid, convert
from .errors import JsonError
from .json import dumps
from .outcome import Failure, Outcome

_ARRAYS: dict[Any, type] = {
    list: list,
    abc.Sequence: list,
    tuple: tuple,
    set: set,
    frozenset: frozenset,
    deque: deque,
}
_SIMPLE: dict[Any, Codec] = {
    Any: ANY,
    object: ANY,
    None: _codec.scalar(type(None)),
    **{kind: _codec.scalar(kind) for kind in _codec.SCALARS},
    datetime: _codec.text(
        datetime,
        "date-time",
        lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
        datetime.isoformat,
    ),
    date: _codec.text(date, "date", date.fromisoformat, date.isoformat),
    UUID: _codec.text(UUID, "uuid", UUID, str),
    Decimal: _codec.text(
        Decimal, "decimal", _codec.decimal, lambda value: str(_codec.decimal(str(value)))
    ),
}


def codec_of(hint: Any, use: _pydantic.Use) -> Codec:
    """Return the codec of a type hint. Raise TypeError if JSON cannot hold that type."""
    builder = _Builder(use)
    codec = builder.build(hint, {})
    if not builder.definitions:
        return codec
    return dataclasses.replace(codec, schema={**codec.schema, "$defs": builder.definitions})


cached_codec_of: abc.Callable[[Any, _pydantic.Use], Codec] = functools.lru_cache(1024)(codec_of)


def declares_type(value: Any) -> bool:
    """Report whether a value's class says how to encode it."""
    return (
        isinstance(value, Enum)
        or dataclasses.is_dataclass(type(value))
        or _pydantic.is_model(type(value))
    )


def export(value: Any, root: str, use: _pydantic.Use = "event") -> bytes:
    """Encode an outgoing value without a hint.

    It may hold dataclasses, enums and pydantic models.
    """
    try:
        return dumps(value, root)
    except JsonError:
        pass
    return dumps(convert(functools.partial(_to_plain, use=use), value, root), root)


def _to_plain(value: Any, use: _pydantic.Use) -> Any:
    if type(value) not in (list, dict):
        if declares_type(value):
            return cached_codec_of(type(value), use).dump(value)
        return value
    result = value.copy()
    for key in value if type(value) is dict else range(len(value)):
        try:
            result[key] = _to_plain(value[key], use)
        except Invalid as error:
            error.prepend(key)
            raise
    return result


class _Builder:
    """Builds one codec.

    Its schema is inline, except for recursive types and those inside pydantic models.
    """

    def __init__(self, use: _pydantic.Use) -> None:
        self.definitions: dict[str, Any] = {}
        self._use = use
        self._named: dict[Any, Codec] = {}
        self._building: dict[Any, str] = {}  # the name that each would have in definitions

    def build(self, hint: Any, variables: dict[Any, Codec]) -> Codec:
        kind = get_origin(hint) or hint
        args = get_args(hint)
        if kind in _SIMPLE:
            return _SIMPLE[kind]
        if isinstance(hint, typing.TypeVar):
            return variables.get(hint, ANY)
        if self._is_for_pydantic(kind, args):
            return _pydantic.codec_of(hint, self._use, self.definitions)
        if kind is typing.Annotated or _qualifier(hint):
            return self.build(args[0], variables)
        if hasattr(hint, "__supertype__"):  # NewType
            return self.build(hint.__supertype__, variables)
        if isinstance(kind, type) and issubclass(kind, Flag):
            return _codec.flags(kind)
        if kind is typing.Literal or (isinstance(kind, type) and issubclass(kind, Enum)):
            return _codec.choice(list(args or hint))
        if kind in (typing.Union, types.UnionType):
            members = [self.build(arg, variables) for arg in args if arg is not type(None)]
            codec = unions.union(members) if len(members) > 1 else members[0]
            return unions.optional(codec) if len(members) < len(args) else codec
        items = [self.build(arg, variables) for arg in args if arg is not ...]
        if kind is tuple and args and args[-1] is not ...:
            return _codec.fixed_tuple(items)
        if kind in _ARRAYS:
            return _codec.array(_ARRAYS[kind], *(items or [ANY]))
        if kind in (dict, abc.Mapping):
            return _codec.mapping(*(items or [ANY, ANY]))
        is_typed_dict = hasattr(kind, "__required_keys__")
        is_alias = hasattr(kind, "__value__")
        if dataclasses.is_dataclass(kind) or is_typed_dict or is_alias:
            return self._build_named(kind, items)
        raise TypeError(
            f"JSON cannot hold the type {hint!r}; "
            "use plain data, a dataclass, an enum or a pydantic model"
        )

    def _is_for_pydantic(self, kind: Any, args: tuple[Any, ...]) -> bool:
        if _pydantic.is_model(kind):
            return True
        if kind is typing.Annotated:
            return any(map(_pydantic.is_constraint, args[1:]))
        # It converts a state's list or dict of models faster than one model at a time.
        is_collection = bool(args) and (kind, *args[:-1]) in ((list,), (dict, str))
        return self._use == "state" and is_collection and _pydantic.is_model(args[-1])

    def _build_named(self, kind: Any, items: list[Codec]) -> Codec:
        """Build a dataclass, a TypedDict or a type alias, which may refer to itself."""
        key = (kind, *(item.load for item in items))
        named = self._named
        if key in named:
            return named[key]
        if name := self._building.get(key):
            self.definitions[name] = {}
            return Codec(
                lambda data: named[key].load(data),
                lambda value: named[key].dump(value),
                {"$ref": f"#/$defs/{name}"},
            )
        name = self._building[key] = f"{kind.__name__}{len(self._building) or ''}"
        variables = dict(zip(getattr(kind, "__parameters__", ()), items, strict=False))
        if isinstance(kind, type):
            named[key] = self._build_class(kind, variables)
        else:
            named[key] = self.build(kind.__value__, variables)
        if name in self.definitions:
            self.definitions[name] = named[key].schema
        return named[key]

    def _build_class(self, kind: Any, variables: dict[Any, Codec]) -> Codec:
        hints = get_type_hints(kind, include_extras=True)
        if any(isinstance(hint, dataclasses.InitVar) for hint in hints.values()):
            raise TypeError(f"{kind.__name__} has an InitVar, so it could not be decoded again")
        if not hasattr(kind, "__required_keys__"):
            names = [field.name for field in dataclasses.fields(kind)]
            fields = {name: self.build(hints[name], variables) for name in names}
            codec = records.instance(kind, fields)
            if kind in (Outcome, Failure):  # a newer node may add fields
                return records.ignoring_unknown(codec)
            return codec
        # __required_keys__ misses the qualifiers in string annotations.
        required = {
            name for name in kind.__required_keys__ if _qualifier(hints[name]) != "NotRequired"
        }
        required.update(name for name in hints if _qualifier(hints[name]) == "Required")
        return records.record(
            {name: self.build(hint, variables) for name, hint in hints.items()}, required
        )


def _qualifier(hint: Any) -> str | None:
    # Older Pythons take the qualifiers from typing_extensions, so compare their names.
    name = getattr(get_origin(hint), "_name", None)
    return name if name in ("Required", "NotRequired", "ReadOnly", "Final") else None
