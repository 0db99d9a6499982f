"""Finds the hints inside a type hint."""

import dataclasses
import types
import typing
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, get_args, get_origin, get_type_hints


def class_of(hint: Any) -> Any:
    """Return a hint without its parameters and annotations, such as list for list[str]."""
    if get_origin(hint) is typing.Annotated:
        return class_of(get_args(hint)[0])
    generic = getattr(hint, "__pydantic_generic_metadata__", {}).get("origin")
    return generic or get_origin(hint) or hint


def nested_hints(hint: Any) -> Iterator[tuple[str, Any]]:
    """Yield a hint and all hints inside it, each with the path of its field, such as ".to"."""
    pending = [("", hint)]
    visited: dict[int, Any] = {}  # A type may refer to itself, and a hint may be unhashable.
    while pending:
        path, hint = pending.pop(0)
        if id(hint) not in visited:
            visited[id(hint)] = hint
            yield path, hint
            pending += [(path, inner) for inner in _parameters_of(hint)]
            pending += [(f"{path}.{name}", inner) for name, inner in _fields_of(hint).items()]


def unions_in(hint: Any) -> list[set[type]]:
    """Return the classes of each union in a hint that has several, not counting None."""
    unions = (
        {kind for kind in map(class_of, get_args(inner)) if isinstance(kind, type)} - {type(None)}
        for _, inner in nested_hints(hint)
        if get_origin(inner) in (typing.Union, types.UnionType)
    )
    return [members for members in unions if len(members) > 1]


def _parameters_of(hint: Any) -> tuple[Any, ...]:
    origin = get_origin(hint)
    if origin is typing.Literal:
        return ()
    if origin is typing.Annotated:
        return get_args(hint)[:1]
    if hasattr(hint, "__supertype__"):  # NewType
        return (hint.__supertype__,)
    if hasattr(hint, "__value__"):  # a type alias
        return (hint.__value__, *get_args(hint))
    return get_args(hint)


def _fields_of(hint: Any) -> dict[str, Any]:
    kind = get_origin(hint) or hint
    if fields := getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", None):
        return {name: field.annotation for name, field in fields.items()}
    if dataclasses.is_dataclass(kind) or hasattr(kind, "__required_keys__"):
        with suppress(NameError):  # pydantic also resolves the names of a function's scope
            return get_type_hints(kind)
    return {}
