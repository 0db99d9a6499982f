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
    reload: Callable[[], Any]
    """Returns another copy of what is stored."""
    encode: Callable[[Any], bytes]

    def is_changed(self) -> bool:
        stored = self.reload()
        if self.value == stored:
            return False
        with suppress(JsonError):
            # A class may lack __eq__, and the default of a missing field may differ with each load.
            text = self.encode(stored)
            return self.encode(self.value) != text and self.encode(self.reload()) == text
        return True


class Copies:
    """The copies whose changes would be lost if the run ended now."""

    def __init__(self) -> None:
        self._by_id: dict[int, Copy] = {}
        self._by_row: dict[tuple[str, str | int], list[Copy]] = {}

    def add(self, copy: Copy) -> None:
        self._by_id[id(copy.value)] = copy
        self._by_row.setdefault((copy.collection, copy.key), []).append(copy)

    def has(self, value: Any) -> bool:
        return id(value) in self._by_id

    def forget_row(self, collection: str, key: str | None) -> None:
        """Forget the copies of a row that is replaced or deleted, or with None, of all rows."""
        if key is None:
            rows = [row for row in self._by_row if row[0] == collection]
        else:
            rows = [(collection, key)]
        for row in rows:
            for copy in self._by_row.pop(row, ()):
                if self._by_id.get(id(copy.value)) is copy:
                    del self._by_id[id(copy.value)]

    def check(self) -> None:
        for copy in self._by_id.values():
            if copy.is_changed():
                raise EffectError(
                    f"{copy.collection}: the row {copy.key!r} was changed, but not stored; "
                    "set it, or change a copy of it"
                )
