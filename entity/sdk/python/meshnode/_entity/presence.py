from dataclasses import dataclass
from typing import Any

from .._common.json import ABSENT, dumps


@dataclass(frozen=True)
class PresenceEntry:
    """One connection in an entity's presence set.

    The node sets user to the subscriber's name, but does not check value.
    """

    connection: str
    user: str
    value: Any


def entries_of(entries: list[dict[str, Any]] | None) -> list[PresenceEntry]:
    return [
        PresenceEntry(entry["connection"], entry.get("user", ""), entry.get("value"))
        for entry in entries or ()
    ]


def encode_audience(where: str, **options: object) -> bytes | None:
    """Return an audience as JSON, or None for everyone.

    An option that is None is an error, because ignoring it would reveal a private event.
    """
    audience: dict[str, dict[str, str]] = {}
    for option, value in options.items():
        if value is ABSENT or (value is None and option == "except_connection"):
            continue
        if not isinstance(value, str) or not value:
            raise ValueError(f"{where}: {option}: want a string that is not empty")
        side, _, field = option.partition("_")
        if side in audience:
            raise ValueError(f"{where}: want either {side}_user or {side}_connection")
        audience[side] = {field: value}
    return dumps(audience, "audience") if audience else None
