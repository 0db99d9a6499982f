"""Compares a pydantic value with its JSON, to find what that has changed."""

import dataclasses
from collections import deque
from contextlib import suppress
from datetime import datetime
from importlib import import_module
from typing import Any

from .annotations import class_of
from .codec import Invalid
from .json import python_name

_CHANGED = (
    "it would not come back as it is; look for a subclass, or an excluded, private or secret field"
)
ANOTHER_MEMBER = (
    "it would come back as another member of its union; tell them apart, as with a Literal field"
)
_SECRET = "a secret would not come back as it is; pass get_secret_value() if you mean to store it"


def check_same(value: Any, received: Any, *, converts: bool) -> None:
    """Raise Invalid, with a path, unless received equals value.

    With converts, a part may arrive as another type with the same JSON, as a tuple does as a list.
    But no model or dataclass arrives as another one.
    """
    if value == received:
        return
    if not converts and type(value) is not type(received):
        raise Invalid(_CHANGED)
    parts, received_parts = parts_of(value), parts_of(received)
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
    are_records = is_record(value) and is_record(received)
    if are_records and class_of(type(value)) is not class_of(type(received)):
        raise Invalid(_CHANGED)


def check_same_members(value: Any, received: Any, unions: list[set[type]]) -> None:
    """Raise Invalid, with a path, if a part of value arrives as another member of its union."""
    if value == received:
        return
    if type(value) is not type(received):
        for members in unions:
            sent, arrived = _member_of(value, members), _member_of(received, members)
            if sent and arrived and sent is not arrived:
                raise Invalid(ANOTHER_MEMBER)
    received_parts = parts_of(received) or {}
    for key, part in (parts_of(value) or {}).items():
        try:
            check_same_members(part, received_parts.get(key, part), unions)
        except Invalid as error:
            error.prepend(key if type(key) is int else str(key))
            raise


def _member_of(value: Any, union: set[type]) -> type | None:
    return next((kind for kind in type(value).__mro__ if kind in union), None)


def _check_no_secret(value: Any) -> None:
    if hasattr(value, "get_secret_value"):
        raise Invalid(_SECRET)
    for part in value if isinstance(value, set | frozenset) else (parts_of(value) or {}).values():
        _check_no_secret(part)


def check_no_hidden_field(value: Any) -> None:
    """Raise Invalid, with a path, if value has a secret, or a field that its JSON omits.

    It stands in for check_same if the value's own type cannot read that JSON.
    """
    parts = parts_of(value)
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
    if not _is_model_instance(value):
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


def fields_of(value: Any) -> dict[str, str]:
    """Return the JSON names of a model's or a dataclass's fields, by their attributes."""
    kind = type(value)
    if fields := getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", None):
        return {name: field.serialization_alias or name for name, field in fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    names = (field.name for field in dataclasses.fields(kind))
    return {name: name[:-1] if python_name(name[:-1]) == name else name for name in names}


def is_record(value: Any) -> bool:
    """Report whether a value is an instance of a pydantic model or of a dataclass."""
    return _is_model_instance(value) or dataclasses.is_dataclass(type(value))


def _is_model_instance(value: Any) -> bool:
    return hasattr(type(value), "model_fields")


def parts_of(value: Any) -> dict[Any, Any] | None:
    """Return the fields, elements or items of a value, or None if it is no container."""
    if _is_model_instance(value):
        names = type(value).model_fields
        others = (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})
        return {**{name: vars(value).get(name) for name in names}, **others}
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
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
