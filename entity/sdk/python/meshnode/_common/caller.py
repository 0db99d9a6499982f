from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Caller:
    """Who made a call. Trust the name only if it is verified."""

    name: str = ""
    """For the role "user", the token's sub after its issuer's prefix, or else "(anonymous)"."""
    role: str = ""
    verified: bool = False
    claims: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """Those of a user's token. Other callers have none."""
    connection: str | None = None
    """Identifies the client, if it has called through a socket."""


def caller_of(sent: Mapping[str, Any] | None) -> Caller:
    """Convert a caller as the node sends it."""
    sent = sent or {}
    return Caller(
        sent.get("name", ""),
        sent.get("role", ""),
        sent.get("verified", False),
        sent.get("claims") or {},
        sent.get("connection"),
    )
