"""ctx.map and ctx.list.

Each operation is sent when it is called, so the order does not depend on what the handler awaits.
"""

from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .._common.codec import ANY, Codec, Invalid, convert, expect
from .._common.errors import EntityError, JsonError, log
from .._common.hints import cached_codec_of
from .._common.json import SCALAR_TYPES, Pair, dumps, loads
from .copies import Copy
from .entity import present

if TYPE_CHECKING:
    from .run import Run

V = TypeVar("V")

MAX_ROWS = 10_000  # of a range, and of a call's writes
# Sizes are in bytes.
_MAX_NAME = 128
_MAX_KEY = 1024
_MAX_ROW = 1 << 20
_BYTES = Codec(partial(expect, bytes), partial(expect, bytes), {})


class _Collection:
    """Invariant: an operation that raises when it is called has sent nothing."""

    def __init__(self, run: "Run", shape: str, name: str, hint: Any) -> None:
        self._run = run
        self._shape = shape
        self._label = f"ctx.{shape}"
        quoted = dumps(self._text("name", name, 1, _MAX_NAME))
        self._head = b'{"%b":%b,' % (shape.encode(), quoted)
        self._label = f"{shape} {quoted.decode()}"
        self._codec = _BYTES if hint is bytes else cached_codec_of(hint, "state")

    def clear(self) -> Any:
        """Delete all rows, which costs the same for any number. A list starts again at index 0."""
        return self._write({"op": "clear"})

    def _get(self, key: str | int) -> Any:
        return self._read(
            {"op": "get", "key": key}, lambda rows: self._decode(rows[0]) if rows else None
        )

    def _range(self, bounds: dict[str, Any], limit: int | None, reverse: bool) -> Any:
        options = present(
            limit=None if limit is None else self._integer("limit", limit, 1, MAX_ROWS),
            reverse=bool(reverse) or None,
        )
        return self._read(
            {"op": "range", **bounds, **options},
            lambda rows: [Pair((row["key"], self._decode(row))) for row in rows or ()],
        )

    def _read(self, members: dict[str, Any], then: Callable[[Any], Any]) -> Any:
        self._run.check_running(f"ctx.{self._shape}")
        reply = self._run.request("rows", self._head + dumps(members)[1:], "reply")
        return self._run.then(reply, then)

    def _write(self, members: dict[str, Any], row: bytes = b"") -> Any:
        self._run.check_effect(f"ctx.{self._shape}", stored=True)
        self._run.wrote_rows = True
        if members["op"] != "push":
            self._run.copies.forget_row(self._label, members.get("key"))
        return self._run.request(
            "rows",
            b"%b%b%b}" % (self._head, dumps(members)[1:-1], row),
            "optional-reply" if members["op"] == "push" else "written",
        )

    def _store(self, members: dict[str, Any], value: Any) -> Any:
        """Write a value. If a read has returned it, its later changes must be stored too."""
        was_read = self._run.copies.has(value)
        text = self._encode(value)
        written = self._write(members, text)
        if was_read:
            self._watch(members.get("key", -1), value, b"{%b}" % text[1:])
        return written

    def _watch(self, key: str | int, value: Any, row: bytes) -> None:
        def reload() -> Any:
            return self._load({"key": key, **loads(row)})

        self._run.copies.add(Copy(self._label, key, value, reload, self._encode))

    def _encode(self, value: Any) -> bytes:
        root = f"{self._label}: value"
        data = convert(self._codec.dump, value, root)
        is_binary = type(data) is bytes and self._codec in (ANY, _BYTES)
        text = data if is_binary else dumps(data, root)
        if len(text) > _MAX_ROW:
            raise JsonError(f"{root}: {len(text)} bytes exceed the 1 MiB of a row; split it")
        return b',"bytes":"%b"' % b64encode(text) if is_binary else b',"value":%b' % text

    def _decode(self, row: dict[str, Any]) -> Any:
        value = self._load(row)
        may_store = not self._run.method.is_query and not self._run.is_authorizing
        if may_store and type(value) not in SCALAR_TYPES and type(value) is not bytes:
            with suppress(JsonError):  # a handler could not set it either
                self._watch(row["key"], value, dumps(row))
        return value

    def _load(self, row: dict[str, Any]) -> Any:
        try:
            if "bytes" in row and self._codec not in (ANY, _BYTES):
                raise Invalid("want JSON, got bytes")
            return self._codec.load(b64decode(row["bytes"]) if "bytes" in row else row.get("value"))
        except Invalid as error:
            # As for a state: another version of the app may read it, so messages must be retried.
            detail = (
                f"{self._label}: row {dumps(row['key']).decode()} does not fit its type: "
                f"{error.describe('value')}; declare a type that covers all stored rows"
            )
            log.error("%s for key %r: %s", self._run.call["method"], self._run.call["key"], detail)
            raise EntityError(503, detail) from None

    def _text(self, name: str, text: object, shortest: int = 1, longest: int = _MAX_KEY) -> str:
        dumps(text, f"{self._label}: {name}")
        if (
            not isinstance(text, str)
            or "\0" in text
            or not shortest <= len(text.encode()) <= longest
        ):
            raise JsonError(
                f"{self._label}: {name}: "
                f"want a string of {shortest} to {longest} bytes without NUL, got {text!r:.60}"
            )
        return text

    def _integer(self, name: str, number: Any, least: int = 0, most: int = 2**53 - 1) -> int:
        if type(number) is not int or not least <= number <= most:
            raise JsonError(
                f"{self._label}: {name}: want an integer from {least} to {most}, got {number!r:.60}"
            )
        return number


class Map(_Collection, Generic[V]):
    """An entity's rows by key, in the order of the keys' UTF-8 bytes. See Context.map."""

    def get(self, key: str) -> Any:
        """Return a copy of the key's value, or None."""
        return self._get(self._text("key", key))

    def set(self, key: str, value: V) -> Any:
        """Add or replace a row."""
        return self._store({"op": "set", "key": self._text("key", key)}, value)

    def delete(self, key: str) -> Any:
        """Delete a row, if there is one."""
        return self._write({"op": "delete", "key": self._text("key", key)})

    def range(
        self,
        *,
        prefix: str | None = None,
        from_: str | None = None,
        to: str | None = None,
        after: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Any:
        """Return a list of (key, value). `from_` is inclusive and `to` exclusive.

        after is the last key of the previous page.

        Raise CallError if the result would exceed 10,000 rows or 8 MiB.
        """
        bounds = present(**{"prefix": prefix, "from": from_, "to": to, "after": after})
        checked = {name: self._text(name, bound, 0) for name, bound in bounds.items()}
        return self._range(checked, limit, reverse)


class List(_Collection, Generic[V]):
    """An entity's rows in the order of their pushes.

    Indexes start at 0, and never change. See Context.list.
    """

    def push(self, value: V) -> Any:
        """Append a row, and return its index."""
        return self._store({"op": "push"}, value)

    def get(self, index: int) -> Any:
        """Return a copy of the value at an index, or None."""
        return self._get(self._integer("index", index))

    def range(
        self,
        *,
        from_: int | None = None,
        to: int | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Any:
        """Return a list of (index, value). See Map.range."""
        bounds = present(**{"from": from_, "to": to})
        checked = {name: self._integer(name, bound) for name, bound in bounds.items()}
        return self._range(checked, limit, reverse)

    def last(self, n: int) -> Any:
        """Return the last n values, oldest first."""
        if self._integer("n", n, 0, MAX_ROWS) == 0:
            self._run.check_running("ctx.list")
            return self._run.then(None, lambda _: [])
        return self._read(
            {"op": "range", "reverse": True, "limit": n},
            lambda rows: [self._decode(row) for row in reversed(rows or [])],
        )

    def length(self) -> Any:
        """Return the number of rows."""
        return self._read({"op": "length"}, int)

    def trim(self, keep: int) -> Any:
        """Delete all but the last keep rows."""
        return self._write({"op": "trim", "keep": self._integer("keep", keep)})
