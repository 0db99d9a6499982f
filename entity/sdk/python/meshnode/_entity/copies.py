"""Finds a row that a method has changed, but not stored."""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .._common.errors import EffectError, JsonError


@dataclasses.dataclass(frozen=True, slots=True)
class Copy:
    """The value of a row, as a read has returned it."""

    collection: str
    key: str | int
    value: Any
    encode: Callable[[Any], bytes]
    original: bytes

    def is_changed(self) -> bool:
        with suppress(JsonError):
            return self.encode(self.value) != self.original
        return True


class Copies:
    """The copies whose changes would be lost if the run ended now."""

    def __init__(self) -> None:
        self._by_row: dict[tuple[str, str | int], list[Copy]] = {}
        self._written: dict[int, Any] = {}  # by id; it keeps them alive, so that no id repeats

    def add(self, copy: Copy) -> None:
        self._by_row.setdefault((copy.collection, copy.key), []).append(copy)

    def note_value(self, value: Any) -> None:
        """Note that a value is written, perhaps to another row than the one that it is from."""
        if self._by_row:
            self._written[id(value)] = value

    def note_row(self, collection: str, key: str | None) -> None:
        """Note that a row is replaced or deleted, or with None, that any may be."""
        if key is not None:
            self._by_row.pop((collection, key), None)
        else:
            self._by_row = {row: kept for row, kept in self._by_row.items() if row[0] != collection}

    def check(self) -> None:
        for copies in self._by_row.values():
            for copy in copies:
                if id(copy.value) not in self._written and copy.is_changed():
                    raise EffectError(
                        f"{copy.collection}: the row {copy.key!r} was changed, but not stored; "
                        "set it, or change a copy of it"
                    )
