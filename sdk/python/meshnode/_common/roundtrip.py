"""Compares a pydantic value with its JSON, to find what that has changed."""

import dataclasses
import os
from collections import deque
from contextlib import suppress
from datetime import datetime, timedelta
from importlib import import_module
from numbers import Number
from typing import Any
from uuid import UUID

from .codec import Invalid
from .json import python_name

_CHANGED = (
    "it would not come back as it is; look for a subclass, or an excluded, private or secret field"
)
_SECRET = "a secret would not come back as it is; pass get_secret_value() if you mean to store it"


def check_same(value: Any, received: Any, *, converts: bool) -> None:
    """Raise Invalid, with a path, unless received equals value.

    With converts, a part may arrive as another type with the same JSON, as a tuple does as a list.
    """
    if value == received:
        return
    if not converts and type(value) is not type(received):
        raise Invalid(_CHANGED)
    parts, received_parts = _parts_of(value), _parts_of(received)
    if parts is None or received_parts is None:
        _check_no_secret(value)
        # Python finds a time in the repeated hour of daylight saving unequal to any other.
        may_convert = converts or isinstance(value, datetime)
        if not may_convert or not _have_same_json(value, received):
            raise Invalid(_CHANGED)
        return
    if converts and isinstance(value, dict) and _has_converted_keys(parts, received_parts):
        _check_no_secret(list(parts))
        received_parts = dict(zip(parts, received_parts.values(), strict=True))
    for key in parts | received_parts:
        try:
            if key not in parts or key not in received_parts:
                raise Invalid(_CHANGED)
            check_same(parts[key], received_parts[key], converts=converts)
        except Invalid as error:
            error.prepend(key if type(key) is int else str(key))
            raise


def _check_no_secret(value: Any) -> None:
    if hasattr(value, "get_secret_value"):
        raise Invalid(_SECRET)
    for part in value if isinstance(value, set | frozenset) else (_parts_of(value) or {}).values():
        _check_no_secret(part)


def check_no_hidden_field(value: Any) -> None:
    """Raise Invalid, with a path, if value has a secret, or a field that its JSON omits.

    It stands in for check_same if the value's own type cannot read that JSON.
    """
    parts = _parts_of(value)
    if parts is None:
        _check_no_secret(value)
        return
    hidden = _hidden_defaults_of(value)
    for key, part in parts.items():
        try:
            if key in hidden and part != hidden[key]:
                raise Invalid(_CHANGED)
            check_no_hidden_field(part)
        except Invalid as error:
            error.prepend(key if type(key) is int else str(key))
            raise


def _hidden_defaults_of(value: Any) -> dict[str, Any]:
    """Return the defaults of a model's excluded and private fields."""
    if not isinstance(value, import_module("pydantic").BaseModel):
        return {}
    excluded = {name: field for name, field in type(value).model_fields.items() if field.exclude}
    defaults = {
        name: field.default for name, field in excluded.items() if not field.default_factory
    }
    with suppress(Exception):  # model_post_init may need the fields that a blank model lacks.
        blank = type(value).model_construct()
        defaults = {name: vars(blank).get(name) for name in excluded}
        defaults |= blank.__pydantic_private__ or {}
    return defaults


def needs_sorting(schema: Any) -> bool:
    """Report whether a core schema has sets, and leaves their order to Python."""
    return _has_sets(schema) and not _serializes_sets(schema)


def _has_sets(schema: Any) -> bool:
    return any(f"'type': '{kind}'" in repr(schema) for kind in ("set", "frozenset"))


def _serializes_sets(schema: Any) -> bool:
    if type(schema) is not dict:
        return type(schema) in (list, tuple) and any(map(_serializes_sets, schema))
    has_serializer = "serialization" in schema and _has_sets(schema)
    return has_serializer or any(map(_serializes_sets, schema.values()))


def sort_sets(value: Any, data: Any) -> None:
    """Sort those lists in data, the JSON form of value, whose order differs between processes.

    A replay compares lists by index. An order that is already stable stays as it is, because the
    journals of 0.4 depend on it.
    """
    if isinstance(value, set | frozenset) and type(data) is list:
        if not _has_fixed_hash_seed() and not all(map(_has_stable_hash, value)):
            sort_sets(list(value), data)
            data.sort(key=repr)
    elif getattr(value, "__pydantic_root_model__", False):
        sort_sets(value.root, data)
    elif isinstance(value, list | tuple | deque) and type(data) is list:
        for part, item in zip(value, data, strict=False):
            sort_sets(part, item)
    elif isinstance(value, dict) and type(data) is dict:
        for part, item in zip(value.values(), data.values(), strict=False):
            sort_sets(part, item)
    elif type(data) is dict:
        for name, key in fields_of(value).items():
            sort_sets(getattr(value, name, None), data.get(key))


def _has_fixed_hash_seed() -> bool:
    return os.environ.get("PYTHONHASHSEED", "").isdigit()


def _has_stable_hash(value: Any) -> bool:
    """Report whether value has the same hash in each process. Python salts that of a string."""
    if isinstance(value, tuple | frozenset):
        return all(map(_has_stable_hash, value))
    if fields := fields_of(value):
        return all(_has_stable_hash(getattr(value, name, None)) for name in fields)
    is_instant = isinstance(value, datetime) and value.tzinfo is not None
    return is_instant or isinstance(value, Number | UUID | timedelta)


def fields_of(value: Any) -> dict[str, str]:
    """Return the JSON names of a model's or a dataclass's fields, by their attributes."""
    kind = type(value)
    if fields := getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", None):
        return {name: field.serialization_alias or name for name, field in fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    names = (field.name for field in dataclasses.fields(kind))
    return {name: name[:-1] if python_name(name[:-1]) == name else name for name in names}


def _parts_of(value: Any) -> dict[Any, Any] | None:
    if isinstance(value, import_module("pydantic").BaseModel):
        names = type(value).model_fields
        others = (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})
        return {**{name: vars(value).get(name) for name in names}, **others}
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else None


def _has_converted_keys(parts: dict[Any, Any], received: dict[Any, Any]) -> bool:
    return len(parts) == len(received) and any(type(key) is not str for key in parts)


def _have_same_json(value: Any, received: Any) -> bool:
    to_json = import_module("pydantic_core").to_json
    try:
        return bool(to_json(value) == to_json(received))
    except ValueError:  # A private field may hold any type.
        return False
