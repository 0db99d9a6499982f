"""Finds the fields of a pydantic class whose JSON comes from the application's own serializer."""

import functools
from collections.abc import Callable
from typing import Any

Schema = dict[str, Any]

_TYPES_WITH_FIELDS = ("model-fields", "dataclass-args", "typed-dict")


def _find_serialized_fields(kind: type) -> frozenset[str]:
    """Return the fields with a custom serializer. One on the whole class applies to all fields."""
    schema = getattr(kind, "__pydantic_core_schema__", None)
    if schema is None:
        return frozenset()
    definitions = {inner["ref"]: inner for inner in schema.get("definitions", ())}
    applies_to_all = False
    while not schema.get("root_model") and schema["type"] not in _TYPES_WITH_FIELDS:
        applies_to_all |= _is_custom(schema)
        if "schema" not in schema and "schema_ref" not in schema:  # The class has its own schema.
            return frozenset(getattr(kind, "model_fields", ()) if applies_to_all else ())
        schema = schema.get("schema") or definitions[schema["schema_ref"]]
    fields = {"root": schema["schema"]} if schema.get("root_model") else schema["fields"]
    if type(fields) is list:  # of a dataclass
        fields = {field["name"]: field for field in fields}
    applies_to_all |= _is_custom(schema)
    return frozenset(
        name
        for name, field in fields.items()
        if applies_to_all or _has_serializer(field, dict(definitions))
    )


serialized_fields: Callable[[type], frozenset[str]] = functools.lru_cache(1024)(
    _find_serialized_fields
)


def _has_serializer(schema: Any, unvisited: dict[str, Schema]) -> bool:
    """Search a core schema, but not the fields of the models in it."""
    if type(schema) in (list, tuple):
        return any(_has_serializer(inner, unvisited) for inner in schema)
    if type(schema) is not dict:
        return False
    if type(schema.get("type")) is not str:  # It maps names or tags to schemas.
        return _has_serializer(list(schema.values()), unvisited)
    if _is_custom(schema):
        return True
    if schema["type"] == "definition-ref":
        return _has_serializer(unvisited.pop(schema["schema_ref"], None), unvisited)
    inner = [part for key, part in schema.items() if key not in ("default", "metadata")]
    return schema["type"] != "model" and _has_serializer(inner, unvisited)


def _is_custom(schema: Schema) -> bool:
    """Report whether a schema has a serializer from the application.

    pydantic's own serializers, such as for paths, lose nothing except secrets.
    """
    serialization = schema.get("serialization", {})
    if (function := serialization.get("function")) is None:
        return bool(serialization.get("type") == "format")
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] != "pydantic"
