"""Plain JSON, which refuses every value that would not come back as it is."""

import json
import keyword
import math
import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import chain
from typing import Any

from .errors import JsonError

ABSENT: Any = object()
"""No request, or no reply. None is null."""

try:
    _orjson: Any = import_module("orjson")  # optional, and only for large values
except ImportError:
    _orjson = None

LARGE = 64 << 10  # bytes
_MAX_DEPTH = 64  # the node's limit; it also stops cycles
_SHORT = 256  # bytes; below this, _check is faster than _is_plain
SCALAR_TYPES = frozenset({str, int, float, bool, type(None)})
_PLAIN = SCALAR_TYPES | {list, dict}
_SURROGATE = re.compile("[\ud800-\udfff]")
_ZERO_DIGITS = bytes.maketrans(b"123456789", b"000000000")
_encode = json.JSONEncoder(
    ensure_ascii=False, separators=(",", ":"), check_circular=False, allow_nan=False
).encode


class Pair(tuple[Any, Any]):
    """A key and a value from a range.

    Unlike other tuples, it may become an array, so that a handler can return a page.
    """


def dumps(value: Any, root: str = "value") -> bytes:
    """Encode a value, or raise JsonError if JSON would change it.

    root starts the path in the error.
    """
    if _orjson:
        with suppress(TypeError):  # the code below explains it
            if len(fast := _orjson.dumps(value)) > LARGE and _is_plain(value, _is_finite):
                return bytes(fast)
    try:
        text = _encode(value).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise JsonError(root + (_check(value, 0) or f": {error}")) from None
    surely_valid = len(text) >= _SHORT and _is_plain(
        value, partial(_has_valid_keys_and_integers, _has_long_digits(text))
    )
    if not surely_valid and (refusal := _check(value, 0)):
        raise JsonError(root + refusal)
    return text


def loads(text: bytes) -> Any:
    # orjson would round integers beyond 64 bits.
    if _orjson and len(text) > LARGE and not _has_long_digits(text):
        with suppress(ValueError):
            return _orjson.loads(text)
    return json.loads(text.decode())


def python_name(member: str) -> str:
    """Return the name of a JSON member as a parameter or a field: from_ for from."""
    return member + "_" if keyword.iskeyword(member) else member


def step(key: object) -> str:
    """Return one step of a path, such as .items or [2]."""
    return f".{key}" if str(key).isidentifier() else f"[{json.dumps(key, default=repr)}]"


def _is_plain(value: Any, accept: Callable[[list[Any], set[Any]], bool]) -> bool:
    """Check what the encoder lets pass. Taking a whole level at a time keeps most loops in C."""
    level = [value]
    for _ in range(_MAX_DEPTH):
        kinds = set(map(type, level))
        if not kinds <= _PLAIN or not accept(level, kinds):
            return False
        dicts = _select(dict, level, kinds)
        lists = _select(list, level, kinds)
        if not (level := list(chain.from_iterable(chain(map(dict.values, dicts), lists)))):
            return True
    return False


def _has_long_digits(text: bytes) -> bool:
    return b"0" * 19 in text.translate(_ZERO_DIGITS)


def _has_valid_keys_and_integers(may_be_long: bool, level: list[Any], kinds: set[Any]) -> bool:
    """json converts other keys to strings, and writes integers of any size."""
    if may_be_long and not all(-(2**63) <= n < 2**64 for n in _select(int, level, kinds)):
        return False
    return set(map(type, chain.from_iterable(_select(dict, level, kinds)))) <= {str}


def _is_finite(level: list[Any], kinds: set[Any]) -> bool:
    """orjson converts other floats to null."""
    return all(map(math.isfinite, _select(float, level, kinds)))


def _select(kind: type, level: list[Any], kinds: set[Any]) -> list[Any]:
    if kind not in kinds:
        return []
    return level if len(kinds) == 1 else [value for value in level if type(value) is kind]


def _check(value: Any, depth: int) -> str | None:
    """Return the path and the reason if the value is invalid. Subclasses would lose their type."""
    kind = type(value)
    if kind is str:
        is_valid = value.isascii() or not _SURROGATE.search(value)
        return None if is_valid else ": a lone surrogate is not valid Unicode"
    if kind is int:
        return None if -(2**63) <= value < 2**64 else ": the integer does not fit in 64 bits"
    if kind is float:
        return None if math.isfinite(value) else f": JSON cannot hold {value}"
    if kind is bool or value is None:
        return None
    if kind is not list and kind is not dict and kind is not Pair:
        hint = "convert it to plain data, or declare its type"
        if kind in (bytes, bytearray, memoryview):
            hint = "encode it as base64"
        return f": JSON cannot hold a value of type {kind.__name__}; {hint}"
    if depth == _MAX_DEPTH:
        return f": the value is cyclic, or nests deeper than {_MAX_DEPTH} levels"
    for key, member in value.items() if kind is dict else enumerate(value):
        if kind is dict and type(key) is not str:
            return f": the key {key!a} is not a string"
        if refusal := _check(key, depth) or _check(member, depth + 1):
            return step(key) + refusal
    return None
