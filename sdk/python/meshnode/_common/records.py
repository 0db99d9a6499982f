"""The codecs of TypedDicts and dataclasses."""

import dataclasses
from typing import Any

from .codec import Codec, Convert, Invalid, expect
from .json import python_name


def record(fields: dict[str, Codec], required: set[str]) -> Codec:
    """A TypedDict. It refuses unknown fields, which would otherwise be lost."""
    plain = {name: field.plain for name, field in fields.items()}

    def each(functions: dict[str, Convert]) -> Convert:
        def run(value: Any) -> Any:
            result = (value if type(value) is dict else expect(dict, value)).copy()
            for name, member in value.items():
                if type(member) is not plain.get(name):
                    if name not in functions:
                        raise Invalid("unknown field", name)
                    try:
                        result[name] = functions[name](member)
                    except Invalid as error:
                        raise error.under(name)
            if len(value) < len(fields) and (missing := required.difference(value)):
                raise Invalid("required", min(missing))
            return result

        return run

    properties = {name: field.schema for name, field in fields.items()}
    schema = {
        "type": "object",
        "properties": properties,
        "required": sorted(required),
        "additionalProperties": False,
    }
    return Codec(
        each({name: field.load for name, field in fields.items()}),
        each({name: field.dump for name, field in fields.items()}),
        schema,
    )


def instance(kind: Any, fields: dict[str, Codec]) -> Codec:
    """A dataclass. Its __post_init__ can reject a value with ValueError, and must not change one that it has seen before."""
    declared, validates = dataclasses.fields(kind), hasattr(kind, "__post_init__")
    to_json = {name: name[:-1] for name in fields if python_name(name[:-1]) == name}
    required = [
        f.name
        for f in declared
        if f.init and f.default is dataclasses.MISSING and f.default_factory is dataclasses.MISSING
    ]
    members = record(
        {to_json.get(name, name): field for name, field in fields.items()},
        {to_json.get(name, name) for name in required},
    )
    assigned, names = [f.name for f in declared if not f.init], fields.keys()

    def load(data: Any) -> Any:
        if to_json and type(data) is dict:  # earlier versions stored from_ under that name
            data = {
                name if to_json.get(name) in data else to_json.get(name, name): member
                for name, member in data.items()
            }
        arguments = members.load(data)
        if to_json:
            arguments = {python_name(name): member for name, member in arguments.items()}
        rest = (
            [(name, arguments.pop(name)) for name in assigned if name in arguments]
            if assigned
            else []
        )
        try:
            value = kind(**arguments)
        except ValueError as error:
            raise Invalid(str(error)) from None
        for name, member in rest:
            object.__setattr__(value, name, member)
        return value

    def dump(value: Any) -> Any:
        attributes = getattr(expect(kind, value), "__dict__", {})
        if (
            attributes.keys() != names
        ):  # slots, a cached property, or an attribute that would be lost
            attributes = {
                name: getattr(value, name)
                for name in (*names, *attributes)
                if name in names or not hasattr(kind, name)
            }
        data = members.dump(
            {to_json.get(name, name): member for name, member in attributes.items()}
            if to_json
            else attributes
        )
        if validates:
            loaded = load(data)
            for name, field in fields.items():
                if (member := getattr(loaded, name)) != attributes[name] and field.dump(
                    member
                ) != data[to_json.get(name, name)]:  # a class may lack __eq__
                    raise Invalid(
                        f"{kind.__name__}.__post_init__ would change it on each load; convert it elsewhere",
                        name,
                    )
        return data

    return Codec(load, dump, members.schema)


def ignoring_unknown(inner: Codec) -> Codec:
    """A dataclass that drops unknown fields."""

    def load(data: Any) -> Any:
        return inner.load(
            {
                name: member
                for name, member in expect(dict, data).items()
                if name in inner.schema["properties"]
            }
        )

    return Codec(load, inner.dump, {**inner.schema, "additionalProperties": True})
