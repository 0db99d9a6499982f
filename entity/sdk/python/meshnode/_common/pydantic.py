"""Codecs for the types of pydantic 2, which is imported only if a hint uses it."""

from contextlib import suppress
from copy import deepcopy
from functools import partial
from importlib import import_module
from typing import Any, Literal

from .annotations import unions_in
from .codec import MAX_ISSUES, Codec, Convert, Invalid, expect
from .roundtrip import check_no_hidden_field, check_same, check_same_members
from .sets import needs_sorting, sort_sets
from .unset import omit_unset

Use = Literal["state", "sent", "declared", "result", "reply", "event", "request", "journaled"]
"""What a codec encodes, and therefore what the JSON may lose.

- "state" loses nothing. Neither does a row, or a step's result.
- "sent" is an outgoing request. It may convert a part, such as a tuple to a list. It omits the
  unset fields that are None.
- "declared" is "sent" to a receiver with the same type, so it omits other unset fields too.
- "result" is a workflow's result. It is like "sent", but includes computed fields.
- "reply" and "event" may also omit or mask fields. A reply includes computed ones.
- "request" is an incoming request. "journaled" is a request that a run of an earlier release has
  sent. Only these two are unchecked, and may come back as another member of a union.
"""


def is_model(kind: Any) -> bool:
    return hasattr(kind, "__get_pydantic_core_schema__") or hasattr(kind, "__pydantic_validator__")


def is_constraint(annotation: Any) -> bool:
    """Report whether an annotation is meant for pydantic, which includes a user's subclass."""
    modules = (base.__module__ for base in type(annotation).__mro__)
    is_inherited = any(module.startswith(("pydantic", "annotated_types")) for module in modules)
    return is_model(annotation) or is_inherited


def codec_of(hint: Any, use: Use, definitions: dict[str, Any]) -> Codec:
    """Return a codec that follows the model's configuration, and add the schemas it refers to."""
    converter = _Converter(hint, sorts_sets=use in ("state", "sent", "declared", "journaled"))
    load = converter.load_state if use == "state" else converter.load
    dumpers: dict[Use, Convert] = {
        "request": converter.dump,
        "journaled": converter.dump_journaled,
        "sent": partial(converter.dump_sent, only_none=True),
        "declared": partial(converter.dump_sent, only_none=False),
        "event": converter.dump_event,
        "reply": converter.dump_reply,
        "result": converter.dump_result,
        "state": converter.dump_state,
    }
    dump = dumpers[use]
    if use not in ("request", "reply"):
        return Codec(load, dump, {})
    return Codec(load, dump, converter.json_schema(use == "reply", definitions))


class _Converter:
    """Converts the values of one hint. Its methods raise Invalid."""

    def __init__(self, hint: Any, sorts_sets: bool) -> None:
        self._pydantic = import_module("pydantic")
        self._to_json = import_module("pydantic_core").to_json
        self._hint = hint
        self._adapter = self._pydantic.TypeAdapter(hint)
        self._sorts_sets = sorts_sets and needs_sorting(self._adapter.core_schema)
        self._unions = unions_in(hint)

    def load(self, data: Any) -> Any:
        try:
            # Strict models accept dates and enums only from JSON.
            return self._adapter.validate_json(self._to_json(data))
        except self._pydantic.ValidationError as error:
            failure = Invalid("")
            failure.issues = [
                {"path": list(issue["loc"]), "message": issue["msg"]}
                for issue in error.errors()[:MAX_ISSUES]
            ]
            raise failure from None

    def load_state(self, data: Any) -> Any:
        value = self.load(data)
        _check_kept(data, self.dump(value))  # by default, a model drops unknown fields
        return value

    def dump(self, value: Any, round_trip: bool = True) -> Any:
        hint = self._hint
        wants_model = isinstance(hint, type) and issubclass(hint, self._pydantic.BaseModel)
        if wants_model and not isinstance(value, hint):
            expect(hint, value)
        try:
            data = self._adapter.dump_python(
                value, mode="json", by_alias=True, round_trip=round_trip, warnings="error"
            )
        except ValueError as error:
            raise Invalid(" ".join(str(error).split())) from None
        if self._sorts_sets:
            sort_sets(value, data)
        return data

    def dump_state(self, value: Any) -> Any:
        data = self.dump(value)
        check_same(value, self.load(data), converts=False)  # a model does not validate assignments
        return data

    def dump_journaled(self, value: Any) -> Any:
        return self._without_unset(value, self.dump(value), only_none=True)

    def dump_sent(self, value: Any, only_none: bool) -> Any:
        return self._without_unset(value, self._dump_checked(value), only_none)

    def _without_unset(self, value: Any, data: Any, only_none: bool) -> Any:
        """Return data without the unset fields, unless they tell the members of a union apart."""
        if not self._unions:
            omit_unset(value, data, only_none=only_none)
            return data
        shorter = deepcopy(data)
        omit_unset(value, shorter, only_none=only_none)
        with suppress(Invalid):
            check_same_members(value, self.load(shorter), self._unions)
            return shorter
        return data

    def _dump_checked(self, value: Any) -> Any:
        data = self.dump(value)
        try:
            received = self.load(data)
        except Invalid:  # It may be meant for another type, as with a serialization_alias.
            check_no_hidden_field(value)
            return data
        if self._unions:
            check_same_members(value, received, self._unions)
        check_same(value, received, converts=True)
        return data

    def dump_event(self, value: Any) -> Any:
        return self._check_members(value, self.dump(value))

    def dump_reply(self, value: Any) -> Any:
        return self._check_members(value, self.dump(value, round_trip=False))

    def dump_result(self, value: Any) -> Any:
        self._dump_checked(value)
        return self.dump(value, round_trip=False)

    def _check_members(self, value: Any, data: Any) -> Any:
        if not self._unions:
            return data
        try:
            received = self.load(data)
        except Exception:  # Nobody can read it as this type, so it has no class to lose.
            return data
        check_same_members(value, received, self._unions)
        return data

    def json_schema(self, is_output: bool, definitions: dict[str, Any]) -> dict[str, Any]:
        # Two models may have parts of the same name.
        suffix = f"_{len(definitions)}" if definitions else ""
        try:
            schema: dict[str, Any] = self._adapter.json_schema(
                mode="serialization" if is_output else "validation",
                ref_template="#/$defs/{model}" + suffix,
            )
        except self._pydantic.PydanticInvalidForJsonSchema:
            schema = {}
        definitions.update((name + suffix, part) for name, part in schema.pop("$defs", {}).items())
        return schema


def _check_kept(stored: Any, kept: Any) -> None:
    if type(stored) not in (dict, list) or type(kept) is not type(stored) or stored == kept:
        return
    for key in stored if type(stored) is dict else range(min(len(stored), len(kept))):
        try:
            _check_kept(stored[key], kept[key])
        except KeyError:
            raise Invalid("unknown field", key) from None
        except Invalid as error:
            error.prepend(key)
            raise
