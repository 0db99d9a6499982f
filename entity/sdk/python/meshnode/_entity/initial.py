"""Checks the initial state of a kind."""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from datetime import date, timedelta
from typing import Any

from .._common.codec import Invalid
from .._common.roundtrip import is_record, parts_of


def check_not_generated(value: Any) -> None:
    """Raise Invalid, with a path, for a part that a default_factory makes anew in each call."""
    factories = _factories_of(value)
    for key, part in (parts_of(value) or {}).items():
        try:
            if key in factories and part and _is_generated(part, factories[key]):
                raise Invalid(
                    "its default_factory runs only once, so all entities would get the same value; "
                    "give the field a fixed default, and assign it in a handler"
                )
            check_not_generated(part)
        except Invalid as error:
            error.prepend(key if type(key) is int else str(key))
            raise


def check_has_members(initial: Any, state: Any) -> None:
    """Raise Invalid if a dict lacks a key of the initial one."""
    if type(initial) is dict and type(state) is dict and not initial.keys() <= state.keys():
        missing = next(key for key in initial if key not in state)
        reason = "the initial state has this member, so every state needs it, even if as None"
        raise Invalid(reason, missing)


def _factories_of(value: Any) -> dict[str, Callable[[], Any]]:
    """Return the default factories that may have made the fields of a model or a dataclass."""
    if hasattr(value, "model_fields_set"):
        fields = type(value).model_fields.items()
        return {
            name: field.default_factory
            for name, field in fields
            if field.default_factory and name not in value.model_fields_set
        }
    if not is_record(value):
        return {}
    return {
        field.name: field.default_factory
        for field in dataclasses.fields(value)
        if field.default_factory is not dataclasses.MISSING
    }


def _is_generated(value: Any, factory: Callable[[], Any]) -> bool:
    with suppress(TypeError):  # pydantic passes the other fields to some
        other = factory()
        if isinstance(value, date):  # A clock may not have ticked yet.
            day = date(value.year, value.month, value.day)
            is_today = abs(day - date.today()) <= timedelta(days=1)
            return is_today or timedelta() < abs(value - other) < timedelta(days=1)
        if parts_of(other) is None and not isinstance(other, set):
            return True  # A constant that cannot change needs no factory.
        # The fields of a record are checked by themselves.
        return not is_record(other) and bool(other != factory())
    return False
