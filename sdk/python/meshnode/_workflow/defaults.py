"""A type may generate defaults, such as an id or the time. A replay must see the same ones."""

import copy
import dataclasses
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from functools import reduce
from importlib import import_module
from typing import Any

from .._common.codec import Codec, Invalid
from .._common.hints import cached_codec_of, export
from .._common.json import loads, python_name

Path = tuple[Any, ...]


def plain(codec: Codec, value: Any) -> Any:
    return loads(export(codec.dump(value), "value"))


def load_again(codec: Codec, value: Any, given: Any, recorded: Any) -> Any:
    """Return value, which codec has loaded from given, with the recorded defaults.

    A part that a changed validator derives from given keeps its new value, so the run pauses.
    """
    fresh = plain(codec, value)
    if fresh == recorded:
        return value
    patched = value
    with suppress(Exception):  # The type itself may still accept the recorded parts.
        patched = _patch(value, fresh, given, recorded)
    try:
        rebuilt = codec.load(_fill(given, fresh, recorded))
    except Invalid:
        return patched
    data = plain(codec, rebuilt)
    wrong = list(_changed_paths(data, recorded))
    if not wrong:  # Only rebuilt has matching private fields, and only patched keeps time zones.
        return patched if patched == rebuilt else rebuilt
    is_derived = any(reduce(_at, path, data) == reduce(_at, path, fresh) for path in wrong)
    return value if is_derived else patched


def _fill(given: Any, fresh: Any, recorded: Any) -> Any:
    """Return given, completed by the recorded parts that differ from the fresh ones."""
    if given is None:
        return recorded
    filled = copy.copy(given)
    for key in _common_keys(fresh, recorded) if type(given) is type(recorded) else ():
        if fresh[key] != recorded[key] and (type(given) is dict or key < len(given)):
            filled[key] = _fill(_at(given, key), fresh[key], recorded[key])
    return filled


def _changed_paths(data: Any, recorded: Any) -> Iterator[Path]:
    keys = _common_keys(data, recorded)
    if not keys and data != recorded:
        yield ()
    for key in keys:
        yield from ((key, *path) for path in _changed_paths(data[key], recorded[key]))


def _common_keys(a: Any, b: Any) -> list[Any]:
    if type(a) is list and type(b) is list and len(a) == len(b):
        return list(range(len(a)))
    return [key for key in a if key in b] if type(a) is dict and type(b) is dict else []


def _patch(value: Any, data: Any, given: Any, recorded: Any) -> Any:
    """Return value with the recorded values of those parts that the sender has not given.

    data is the JSON form of value. The recorded parts pass no validator, because they have done so
    in the first execution. A part that was not recorded stays as it is.
    """

    def member(part: Any, key: Any) -> Any:
        if _at(recorded, key) is None:
            return part
        return _patch(part, _at(data, key), _at(given, key), recorded[key])

    if data == recorded:
        return value
    if getattr(value, "__pydantic_root_model__", False):
        return value.model_copy(update={"root": _patch(value.root, data, given, recorded)})
    if fields := _fields_of(value):
        result = copy.copy(value)  # It may be frozen, or be a default that all runs share.
        for name, key in fields.items():
            object.__setattr__(result, name, member(getattr(value, name), key))
        return result
    if type(value) is dict:
        return {name: member(value[name], key) for name, key in zip(value, data, strict=True)}
    if type(value) is deque:
        return deque((member(part, i) for i, part in enumerate(value)), value.maxlen)
    if type(value) in (list, tuple):
        return type(value)(member(part, i) for i, part in enumerate(value))
    if given is not None:
        return value
    loaded = _load_like(value, recorded)
    has_zone = isinstance(value, datetime) and value.tzinfo  # JSON has only the offset.
    return loaded.astimezone(value.tzinfo) if has_zone else loaded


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
