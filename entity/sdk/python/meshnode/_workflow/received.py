"""Makes sure that a replay gives the function the values that its first execution had."""

from dataclasses import dataclass
from typing import Any

from .._common.codec import ANY, Codec
from .._common.json import ABSENT
from .._common.sets import find_unordered_hint, find_unordered_set
from .defaults import json_of, load_again, verify
from .outcome import Json

_NEW_SET = "is a set, whose order changes with a restart; declare it as a list"
_REPLAYED_SET = (
    "is a set, and the order in which this run has iterated over it is lost. "
    "To continue although the order may differ, pass replay_sets_in_any_order=True to @workflow. "
    "For new runs, declare a list"
)


class UnorderedSet(Exception):
    """The function would receive a set whose order depends on the process."""


def check_declared_sets(hint: Any, root: str) -> str | None:
    """Return the error for a type that a new run or operation must not receive."""
    path = find_unordered_hint(hint)
    return None if path is None else f"{root}{path} {_NEW_SET}"


def check_sets(value: Any, root: str) -> str | None:
    """Return the error for a value with a set. A validator may make one that no hint declares."""
    path = find_unordered_set(value, min_size=1)
    return None if path is None else f"{root}{path} {_NEW_SET}"


@dataclass(frozen=True)
class ReplayOptions:
    """The risks that a workflow accepts for the open runs of earlier releases."""

    replay_sets_in_any_order: bool = False
    trust_serialized_defaults: bool = False


def receive(
    codec: Codec, value: Any, event: Json, root: str, options: ReplayOptions
) -> tuple[Any, Json]:
    """Return the value for the function, and the members of the reaction that describe it.

    codec has loaded value from the event. root starts the path in an error. Raise UnorderedSet, or
    Invalid if a replay cannot restore a part of the value.
    """
    if codec is ANY or codec.plain:
        return value, {}
    if event.get("replay"):
        return _replay(codec, value, event, root, options)
    if mistake := check_sets(value, root):
        raise UnorderedSet(mistake)
    seen = json_of(codec, value)
    members = {} if seen is ABSENT else {"seen": seen}
    if verify(codec, value, event.get("value"), seen):
        members["verified"] = True
    return value, members


def _replay(
    codec: Codec, fresh: Any, event: Json, root: str, options: ReplayOptions
) -> tuple[Any, Json]:
    given = event.get("value")
    recorded = event.get("seen", given)
    trusts_serializers = bool(event.get("verified")) or options.trust_serialized_defaults
    value = load_again(codec, fresh, given, recorded, trusts_serializers=trusts_serializers)
    seen = json_of(codec, value)
    if options.replay_sets_in_any_order:
        seen = _in_recorded_order(seen, recorded)
    elif (path := find_unordered_set(value, min_size=2)) is not None:
        raise UnorderedSet(f"{root}{path} {_REPLAYED_SET}")
    return value, {} if seen is ABSENT else {"seen": seen}


def _in_recorded_order(data: Any, recorded: Any) -> Any:
    """Replace each list in data by the recorded one, if that has the same items."""
    if type(data) is dict and type(recorded) is dict:
        return {key: _in_recorded_order(part, recorded.get(key)) for key, part in data.items()}
    if type(data) is not list or type(recorded) is not list or len(data) != len(recorded):
        return data
    if _without_order(data) == _without_order(recorded):
        return recorded
    return list(map(_in_recorded_order, data, recorded))


def _without_order(data: Any) -> Any:
    if type(data) is dict:
        return {key: _without_order(data[key]) for key in sorted(data)}
    return sorted(map(_without_order, data), key=repr) if type(data) is list else data
