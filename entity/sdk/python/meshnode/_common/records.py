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
                        error.prepend(name)
                        raise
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
    """A dataclass.

    Its __post_init__ can reject a value with ValueError, and must not change one that it has seen
    before.
    """
    declared = dataclasses.fields(kind)
    validates = hasattr(kind, "__post_init__")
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
    assigned = [f.name for f in declared if not f.init]
    names = fields.keys()

    def load(data: Any) -> Any:
        if to_json and type(data) is dict:  # earlier versions stored from_ under that name
            data = {
                name if to_json.get(name) in data else to_json.get(name, name): member
                for name, member in data.items()
            }
        arguments = members.load(data)
        if to_json:
            arguments = {python_name(name): member for name, member in arguments.items()}
        rest = []
        if assigned:  # after __init__, which does not take them
            rest = [(name, arguments.pop(name)) for name in assigned if name in arguments]
        try:
            value = kind(**arguments)
        except ValueError as error:
            raise Invalid(str(error)) from None
        for name, member in rest:
            object.__setattr__(value, name, member)
        return value

    def dump(value: Any) -> Any:
        attributes = getattr(expect(kind, value), "__dict__", {})
        # They differ with slots, a cached property, or an attribute that would be lost.
        if attributes.keys() != names:
            attributes = {
                name: getattr(value, name)
                for name in (*names, *attributes)
                if name in names or not hasattr(kind, name)
            }
        renamed = attributes
        if to_json:
            renamed = {to_json.get(name, name): member for name, member in attributes.items()}
        data = members.dump(renamed)
        if validates:
            loaded = load(data)
            for name, field in fields.items():
                member = getattr(loaded, name)
                stored = data[to_json.get(name, name)]
                # A class may lack __eq__, so the encodings decide.
                if member != attributes[name] and field.dump(member) != stored:
                    raise Invalid(
                        f"{kind.__name__}.__post_init__ would change it on each load; "
                        "convert it elsewhere",
                        name,
                    )
        return data

    return Codec(load, dump, members.schema)


def ignoring_unknown(inner: Codec) -> Codec:
    """A dataclass that drops unknown fields."""

    def load(data: Any) -> Any:
        known = inner.schema["properties"]
        members = expect(dict, data).items()
        return inner.load({name: member for name, member in members if name in known})

    return Codec(load, inner.dump, {**inner.schema, "additionalProperties": True})
