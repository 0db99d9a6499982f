"""Decides which tokens belong to the same user: those with the same issuer, subject and tenant.

The TypeScript SDK has the same rules, and sdk/conformance/identities.json has the cases for both.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

# These match a claim's name as _words_of returns it.
_TENANT = "org|organi[sz]ation|tenant|workspace|team|account|actor"
_ID = "id|[gu]?uid|sub"
_LABEL = "slug|code|key|name|number"
_names_tenant = re.compile(f"(^| )({_TENANT})( ?({_ID}|{_LABEL}))?$|^(tid|act)$").search
_names_rights = re.compile(f"(^| )((role|group|permission|membership)s?|({_TENANT})s)$").search
_names_picture = re.compile("(^| )(avatar|image|logo|picture)( url)?$").search
# The members that identify a tenant that is an object, in the order of preference.
_IDENTIFIERS = [re.compile(f"(({_TENANT}) ?)?({words})") for words in (_ID, _LABEL)]

# Nobody has verified the claims, so their length and depth must not cause much work.
_MAX_PATH = 256  # characters
_MAX_DEPTH = 12


class _Member(NamedTuple):
    name: str
    words: str
    claim: Any


def identity_of(claims: dict[str, Any], paths: Sequence[str]) -> str | None:
    """Return a text that is equal for the claims of tokens that may replace each other.

    paths names further claims that count, with dots between the levels. Absurd claims give None.
    """
    if _exceeds_limits(claims, 0, 0):
        return None
    counted = {"iss", "sub", "o.id", *paths}

    def parts_of(value: Any, prefix: str, in_rights: bool) -> Iterator[dict[str, Any]]:
        for element in value if isinstance(value, list) else []:
            yield from parts_of(element, prefix, in_rights)
        members = _members_of(value)
        present = {member.words for member in members}
        for name, words, claim in members:
            path = prefix + name
            is_label_of_id = words.endswith(("name", "slug")) and words[:-4] + "id" in present
            is_tenant = not in_rights and not is_label_of_id and _names_tenant(words)
            if path in counted:
                yield {path: claim}
            elif is_tenant and (ids := _ids_of(claim)):
                yield {path: ids}
            yield from parts_of(claim, path + ".", in_rights or bool(_names_rights(words)))

    return _canonical(list(parts_of(claims, "", in_rights=False)))


def _exceeds_limits(value: Any, path_length: int, depth: int) -> bool:
    if path_length > _MAX_PATH or depth > _MAX_DEPTH:
        return True
    if isinstance(value, list):
        return any(_exceeds_limits(part, path_length, depth + 1) for part in value)
    members = value.items() if isinstance(value, dict) else ()
    return any(_exceeds_limits(part, path_length + len(name), depth + 1) for name, part in members)


def _members_of(value: Any) -> list[_Member]:
    """Return the members of an object that are not None, and none for any other value."""
    members = value.items() if isinstance(value, dict) else ()
    return [_Member(name, _words_of(name), claim) for name, claim in members if claim is not None]


def _ids_of(value: Any) -> list[Any]:
    """Return what identifies a tenant, without such attributes as its logo or the user's role."""
    if isinstance(value, list):
        return [id for element in value for id in _ids_of(element)]
    if not isinstance(value, dict):
        return [] if isinstance(value, bool) else [value]
    members = [
        m for m in _members_of(value) if not _names_rights(m.words) and not _names_picture(m.words)
    ]
    matches = ([m for m in members if pattern.fullmatch(m.words)] for pattern in _IDENTIFIERS)
    # Without a known identifier, any member may be it, or even its name, as in Keycloak.
    counted = next((some for some in matches if some), members)
    return [{member.name: _ids_of(member.claim)} for member in counted]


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
