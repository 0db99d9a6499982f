"""The codecs of unions."""

from contextvars import ContextVar
from typing import Any

from .codec import MAX_ISSUES, Codec, Convert, Invalid
from .roundtrip import ANOTHER_MEMBER

# The outcomes of the unions inside the outermost one. Without them, recursive types backtrack
# exponentially.
_tried: ContextVar[dict[tuple[int, int], Any] | None] = ContextVar("meshnode.unions", default=None)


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
    """A scalar keeps its type if that is a member.

    Any other value takes the first member that fits.
    """
    plain = {member.plain for member in members}
    loaders = [member.load for member in members]
    dumpers = [member.dump for member in members]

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
                # Keeping the value reserves its id.
                tried[key] = (_first_fit(functions, value), value)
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
            raise Invalid(ANOTHER_MEMBER)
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
