"""Keeps the fields of a pydantic model unset on their way to the receiver."""

from collections import deque
from typing import Any, Literal, get_origin

from .roundtrip import fields_of


def omit_unset(value: Any, data: Any, *, only_none: bool) -> None:
    """Remove the unset fields from data, the JSON form of value, if they have their default.

    A receiver of another type has other defaults, so for it only None may be omitted.
    """
    if getattr(value, "__pydantic_root_model__", False):
        omit_unset(value.root, data, only_none=only_none)
    elif isinstance(value, list | tuple | deque) and type(data) is list:
        for part, item in zip(value, data, strict=False):
            omit_unset(part, item, only_none=only_none)
    elif isinstance(value, dict) and type(data) is dict:
        for part, item in zip(value.values(), data.values(), strict=False):
            omit_unset(part, item, only_none=only_none)
    elif type(data) is dict:
        for name, key in fields_of(value).items():
            part = getattr(value, name, None)
            if _is_unset(value, name) and (part is None or not only_none):
                data.pop(key, None)
            else:
                omit_unset(part, data.get(key), only_none=only_none)


def _is_unset(model: Any, name: str) -> bool:
    """Report whether a receiver would give the field the same value by itself."""
    if name in getattr(model, "model_fields_set", (name,)):
        return False
    field = type(model).model_fields[name]
    if field.default_factory in (list, dict, set):
        return not getattr(model, name)
    is_tag = get_origin(field.annotation) is Literal  # it may select the member of a union
    return not field.default_factory and not is_tag and bool(getattr(model, name) == field.default)
