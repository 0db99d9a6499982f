"""Finds the sets whose order differs between processes, because Python salts a string's hash."""

import functools
import os
from collections import abc, deque
from datetime import date, datetime, timedelta
from enum import Enum
from numbers import Number
from typing import Any, get_args
from uuid import UUID

from .annotations import class_of, nested_hints
from .json import SCALAR_TYPES, step
from .roundtrip import fields_of, parts_of


def _find_unordered_hint(hint: Any) -> str | None:
    """Return the path of a declared set whose order depends on the process, whatever its items."""
    for path, inner in nested_hints(hint):
        is_set = class_of(inner) in (set, frozenset, abc.Set, abc.MutableSet)
        items = nested_hints(get_args(inner)[0]) if is_set and get_args(inner) else ()
        if is_set and any(_is_salted(class_of(item)) for _, item in items):
            return path
    return None


find_unordered_hint: abc.Callable[[Any], str | None] = functools.lru_cache(1024)(
    _find_unordered_hint
)


def _is_salted(kind: Any) -> bool:
    if not isinstance(kind, type) or issubclass(kind, Number):
        return False
    return kind is date or issubclass(kind, str | bytes | Enum)


def find_unordered_set(value: Any, min_size: int, outer: tuple[int, ...] = ()) -> str | None:
    """Return the path of a set in value whose order depends on the process."""
    parts = parts_of(value) or {}
    if isinstance(value, set | frozenset):
        if len(value) >= min_size and not all(map(_has_stable_hash, value)):
            return ""
        parts = dict(enumerate(value))
    for key, part in parts.items():
        if type(part) in SCALAR_TYPES or id(part) in outer:  # A part may refer to its owner.
            continue
        if (path := find_unordered_set(part, min_size, (*outer, id(value)))) is not None:
            return step(key) + path
    return None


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

    Then an unchanged state is not written again, and a run repeats the request that its journal
    has stored. An order that is already stable stays as it is, because older journals have it.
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
    """Report whether value has the same hash in each process."""
    if isinstance(value, tuple | frozenset):
        return all(map(_has_stable_hash, value))
    if fields := fields_of(value):
        parts = tuple(getattr(value, name, None) for name in fields)
        # A class may have its own __hash__.
        return _has_stable_hash(parts) and hash(value) in map(hash, (parts, *parts))
    is_instant = isinstance(value, datetime) and value.tzinfo is not None
    return is_instant or isinstance(value, Number | UUID | timedelta)
