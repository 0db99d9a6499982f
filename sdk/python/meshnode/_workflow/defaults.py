"""A type may generate defaults, such as an id or the time. A replay must see the same ones."""

import copy
import dataclasses
from collections import deque
from importlib import import_module
from typing import Any

from .._common.hints import cached_codec_of
from .._common.json import python_name


def keep_defaults(value: Any, data: Any, given: Any, recorded: Any) -> Any:
    """Return value with the recorded values of those parts that the sender has not given.

    data is the JSON form of value. The recorded parts pass no validator, because they have done so
    in the first execution. A part that was not recorded stays as it is.
    """

    def member(part: Any, key: Any) -> Any:
        if _at(recorded, key) is None:
            return part
        return keep_defaults(part, _at(data, key), _at(given, key), recorded[key])

    if data == recorded:
        return value
    if getattr(value, "__pydantic_root_model__", False):
        return value.model_copy(update={"root": keep_defaults(value.root, data, given, recorded)})
    if fields := _fields_of(value):
        result = copy.copy(value)  # It may be frozen, or be a default that all runs share.
        for name, key in fields.items():
            object.__setattr__(result, name, member(getattr(value, name), key))
        return result
    if type(value) is dict:
        return {name: member(value[name], key) for name, key in zip(value, data, strict=True)}
    if type(value) is list and given is None and value and len(value) != len(recorded):
        return [keep_defaults(value[0], data[0], None, item) for item in recorded]
    if type(value) is deque:
        return deque((member(part, i) for i, part in enumerate(value)), value.maxlen)
    if type(value) in (list, tuple):
        return type(value)(member(part, i) for i, part in enumerate(value))
    return _load_like(value, recorded) if given is None else value


def _at(data: Any, key: Any) -> Any:
    if type(data) is list and type(key) is int:
        return data[key] if key < len(data) else None
    return data.get(key) if type(data) is dict else None


def _fields_of(value: Any) -> dict[str, str]:
    """Return the JSON names of a model's or a dataclass's fields, by their attributes."""
    kind = type(value)
    if fields := getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", None):
        return {name: field.serialization_alias or name for name, field in fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    names = (field.name for field in dataclasses.fields(kind))
    return {name: name[:-1] if python_name(name[:-1]) == name else name for name in names}


def _load_like(value: Any, data: Any) -> Any:
    try:
        return cached_codec_of(type(value), "request").load(data)
    except TypeError:  # Only a pydantic model can hold this type, such as timedelta.
        return import_module("pydantic").TypeAdapter(type(value)).validate_python(data)
