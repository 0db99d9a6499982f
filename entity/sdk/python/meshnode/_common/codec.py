"""Converts between typed values and plain data.

The module hints builds these codecs from type hints.
"""

import dataclasses
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from decimal import Decimal
from enum import Enum, Flag
from functools import reduce
from itertools import repeat
from typing import Any

from .errors import JsonError, retryable
from .json import Pair, dumps, step

Convert = Callable[[Any], Any]

MAX_ISSUES = 20
_MAX_EXPONENT = 1000  # of a Decimal; int() of a huge one would hang


class Invalid(Exception):
    """A value does not match its type. The paths of its issues grow as the error propagates."""

    def __init__(self, message: str, *path: Any) -> None:
        self.issues: list[dict[str, Any]] = [{"path": list(path), "message": message}]

    def prepend(self, key: Any) -> None:
        """Add a step to the start of each issue's path."""
        for issue in self.issues:
            issue["path"].insert(0, key)

    def describe(self, root: str) -> str:
        return "; ".join(
            f"{root}{''.join(map(step, issue['path']))}: {issue['message']}"
            for issue in self.issues
        )


@dataclasses.dataclass(frozen=True, slots=True)
class Codec:
    """Invariant: load(dump(value)) has the declared type.

    Both raise Invalid, and leave their argument unchanged.
    """

    load: Convert
    dump: Convert
    schema: dict[str, Any]
    plain: type | None = None  # values of exactly this type need no conversion


ANY = Codec(lambda data: data, lambda value: value, {})
SCALARS: dict[Any, str] = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    type(None): "null",
}


def convert(function: Convert, value: Any, root: str) -> Any:
    """Apply a codec's load or dump, and raise JsonError if it fails."""
    try:
        return function(value)
    except Invalid as error:
        raise JsonError(error.describe(root)) from None
    except RecursionError:
        raise JsonError(f"{root}: the value is cyclic, or nests too deeply") from None


def load_reply(codec: Codec, reply: Any) -> Any:
    """Convert the reply of another entity, which may be served by another version of the app."""
    with retryable():
        return convert(codec.load, reply, "reply")


def dump_or_plain(codec: Codec, value: Any, root: str) -> Any:
    """Convert a value of the declared type. Let plain data pass, for load to validate."""
    try:
        return convert(codec.dump, value, root)
    except JsonError as mismatch:
        try:
            dumps(value)
        except JsonError:
            raise mismatch from None
    return value


def expect(kind: Any, value: Any) -> Any:
    """Return a value of exactly this type. A subclass would lose its type."""
    if type(value) is not kind and not (kind is tuple and type(value) is Pair):
        names: dict[Any, str] = {**SCALARS, list: "array", dict: "object"}
        want = names.get(kind, kind.__name__)
        got = names.get(type(value), type(value).__name__)
        raise Invalid(f"want {want}, got {got}")
    return value


def scalar(kind: type) -> Codec:
    def check(value: Any) -> Any:
        is_number = kind in (int, float) and type(value) in (int, float)
        if is_number and abs(value) < 2**64 and kind(value) == value:
            return kind(value)  # JSON does not tell 3 from 3.0
        return expect(kind, value)

    return Codec(check, check, {"type": SCALARS[kind]}, kind)


def text(kind: type, name: str, parse: Convert, show: Convert) -> Codec:
    """A type that travels as a string of the named format."""

    def load(data: Any) -> Any:
        try:
            return parse(expect(str, data))
        except (ValueError, ArithmeticError):
            raise Invalid(f"not a valid {name}") from None

    return Codec(load, lambda value: show(expect(kind, value)), {"type": "string", "format": name})


def decimal(data: str) -> Decimal:
    if re.fullmatch(r"[-+.0-9eE]+", data):
        value = Decimal(data)
        if value.is_finite() and abs(value.adjusted()) <= _MAX_EXPONENT:
            return value
    raise Invalid(
        f"want a finite decimal with an exponent from -{_MAX_EXPONENT} to {_MAX_EXPONENT}"
    )


def _integer_key(data: str) -> int:
    if str(value := int(data)) != data:  # two spellings would overwrite each other
        raise ValueError(data)
    return value


def flags(kind: type[Flag]) -> Codec:
    """Any combination of a Flag's members, as an integer."""
    known = reduce(int.__or__, (member.value for member in kind.__members__.values()), 0)

    def load(data: Any) -> Any:
        with suppress(ValueError):
            if not expect(int, data) & ~known:
                return kind(data)
        raise Invalid(f"not a combination of {kind.__name__}")

    return Codec(load, lambda value: load(expect(kind, value).value).value, {"type": "integer"})


def choice(values: list[Any]) -> Codec:
    """A Literal or an enum."""

    def lookup(sources: list[Any], targets: list[Any]) -> Convert:
        pairs = zip(sources, targets, strict=True)
        table = {(type(source), source): target for source, target in pairs}

        def find(value: Any) -> Any:
            try:
                return table[type(value), value]
            except (KeyError, TypeError):
                raise Invalid(f"want one of {', '.join(map(repr, sources))}") from None

        return find

    data = [value.value if isinstance(value, Enum) else value for value in values]
    if not all(type(item) in SCALARS for item in data):
        raise TypeError(f"JSON cannot hold the values {values}")
    return Codec(lookup(data, values), lookup(values, data), {"enum": data})


def _each(
    functions: Iterable[Convert], values: Iterable[Any], keys: Iterable[Any] | None = None
) -> list[Any]:
    results: list[Any] = []
    try:
        for function, value in zip(functions, values, strict=False):  # functions may be endless
            results.append(function(value))
    except Invalid as error:
        error.prepend(len(results) if keys is None else list(keys)[len(results)])
        raise
    return results


def array(kind: type, item: Codec) -> Codec:
    """A list, a set, or a tuple of any length."""

    def each(function: Convert, values: Any) -> list[Any]:
        if item.plain and set(map(type, values)) == {item.plain}:
            return list(values)
        return _each(repeat(function), values)

    def load(data: Any) -> Any:
        items = each(item.load, expect(list, data))
        try:
            return kind(items)
        except TypeError as error:  # a set's item is unhashable
            raise Invalid(str(error)) from None

    def dump(value: Any) -> Any:
        items = each(item.dump, expect(kind, value))
        if kind in (set, frozenset):
            items.sort(key=repr)  # so that an unchanged set is not written
        return items

    return Codec(load, dump, {"type": "array", "items": item.schema})


def fixed_tuple(items: list[Codec]) -> Codec:
    def each(functions: list[Convert], values: Any) -> list[Any]:
        if len(values) != len(items):
            raise Invalid(f"want {len(items)} items, got {len(values)}")
        return _each(functions, values)

    loaders = [item.load for item in items]
    dumpers = [item.dump for item in items]
    schema = {
        "type": "array",
        "prefixItems": [item.schema for item in items],
        "minItems": len(items),
        "maxItems": len(items),
    }
    return Codec(
        lambda data: tuple(each(loaders, expect(list, data))),
        lambda value: each(dumpers, expect(tuple, value)),
        schema,
    )


def mapping(key: Codec, item: Codec) -> Codec:
    def each(convert_key: Convert, convert_item: Convert) -> Convert:
        def run(value: Any) -> Any:
            keys = _each(repeat(convert_key), expect(dict, value), value)
            items = _each(repeat(convert_item), value.values(), value)
            return dict(zip(keys, items, strict=True))

        return run

    if key.plain is int:
        key = text(int, "integer", _integer_key, str)
    return Codec(
        each(key.load, item.load),
        each(key.dump, item.dump),
        {"type": "object", "additionalProperties": item.schema},
    )
