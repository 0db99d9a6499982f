"""Finds the parts of a loaded value that its sender has omitted, and says where they come from."""

import dataclasses
from collections.abc import Collection, Iterator
from typing import Any

from .._common.json import ABSENT, SCALAR_TYPES
from .._common.roundtrip import fields_of, is_record, parts_of
from .._common.serializers import serialized_fields

Path = tuple[Any, ...]


@dataclasses.dataclass(frozen=True)
class Part:
    """A part of a loaded value. Each of its three JSON forms may be ABSENT."""

    path: Path
    """Where a sender would put it."""
    value: Any
    given: Any
    """What the sender has put there."""
    data: Any
    """The JSON of value."""
    recorded: Any
    """The JSON of the value that the first execution had."""
    is_generated: bool = False
    """Whether a default_factory has made it, so that it may differ in each load."""
    is_serialized: bool = False
    """Whether the application's serializer makes its JSON, which may then hide a difference."""
    owners: tuple[int, ...] = ()
    """The ids of the values that contain it. A private field may refer back to one."""
    children: list["Part"] = dataclasses.field(default_factory=list)

    @property
    def is_secret(self) -> bool:
        return hasattr(self.value, "get_secret_value") and not self.is_serialized

    @property
    def is_hidden(self) -> bool:
        """Whether the journal has nothing about it, or only a mask."""
        return self.data is ABSENT or self.is_secret

    @property
    def needs_filling(self) -> bool:
        if self.recorded is ABSENT:
            return False
        return self.is_generated if self.is_serialized else not includes(self.data, self.recorded)

    @property
    def is_restorable(self) -> bool:
        """Whether recorded stands for it. The first execution verifies that for a generated one."""
        return self.is_generated if self.is_serialized else not self.is_secret

    def walk(self) -> Iterator["Part"]:
        """Yield it, and all parts inside it. A serializer's output has no known parts."""
        yield self
        for child in self.children:
            yield from child.walk()


def omitted_parts(value: Any, given: Any, data: Any, recorded: Any) -> list[Part]:
    """Return the outermost parts of value that given lacks, with their children."""
    return list(_omitted_in(Part((), value, given, data, recorded)))


def _omitted_in(part: Part) -> Iterator[Part]:
    if part.given is ABSENT or (part.given is None and part.value is not None):
        yield _with_children(part)
    elif type(part.given) in (dict, list) and not _is_as_given(part.value, part.given):
        for child in _children_of(part):
            yield from _omitted_in(child)


def _is_as_given(value: Any, given: Any) -> bool:
    """Report whether value is plain JSON that equals given, so that it needs no search."""
    return type(value) is type(given) and value == given


def _with_children(part: Part) -> Part:
    children = [_with_children(child) for child in _children_of(part)]
    if part.is_serialized:
        is_generated = part.is_generated or any(child.is_generated for child in children)
        return dataclasses.replace(part, is_generated=is_generated)
    return dataclasses.replace(part, children=children)


def _children_of(parent: Part) -> Iterator[Part]:
    """Yield the parts directly inside parent, except the scalars that the sender has given."""
    value = parent.value
    parts = parts_of(value) or {}
    serialized = serialized_fields(type(value)) if is_record(value) else ()
    if getattr(value, "__pydantic_root_model__", False):
        is_serialized = parent.is_serialized or bool(serialized)
        yield dataclasses.replace(parent, value=value.root, is_serialized=is_serialized)
        return
    json_keys: dict[Any, Any] = fields_of(value)
    if isinstance(value, dict) and type(parent.data) is dict and len(parent.data) == len(value):
        json_keys = dict(zip(value, parent.data, strict=True))
    fields = _pydantic_fields(value)
    owners = (*parent.owners, id(value))
    for name, member in parts.items():
        if id(member) in owners:
            continue
        json_key = json_keys.get(name, name)
        key = _input_key(fields[name], name, parent.given) if name in fields else json_key
        given = member_of(parent.given, key)
        if type(member) in SCALAR_TYPES and given not in (ABSENT, None):
            continue
        yield Part(
            path=(*parent.path, key),
            value=member,
            given=given,
            data=member_of(parent.data, json_key),
            recorded=member_of(parent.recorded, json_key),
            is_generated=given is ABSENT and _is_generated(parent, name, member),
            is_serialized=parent.is_serialized or name in serialized,
            owners=owners,
        )


def _input_key(field: Any, name: str, given: Any) -> str:
    """Return the key under which pydantic loads a field."""
    if field.validation_alias is None:
        return name
    aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
    keys = [key for key in (*aliases, name) if type(key) is str]
    return next((key for key in keys if member_of(given, key) is not ABSENT), keys[0])


def _is_generated(parent: Part, name: Any, member: Any) -> bool:
    owner = parent.value
    if member is None or (isinstance(member, Collection) and len(member) == 0):
        return False  # There is nothing to record.
    fields_set = getattr(owner, "model_fields_set", None)
    if not is_record(owner) or (fields_set is not None and name in fields_set):
        return parent.is_generated
    factory = _factory_of(owner, name)
    # The fields of a class that is its own factory have their own defaults.
    has_factory = callable(factory) and not (factory is type(member) and is_record(member))
    return has_factory or (fields_set is None and parent.is_generated)


def _factory_of(record: Any, name: str) -> Any:
    fields = {
        **getattr(record, "__dataclass_fields__", {}),
        **getattr(record, "__private_attributes__", {}),
        **_pydantic_fields(record),
    }
    return getattr(fields.get(name), "default_factory", None)


def _pydantic_fields(value: Any) -> dict[str, Any]:
    kind = type(value)
    return getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", {})


def member_of(data: Any, key: Any) -> Any:
    """Return a member or an element of JSON, or ABSENT."""
    if type(data) is list and type(key) is int:
        return data[key] if key < len(data) else ABSENT
    return data.get(key, ABSENT) if type(data) is dict else ABSENT


def includes(data: Any, recorded: Any) -> bool:
    """Report whether data has all that was recorded. Like the node, it allows further members."""
    if type(data) is dict and type(recorded) is dict:
        return all(includes(data.get(key), part) for key, part in recorded.items())
    if type(data) is list and type(recorded) is list:
        return len(data) == len(recorded) and all(map(includes, data, recorded))
    return bool(data == recorded)
