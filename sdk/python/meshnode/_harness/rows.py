"""The node's side of collections, for the harness."""

from base64 import b64decode
from dataclasses import dataclass, field, replace
from typing import Any

from .._common.errors import CallError
from .._common.json import dumps
from .._entity.collections import MAX_ROWS

READS = ("get", "range", "length")
_MAX_BYTES = 8 << 20  # of a range, and of a call's writes
_MAX_COLLECTIONS = 256


@dataclass
class Collection:
    """Invariant: only the call that has made or copied it changes it, so a query keeps its
    snapshot.
    """

    shape: str  # "map" or "list"
    rows: dict[Any, dict[str, Any]] = field(default_factory=dict)  # as in a reply
    next_index: int = 0
    id: object = field(default_factory=object)  # changes with clear


class Rows:
    """The collections as one call sees them. To commit its writes, keep its collections."""

    def __init__(self, committed: dict[str, Collection]) -> None:
        self.collections, self._committed = dict(committed), committed
        # The rows' sizes by collection id and key.
        self._written: dict[tuple[object, Any], int] = {}
        self.written_bytes = 0

    def serve(self, request: dict[str, Any]) -> Any:
        """Return the reply to a rows request, or raise CallError."""
        shape = "map" if "map" in request else "list"
        name, op = request[shape], request["op"]
        label, collection = f'{shape} "{name}"', self.collections.get(name) or Collection(shape)
        if collection.shape != shape:
            raise CallError(
                f"{label} is a {collection.shape}; clear it first",
                "answered",
                412,
                "FailedPrecondition",
            )
        if op in READS:
            return _read(label, collection.rows, request)
        if op == "clear":
            self.collections.pop(name, None)
        elif name in self.collections or op in ("set", "push"):
            if collection is self._committed.get(name):
                collection = replace(collection, rows=dict(collection.rows))
            self.collections[name] = collection
            if len(self.collections) > _MAX_COLLECTIONS:
                raise _exhausted(f"{label}: an entity has at most {_MAX_COLLECTIONS} collections")
            return self._write(label, collection, request)
        return None

    def _write(self, label: str, collection: Collection, request: dict[str, Any]) -> int | None:
        if request["op"] == "trim":
            collection.rows = {
                index: row
                for index, row in collection.rows.items()
                if index >= collection.next_index - request["keep"]
            }
            return None
        row = {
            "key": collection.next_index,
            **{name: request[name] for name in ("key", "value", "bytes") if name in request},
        }
        address, size = (collection.id, row["key"]), _size(row)
        self.written_bytes += size - self._written.get(address, 0)
        self._written[address] = size
        if len(self._written) > MAX_ROWS or self.written_bytes > _MAX_BYTES:
            raise _exhausted(
                f"{label}: a call writes at most {MAX_ROWS} rows and 8 MiB; continue in a message"
            )
        collection.rows[row["key"]] = row
        if request["op"] == "delete":
            del collection.rows[row["key"]]
        elif request["op"] == "push":
            collection.next_index += 1
            return collection.next_index - 1
        return None


def _read(label: str, rows: dict[Any, dict[str, Any]], request: dict[str, Any]) -> Any:
    if request["op"] == "length":
        return len(rows)
    if request["op"] == "get":
        return [rows[request["key"]]] if request["key"] in rows else []
    bounds = {name: bound for name, bound in request.items() if bound != ""}
    found = [
        rows[key] for key in sorted(rows, reverse="reverse" in request) if within(key, bounds)
    ][: request.get("limit")]
    if len(found) > MAX_ROWS or sum(map(_size, found)) > _MAX_BYTES:
        raise _exhausted(
            f"{label}: a range has at most {MAX_ROWS} rows and 8 MiB; read it in pages"
        )
    return found


def within(key: Any, bounds: dict[str, Any]) -> bool:
    """Report whether a range includes a key. Python orders strings by code point, as UTF-8 does."""
    if "after" in bounds and (
        key >= bounds["after"] if "reverse" in bounds else key <= bounds["after"]
    ):
        return False
    return (
        key >= bounds.get("from", key)
        and ("to" not in bounds or key < bounds["to"])
        and str(key).startswith(bounds.get("prefix", ""))
    )


def _size(row: dict[str, Any]) -> int:
    return len(str(row["key"]).encode()) + len(
        dumps(row["value"]) if "value" in row else b64decode(row.get("bytes", ""))
    )


def _exhausted(detail: str) -> CallError:
    return CallError(detail, "answered", 429, "ResourceExhausted")
