"""Shows the members of numbered enums by name, in the plain values that describe what a release
changes.

Such a member is stored as its number. But the next build may give that number to another member, or
another number to the same member, so comparing the numbers would mislead.
"""

from typing import Any

from ....actors import App
from ....actors.codec.unions import TAG
from ....actors.schema.field_compatibility import Schema, alternatives
from ....actors.schema.schema import Type, split_type


def with_member_names(app: App, actor_type: int, fields: Any) -> Any:
    """Return some plain fields of an actor, with each member of a numbered enum written as in
    "Status.PAID"."""
    schema = app.shared_schema()
    if not schema["enums"] or fields.__class__ is not dict:
        return fields
    return _in_record(schema, schema["actors"][str(actor_type)], fields)


def _in_record(schema: Schema, body: Schema, record: dict[str, Any]) -> dict[str, Any]:
    types = {field["name"]: field["type"] for field in body["fields"]}
    return {name: _named(schema, types.get(name, "None"), value) for name, value in record.items()}


def _named(schema: Schema, type_: Type, value: Any) -> Any:
    is_dict, is_list = value.__class__ is dict, value.__class__ is list
    for kind, inner, _ in map(split_type, alternatives(schema, type_)):
        if kind == "enum" and value.__class__ is int:
            names = (name for name, number in schema["enums"][inner].items() if number == value)
            return next((f"{inner.partition('~')[0]}.{name}" for name in names), value)
        if kind == "class" and is_dict and value.get(TAG) in (None, inner.partition("~")[0]):
            return _in_record(schema, schema["classes"][inner], value)
        if kind == "dict" and is_dict:
            return {key: _named(schema, inner[1], item) for key, item in value.items()}
        if kind == "tuple" and is_list and len(inner) == len(value):
            return [_named(schema, *pair) for pair in zip(inner, value, strict=True)]
        if kind in ("list", "sequence", "set", "frozenset") and is_list:
            return [_named(schema, inner, item) for item in value]
    return value
