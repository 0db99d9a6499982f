"""A type may generate defaults, such as an id or the time. A replay must see the same ones."""

import copy
import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from functools import reduce
from importlib import import_module
from typing import Any

from .._common.codec import Codec, Invalid
from .._common.hints import cached_codec_of, export
from .._common.json import loads
from .._common.roundtrip import fields_of

Path = tuple[Any, ...]

_ISO_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_MIN_UNIX_TIME = 1e9  # the year 2001 in seconds


def json_of(codec: Codec, value: Any) -> Any:
    return loads(export(codec.dump(value), "value"))


def load_again(codec: Codec, value: Any, given: Any, recorded: Any) -> Any:
    """Return value, which codec has loaded from given, with the recorded defaults.

    A part that a changed validator derives from given keeps its new value, so the run pauses. One
    that looks like a later time counts as a default.

    There are two candidates. "rebuilt" is loaded from given and the recorded parts, so its private
    fields match too. "patched" is value with those parts replaced, so no validator runs twice.
    """
    fresh = json_of(codec, value)
    if fresh == recorded:
        return value
    patched = value
    with suppress(Exception):  # The type itself may still accept the recorded parts.
        patched = _patch(value, fresh, given, recorded)
    try:
        rebuilt = codec.load(_fill(given, fresh, recorded))
    except Invalid:
        return patched
    data = json_of(codec, rebuilt)
    wrong = list(_changed_paths(data, recorded))
    if not wrong:  # Only rebuilt has matching private fields, and only patched keeps time zones.
        return patched if patched == rebuilt or _masks_secret(patched, rebuilt) else rebuilt

    def is_derived(path: Path) -> bool:
        first, second, old = (reduce(_at, path, whole) for whole in (fresh, data, recorded))
        return bool(first == second) and not _is_later_time(first, old)

    return value if any(map(is_derived, wrong)) else patched


def _is_later_time(fresh: Any, recorded: Any) -> bool:
    """Two loads agree on a default from the clock, as they do on a part that is derived."""
    if type(fresh) is str and type(recorded) is str:
        return bool(_ISO_DATE.match(recorded)) and fresh > recorded
    are_numbers = type(fresh) in (int, float) and type(recorded) in (int, float)
    return are_numbers and _MIN_UNIX_TIME <= recorded < fresh < 2 * recorded


def _masks_secret(patched: Any, rebuilt: Any) -> bool:
    """Report whether rebuilt has loaded a secret from the journal, which holds only the mask."""
    if hasattr(patched, "get_secret_value"):
        return bool(patched != rebuilt)
    return any(map(_masks_secret, _members(patched), _members(rebuilt)))


def _members(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return list(value.values())
    if isinstance(value, list | tuple | deque):
        return list(value)
    return [getattr(value, name) for name in fields_of(value)]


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
    if fields := fields_of(value):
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


def _load_like(value: Any, data: Any) -> Any:
    try:
        return cached_codec_of(type(value), "request").load(data)
    except TypeError:  # Only a pydantic model can hold this type, such as timedelta.
        return import_module("pydantic").TypeAdapter(type(value)).validate_python(data)
