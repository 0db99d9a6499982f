"""Decides which tokens belong to the same user, and which may replace each other in a call.

The TypeScript SDK has the same rules. entity/sdk/conformance/identities.json tests both.
"""

import base64
import json
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

# These describe a token or a sign-in, in the standards and at the large providers.
_VOLATILE_CLAIMS = (
    *("exp", "iat", "nbf", "jti", "nonce", "at_hash", "c_hash", "auth_time", "sid"),
    *("session_state", "aio", "rh", "uti", "xms_ftd", "xms_idrel", "origin_jti", "event_id", "fva"),
)

_MAX_DEPTH = 64  # Nobody has verified the claims, so they must not cause much work.
_MAX_NAMED = 8  # claims in an error


class ClaimRules:
    """The client's options with these names. Their paths have dots between the levels."""

    def __init__(self, identity_claims: Sequence[str], ignored_claims: Sequence[str]) -> None:
        self.identity_claims = _paths(identity_claims, "identity_claims")
        self.ignored_claims = _paths(ignored_claims, "ignored_claims")


def _paths(option: Sequence[str], name: str) -> tuple[str, ...]:
    paths = tuple(option)
    if isinstance(option, str) or not all(isinstance(path, str) for path in paths):
        raise TypeError(f"{name}: want a list of paths")
    return paths


class Identity(NamedTuple):
    """What a token says about its holder. Nothing has verified it."""

    user: str  # is equal for an equal issuer, subject and identity_claims
    claims: dict[str, Any] | None  # those that are not ignored; None unless it is a JWT


def claims_of(token: str) -> dict[str, Any] | None:
    """Return None unless the token is a JWT."""
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    except (ValueError, LookupError, RecursionError):
        return None
    return claims if isinstance(claims, dict) else None


def identity_of(token: str, rules: ClaimRules) -> Identity:
    claims = claims_of(token)
    if claims is None:
        return Identity("unknown", None)
    if _is_too_deep(claims, 0):
        return Identity(token, None)
    user = [list(_select(claims, path)) for path in ("iss", "sub", *rules.identity_claims)]
    return Identity(_canonical(user), _without(claims, [*_VOLATILE_CLAIMS, *rules.ignored_claims]))


def describe_change(own: Identity, newer: Identity) -> str | None:
    """Say why a user's new token cannot replace that of a call, or return None if it can."""
    if own.claims is None or newer.claims is None:
        return "the new token is no JWT, so it may stand for another caller; make the call again"
    if paths := sorted(_differences(own.claims, newer.claims, "")):
        return (
            f"the new token has other claims ({', '.join(paths[:_MAX_NAMED])}); make the call "
            "again, and list in ignored_claims the claims that do not affect what a call does, "
            "but never one that names a tenant"
        )
    return None


def _differences(a: dict[str, Any], b: dict[str, Any], prefix: str) -> Iterator[str]:
    """Yield the paths at which two objects differ."""
    for name in a.keys() | b.keys():
        if isinstance(a.get(name), dict) and isinstance(b.get(name), dict):
            yield from _differences(a[name], b[name], f"{prefix}{name}.")
        elif name not in a or name not in b or _canonical(a[name]) != _canonical(b[name]):
            yield prefix + name


def _select(value: Any, path: str) -> Iterator[Any]:
    """Yield the values at a path. A name may contain dots, and a path passes through arrays."""
    for element in value if isinstance(value, list) else ():
        yield from _select(element, path)
    for name in sorted(value) if isinstance(value, dict) else ():
        if name == path:
            yield value[name]
        for rest in _below(name, [path]):
            yield from _select(value[name], rest)


def _without(value: Any, paths: list[str]) -> Any:
    """Return a value without what _select finds at the paths."""
    if isinstance(value, list):
        return [_without(element, paths) for element in value]
    if not isinstance(value, dict):
        return value
    return {
        name: _without(member, _below(name, paths))
        for name, member in value.items()
        if name not in paths
    }


def _below(name: str, paths: list[str]) -> list[str]:
    """Return the rest of each path that leads through the member with this name."""
    prefix = name + "."
    return [path.removeprefix(prefix) for path in paths if path.startswith(prefix)]


def _canonical(value: Any) -> str:
    """Return a text that ignores the order of members, but keeps the order of an array.

    The operator == would not do, because True equals 1.
    """
    return json.dumps(value, sort_keys=True)


def _is_too_deep(value: Any, depth: int) -> bool:
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return depth > _MAX_DEPTH or any(_is_too_deep(part, depth + 1) for part in parts)
