"""A type may generate defaults, such as an id or the time. A replay must see the same ones.

So it puts the recorded values into the fields that the sender has omitted, and loads that again.
Nothing here modifies an object that the type has returned.
"""

import copy
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any

from .._common.codec import Codec, Invalid, convert
from .._common.hints import export
from .._common.json import ABSENT, SCALAR_TYPES, loads
from .._common.roundtrip import is_record, parts_of
from .omitted import Part, Path, includes, member_of, omitted_parts

_UNSUPPORTED = (
    "a replay could not restore this generated value. A default_factory must fill a public field "
    "that is not secret, that its model parses, and that no validator or serializer changes. "
    "Otherwise take the value from run.uuid(), run.now() or a step"
)
_UNRECORDED = "a replay could not restore this generated value, because its owner has no JSON"
_ITERATOR = "is an iterator, which the journal would use up; declare it as a list"
_UNVERIFIED = (
    "an earlier release has recorded this default through a serializer, which may have changed it. "
    "If that serializer loses nothing, pass trust_serialized_defaults=True to @workflow"
)


def json_of(codec: Codec, value: Any) -> Any:
    """Return the JSON form of a loaded value, or ABSENT if it has none."""
    try:
        return loads(export(codec.dump(value), "value"))
    except Exception:
        return ABSENT


def _why_no_json(codec: Codec, value: Any) -> str:
    try:
        export(convert(codec.dump, value, "value"), "value")
    except Exception as error:
        return str(error)
    return "its serializer fails at times"


def verify(codec: Codec, value: Any, given: Any, seen: Any) -> bool:
    """Raise Invalid, with a path, unless a replay gets value again from given and seen.

    Return whether that depends on a default that has passed through a serializer.
    """
    fresh = codec.load(given)
    parts = _restorable_parts(codec, fresh, given, seen)
    _check_equal(value, _restore(codec, fresh, given, seen, parts), ())
    if any(inner.is_serialized for part in parts for inner in part.walk()):
        parts = omitted_parts(value, given, seen, seen)  # Its factory may have made more.
    return any(inner.is_generated and inner.is_serialized for p in parts for inner in p.walk())


def load_again(
    codec: Codec, fresh: Any, given: Any, recorded: Any, *, trusts_serializers: bool
) -> Any:
    """Return fresh, which codec has loaded from given, with the recorded defaults.

    Raise Invalid if the JSON of the result could hide a difference. The node finds all others.
    """
    parts = _restorable_parts(codec, fresh, given, recorded)
    for part in (inner for outer in parts for inner in outer.walk() if inner.is_generated):
        if part.is_serialized and part.recorded is not ABSENT and not trusts_serializers:
            raise Invalid(_UNVERIFIED, *part.path)
    return _restore(codec, fresh, given, recorded, parts)


def _restorable_parts(codec: Codec, fresh: Any, given: Any, recorded: Any) -> list[Part]:
    """Return the omitted parts of fresh. Raise Invalid if the journal lacks a generated one."""
    data = json_of(codec, fresh)
    parts = omitted_parts(fresh, given, data, recorded)
    for part in (inner for outer in parts for inner in outer.walk() if inner.is_generated):
        if data is ABSENT:
            raise Invalid(f"{_UNRECORDED}: {_why_no_json(codec, fresh)}", *part.path)
        if part.is_hidden:
            raise Invalid(_UNSUPPORTED, *part.path)
    return parts


def _restore(codec: Codec, fresh: Any, given: Any, recorded: Any, parts: list[Part]) -> Any:
    closest = fresh
    lost_class = None
    # Only a whole default has all required fields. But a constant one may not validate twice, or
    # come back as another class, such as a tuple as a list.
    for whole in (True, False):
        if not (changed := [inner for part in parts for inner in _to_fill(part, whole)]):
            break
        try:
            filled = codec.load(_fill(given, changed))
        except Exception:  # A validator may raise anything for its own output.
            continue
        try:
            closest = _with_form_of(fresh, filled, ())
        except Invalid as error:
            lost_class = error
            continue
        if includes(json_of(codec, closest), recorded):
            return closest
    if lost_class:
        raise lost_class
    if closest is fresh and (serialized := _serialized_default(parts)):
        raise Invalid(_UNSUPPORTED, *serialized.path)
    return closest


def _serialized_default(parts: list[Part]) -> Part | None:
    """Return a part that must be filled although its JSON may be unchanged."""
    inner = (inner for part in parts for inner in part.walk())
    return next((part for part in inner if part.is_serialized and part.needs_filling), None)


def _to_fill(part: Part, whole: bool) -> Iterator[Part]:
    if not any(inner.needs_filling for inner in part.walk()):
        return
    has_fields = bool(part.children) and type(part.recorded) is dict and not part.is_serialized
    if (whole or not has_fields) and all(inner.is_restorable for inner in part.walk()):
        yield part
    elif has_fields:
        for child in part.children:
            yield from _to_fill(child, whole)


def _fill(given: Any, parts: list[Part]) -> Any:
    """Return a copy of given that has the recorded value of each part."""
    root = {"value": copy.deepcopy(given)}
    for part in parts:
        *keys, last = ("value", *part.path)
        parent = root
        for key in keys:
            if member_of(parent, key) in (ABSENT, None):
                parent[key] = {}
            parent = parent[key]
        parent[last] = part.recorded
    return root["value"]


def _with_form_of(fresh: Any, filled: Any, path: Path, outer: tuple[int, ...] = ()) -> Any:
    """Return filled with what no JSON can say: time zones, and which fields count as unset.

    It copies each object that needs a change. It raises Invalid if a part has lost its class.
    """
    if fresh is filled or fresh is None or filled is None:
        return filled
    # A copy of a part that refers to its owner would refer to the original.
    if not _have_same_type(fresh, filled) or id(filled) in outer:
        raise Invalid(_UNSUPPORTED, *path)
    if isinstance(fresh, datetime) and fresh.tzinfo and filled.tzinfo:
        zoned = filled.astimezone(fresh.tzinfo)
        return zoned if zoned.utcoffset() == filled.utcoffset() else filled
    fresh_parts = parts_of(fresh) or {}
    parts = parts_of(filled) or {}
    outer = (*outer, id(filled))
    changes = {
        key: formed
        for key, part in parts.items()
        if (formed := _with_form_of(fresh_parts.get(key), part, (*path, key), outer)) is not part
    }
    if is_record(filled):
        return _replace_fields(filled, changes, getattr(fresh, "model_fields_set", None))
    if not changes:
        return filled
    if isinstance(filled, tuple):
        return getattr(filled, "_make", tuple)((parts | changes).values())
    result = copy.copy(filled)
    for key, part in changes.items():
        result[key] = part
    return result


def _replace_fields(record: Any, changes: dict[str, Any], fields_set: set[str] | None) -> Any:
    keeps_fields_set = fields_set is None or fields_set == record.model_fields_set
    if keeps_fields_set and not changes:
        return record
    result = copy.copy(record)  # It may be frozen, or be an object that all runs share.
    private = getattr(result, "__pydantic_private__", None) or {}
    for name, part in changes.items():
        if name in private:
            private[name] = part
        else:
            object.__setattr__(result, name, part)
    if not keeps_fields_set:
        object.__setattr__(result, "__pydantic_fields_set__", set(fields_set or ()))
    return result


def _check_equal(a: Any, b: Any, path: Path, outer: tuple[int, ...] = ()) -> None:
    """Compare two values as objects, and raise Invalid with the path at which they differ."""
    if a is b or id(a) in outer:
        return
    if not _have_same_type(a, b):
        raise Invalid(_UNSUPPORTED, *path)
    if isinstance(a, Iterator):
        raise Invalid(_ITERATOR, *path)
    parts, others = _contents_of(a), _contents_of(b)
    if parts is None or others is None:
        # NaN, and a time in the repeated hour of daylight saving, are unequal to their copies.
        # Equal decimals may have different digits.
        compares_text = isinstance(a, datetime | Decimal)
        if not (str(a) == str(b) if compares_text else a == b or (a != a and b != b)):
            raise Invalid(_UNSUPPORTED, *path)
        return
    for key in parts | others:
        part, other = parts.get(key, ABSENT), others.get(key, ABSENT)
        if type(part) not in SCALAR_TYPES or type(part) is not type(other) or part != other:
            _check_equal(part, other, (*path, key), (*outer, id(a)))


def _contents_of(value: Any) -> dict[Any, Any] | None:
    if type(value) in SCALAR_TYPES:
        return None
    if is_record(value) or isinstance(value, list | tuple | deque | dict):
        return parts_of(value)
    kind: Any = type(value)
    has_no_equality = kind.__eq__ is object.__eq__
    return dict(getattr(value, "__dict__", {})) if has_no_equality else None


def _have_same_type(a: Any, b: Any) -> bool:
    return type(a) is type(b) or {type(a), type(b)} == {int, float}
