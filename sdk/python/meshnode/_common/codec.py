"""Converts between typed values and plain data. _hints builds these codecs from type hints."""

import dataclasses
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from decimal import Decimal
from enum import Enum, Flag
from functools import reduce
from itertools import repeat
from typing import Any

from .errors import JsonError
from .json import Pair, dumps, python_name, step

Convert = Callable[[Any], Any]

MAX_ISSUES = 20
_MAX_EXPONENT = 1000  # of a Decimal; int() of a huge one would hang
# The outcomes of the unions inside the outermost one. Without them, recursive types backtrack exponentially.
_tried: ContextVar[dict[tuple[int, int], Any] | None] = ContextVar("meshnode.unions", default=None)


class Invalid(Exception):
    """A value does not match its type. The paths of its issues grow as the error propagates."""

    def __init__(self, message: str, *path: Any) -> None:
        self.issues: list[dict[str, Any]] = [{"path": list(path), "message": message}]

    def under(self, key: Any) -> "Invalid":
        for issue in self.issues:
            issue["path"].insert(0, key)
        return self

    def describe(self, root: str) -> str:
        return "; ".join(
            f"{root}{''.join(map(step, issue['path']))}: {issue['message']}"
            for issue in self.issues
        )


@dataclasses.dataclass(frozen=True, slots=True)
class Codec:
    """Invariant: load(dump(value)) has the declared type. Both raise Invalid, and leave their argument unchanged."""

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
        raise Invalid(
            f"want {names.get(kind, kind.__name__)}, got {names.get(type(value), type(value).__name__)}"
        )
    return value


def scalar(kind: type) -> Codec:
    def check(value: Any) -> Any:
        if (
            kind in (int, float)
            and type(value) in (int, float)
            and abs(value) < 2**64
            and kind(value) == value
        ):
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
    if (
        not re.fullmatch(r"[-+.0-9eE]+", data)
        or not (value := Decimal(data)).is_finite()
        or abs(value.adjusted()) > _MAX_EXPONENT
    ):
        raise Invalid(
            f"want a finite decimal with an exponent from -{_MAX_EXPONENT} to {_MAX_EXPONENT}"
        )
    return value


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
        table = {(type(source), source): target for source, target in zip(sources, targets)}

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
        for function, value in zip(functions, values):
            results.append(function(value))
    except Invalid as error:
        raise error.under(len(results) if keys is None else list(keys)[len(results)])
    return results


def array(kind: type, item: Codec) -> Codec:
    """A list, a set, or a tuple of any length."""

    def each(function: Convert, values: Any) -> list[Any]:
        return (
            list(values)
            if item.plain and set(map(type, values)) == {item.plain}
            else _each(repeat(function), values)
        )

    def load(data: Any) -> Any:
        items = each(item.load, expect(list, data))
        try:
            return kind(items)
        except TypeError as error:  # a set's item is unhashable
            raise Invalid(str(error)) from None

    def dump(value: Any) -> Any:
        items = each(item.dump, expect(kind, value))
        return (
            sorted(items, key=repr) if kind in (set, frozenset) else items
        )  # so that an unchanged set is not written

    return Codec(load, dump, {"type": "array", "items": item.schema})


def fixed_tuple(items: list[Codec]) -> Codec:
    def each(functions: list[Convert], values: Any) -> list[Any]:
        if len(values) != len(items):
            raise Invalid(f"want {len(items)} items, got {len(values)}")
        return _each(functions, values)

    loaders, dumpers = [item.load for item in items], [item.dump for item in items]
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
        return lambda value: dict(
            zip(
                _each(repeat(convert_key), expect(dict, value), value),
                _each(repeat(convert_item), value.values(), value),
            )
        )

    if key.plain is int:
        key = text(int, "integer", _integer_key, str)
    return Codec(
        each(key.load, item.load),
        each(key.dump, item.dump),
        {"type": "object", "additionalProperties": item.schema},
    )


def record(fields: dict[str, Codec], required: set[str]) -> Codec:
    """A TypedDict. It refuses unknown fields, which would otherwise be lost."""
    plain = {name: field.plain for name, field in fields.items()}

    def each(functions: dict[str, Convert]) -> Convert:
        def run(value: Any) -> Any:
            result = (value if type(value) is dict else expect(dict, value)).copy()
            for name, member in value.items():
                if type(member) is not plain.get(name):
                    if name not in functions:
                        raise Invalid("unknown field", name)
                    try:
                        result[name] = functions[name](member)
                    except Invalid as error:
                        raise error.under(name)
            if len(value) < len(fields) and (missing := required.difference(value)):
                raise Invalid("required", min(missing))
            return result

        return run

    properties = {name: field.schema for name, field in fields.items()}
    schema = {
        "type": "object",
        "properties": properties,
        "required": sorted(required),
        "additionalProperties": False,
    }
    return Codec(
        each({name: field.load for name, field in fields.items()}),
        each({name: field.dump for name, field in fields.items()}),
        schema,
    )


def instance(kind: Any, fields: dict[str, Codec]) -> Codec:
    """A dataclass. Its __post_init__ can reject a value with ValueError, and must not change one that it has seen before."""
    declared, validates = dataclasses.fields(kind), hasattr(kind, "__post_init__")
    to_json = {name: name[:-1] for name in fields if python_name(name[:-1]) == name}
    required = [
        f.name
        for f in declared
        if f.init and f.default is dataclasses.MISSING and f.default_factory is dataclasses.MISSING
    ]
    members = record(
        {to_json.get(name, name): field for name, field in fields.items()},
        {to_json.get(name, name) for name in required},
    )
    assigned, names = [f.name for f in declared if not f.init], fields.keys()

    def load(data: Any) -> Any:
        if to_json and type(data) is dict:  # earlier versions stored from_ under that name
            data = {
                name if to_json.get(name) in data else to_json.get(name, name): member
                for name, member in data.items()
            }
        arguments = members.load(data)
        if to_json:
            arguments = {python_name(name): member for name, member in arguments.items()}
        rest = (
            [(name, arguments.pop(name)) for name in assigned if name in arguments]
            if assigned
            else []
        )
        try:
            value = kind(**arguments)
        except ValueError as error:
            raise Invalid(str(error)) from None
        for name, member in rest:
            object.__setattr__(value, name, member)
        return value

    def dump(value: Any) -> Any:
        attributes = getattr(expect(kind, value), "__dict__", {})
        if (
            attributes.keys() != names
        ):  # slots, a cached property, or an attribute that would be lost
            attributes = {
                name: getattr(value, name)
                for name in (*names, *attributes)
                if name in names or not hasattr(kind, name)
            }
        data = members.dump(
            {to_json.get(name, name): member for name, member in attributes.items()}
            if to_json
            else attributes
        )
        if validates:
            loaded = load(data)
            for name, field in fields.items():
                if (member := getattr(loaded, name)) != attributes[name] and field.dump(
                    member
                ) != data[to_json.get(name, name)]:  # a class may lack __eq__
                    raise Invalid(
                        f"{kind.__name__}.__post_init__ would change it on each load; convert it elsewhere",
                        name,
                    )
        return data

    return Codec(load, dump, members.schema)


def ignoring_unknown(inner: Codec) -> Codec:
    """A dataclass that drops unknown fields."""

    def load(data: Any) -> Any:
        return inner.load(
            {
                name: member
                for name, member in expect(dict, data).items()
                if name in inner.schema["properties"]
            }
        )

    return Codec(load, inner.dump, {**inner.schema, "additionalProperties": True})


def optional(inner: Codec) -> Codec:
    def skip_none(function: Convert) -> Convert:
        return lambda value: None if value is None else function(value)

    return Codec(
        skip_none(inner.load),
        skip_none(inner.dump),
        {"anyOf": [inner.schema, {"type": "null"}]},
        inner.plain,
    )


def union(members: list[Codec]) -> Codec:
    """A scalar keeps its type if that is a member. Any other value takes the first member that fits."""
    plain, loaders, dumpers = (
        {member.plain for member in members},
        [member.load for member in members],
        [member.dump for member in members],
    )

    def first(functions: list[Convert], value: Any) -> Any:
        if type(value) in plain:
            return value
        if (tried := _tried.get()) is None:
            token = _tried.set({})
            try:
                result, issues = _first_fit(functions, value)
            finally:
                _tried.reset(token)
        else:
            if (key := (id(functions), id(value))) not in tried:
                tried[key] = (
                    _first_fit(functions, value),
                    value,
                )  # keeping the value reserves its id
            result, issues = tried[key][0]
        if not issues:
            return result
        failure = Invalid("")
        failure.issues = [{"path": list(path), "message": message} for path, message in issues]
        raise failure

    def dump(value: Any) -> Any:
        data = first(dumpers, value)
        loaded = first(loaders, data)
        if not _same_types(value, loaded):
            raise Invalid(
                "it would come back as another member of its union; tell them apart, as with a Literal field"
            )
        return data

    return Codec(
        lambda data: first(loaders, data), dump, {"anyOf": [member.schema for member in members]}
    )


def _first_fit(functions: list[Convert], value: Any) -> tuple[Any, list[tuple[Any, str]]]:
    """Return the first result, or else the paths and messages of the closest matches."""
    issues = []
    for function in functions:
        try:
            return function(value), []
        except Invalid as error:
            issues += [(tuple(issue["path"]), issue["message"]) for issue in error.issues]
    depth = max(len(path) for path, _ in issues)
    return None, [issue for issue in dict.fromkeys(issues) if len(issue[0]) == depth][:MAX_ISSUES]


def _same_types(value: Any, loaded: Any) -> bool:
    if type(value) is not type(loaded):
        return {type(value), type(loaded)} == {int, float}
    if type(value) is dict:
        return _same_types(list(value.items()), list(loaded.items()))
    if type(value) in (set, frozenset):
        return set(map(type, value)) == set(map(type, loaded))
    return type(value) not in (list, tuple) or all(map(_same_types, value, loaded))
