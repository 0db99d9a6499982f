"""Decides which tokens belong to the same user: those with the same issuer, subject and tenant.

The TypeScript SDK has the same rules, and sdk/conformance/identities.json has the cases for both.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Any

# These match a claim's name as _words_of returns it.
_IDENTIFIER = "id|uuid|slug|code|key|name|number"
_TENANT = "org|organi[sz]ation|tenant|workspace|team|account|actor"
_names_tenant = re.compile(f"(^| )({_TENANT})( ?({_IDENTIFIER}))?$|^(tid|act)$").search
_names_rights = re.compile("(^| )(roles?|groups?|permissions?)$").search

# The members that identify a tenant that is an object, in the order of preference.
_IDENTIFIERS = ("sub", *_IDENTIFIER.split("|"))


def identity_of(claims: dict[str, Any], paths: Sequence[str]) -> str:
    """Return a text that is equal for the claims of tokens that may replace each other.

    paths names further claims that count, with dots between the levels.
    """
    counted = {"iss", "sub", "o.id", *paths}

    def parts_of(value: Any, prefix: str, in_rights: bool) -> Iterator[dict[str, Any]]:
        if isinstance(value, list):
            for element in value:
                yield from parts_of(element, prefix, in_rights)
        elif isinstance(value, dict):
            for name, claim in value.items():
                path = prefix + name
                words = _words_of(name)
                if path in counted:
                    yield {path: claim}
                elif not in_rights and _names_tenant(words) and not _is_label(words, value):
                    yield from ({path: id} for id in _ids_of(claim))
                yield from parts_of(claim, path + ".", in_rights or bool(_names_rights(words)))

    return _canonical(list(parts_of(claims, "", in_rights=False)))


def _is_label(words: str, siblings: dict[str, Any]) -> bool:
    """Report whether a claim such as org_name only describes the org_id beside it."""
    id = re.sub("(name|slug)$", "id", words)
    return id != words and any(value and _words_of(name) == id for name, value in siblings.items())


def _ids_of(claim: Any) -> list[Any]:
    """Return what identifies a tenant, without such attributes as its logo or the user's role."""
    if isinstance(claim, list):
        return [id for element in claim for id in _ids_of(element)]
    if not isinstance(claim, dict):
        return [] if claim is None or isinstance(claim, bool) else [claim]
    members = {name: value for name, value in claim.items() if not _names_rights(_words_of(name))}
    for wanted in _IDENTIFIERS:
        for name, value in members.items():
            if _words_of(name) == wanted:
                return [value]
    # Any other member may be the identifier. Keycloak has the tenant's name as a key.
    return [name if isinstance(value, dict) else {name: value} for name, value in members.items()]


def _words_of(name: str) -> str:
    """Turn "https://example.com/activeOrg_id" into "active org id"."""
    name = re.sub("^https?://[^/]*", "", name)
    name = re.sub("([a-z0-9])([A-Z])", r"\1 \2", name)
    return re.sub("[^a-z0-9]+", " ", name.lower()).strip()


def _canonical(value: Any) -> str:
    """Return a text that ignores the order of members and of elements, which providers vary."""
    if isinstance(value, dict):
        return "{" + ",".join(sorted(f"{k!r}:{_canonical(v)}" for k, v in value.items())) + "}"
    if isinstance(value, list):
        return "[" + ",".join(sorted(map(_canonical, value))) + "]"
    return repr(value)
