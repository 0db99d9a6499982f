"""Codecs for the types of pydantic 2, which is imported only if a hint uses it."""

from importlib import import_module
from typing import Any, Literal

from .codec import MAX_ISSUES, Codec, Invalid, expect
from .roundtrip import check_no_hidden_field, check_same, needs_sorting, sort_sets

Use = Literal["request", "sent", "reply", "state"]
"""Encoding an outgoing request ("sent") or a "state" fails if the JSON would lose a part of it.

"request" skips that check. A "reply" may also omit or mask fields.
"""


def is_model(kind: Any) -> bool:
    return hasattr(kind, "__get_pydantic_core_schema__") or hasattr(kind, "__pydantic_validator__")


def is_constraint(annotation: Any) -> bool:
    module = type(annotation).__module__
    return is_model(annotation) or module.startswith(("pydantic", "annotated_types"))


def codec_of(hint: Any, use: Use, definitions: dict[str, Any]) -> Codec:
    """Return a codec that follows the model's configuration, and add the schemas it refers to."""
    pydantic = import_module("pydantic")
    to_json = import_module("pydantic_core").to_json
    adapter = pydantic.TypeAdapter(hint)
    sorts_sets = needs_sorting(adapter.core_schema)

    def load(data: Any) -> Any:
        try:
            # Strict models accept dates and enums only from JSON.
            return adapter.validate_json(to_json(data))
        except pydantic.ValidationError as error:
            failure = Invalid("")
            failure.issues = [
                {"path": list(issue["loc"]), "message": issue["msg"]}
                for issue in error.errors()[:MAX_ISSUES]
            ]
            raise failure from None

    def dump(value: Any) -> Any:
        wants_model = isinstance(hint, type) and issubclass(hint, pydantic.BaseModel)
        if wants_model and not isinstance(value, hint):
            expect(hint, value)
        try:
            data = adapter.dump_python(
                value, mode="json", by_alias=True, round_trip=use != "reply", warnings="error"
            )
        except ValueError as error:
            raise Invalid(" ".join(str(error).split())) from None
        if sorts_sets:
            sort_sets(value, data)
        return data

    def load_state(data: Any) -> Any:
        value = load(data)
        _check_kept(data, dump(value))  # by default, a model drops unknown fields
        return value

    def dump_exactly(value: Any) -> Any:
        data = dump(value)
        check_same(value, load(data), converts=False)  # a model does not validate assignments
        return data

    def dump_sent(value: Any) -> Any:
        data = dump(value)
        try:
            received = load(data)
        except Invalid:  # It may be meant for another type, as with a serialization_alias.
            check_no_hidden_field(value)
        else:
            check_same(value, received, converts=True)
        return data

    if use == "state":
        return Codec(load_state, dump_exactly, {})
    if use == "sent":
        return Codec(load, dump_sent, {})
    # Two models may have parts of the same name.
    suffix = f"_{len(definitions)}" if definitions else ""
    try:
        schema = adapter.json_schema(
            mode="serialization" if use == "reply" else "validation",
            ref_template="#/$defs/{model}" + suffix,
        )
    except pydantic.PydanticInvalidForJsonSchema:
        schema = {}
    definitions.update((name + suffix, part) for name, part in schema.pop("$defs", {}).items())
    return Codec(load, dump, schema)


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
