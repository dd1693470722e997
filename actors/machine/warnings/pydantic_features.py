"""Finds the features of pydantic that a class declares, and that have no effect in leftfold.

leftfold encodes all fields itself, so a serializer that masks a value, or an option that excludes one,
hides nothing. Metadata in `Annotated`, such as a `PlainSerializer`, is found by fields/constraints.py.
"""

from collections.abc import Iterator
from typing import Any

from msgspec import inspect

from ...fields.constraints import all_members
from ...fields.constructors import class_of, field_hints, is_pydantic, is_pydantic_field

OUTPUT_DECORATORS = {
    "field_serializers": "serializer",
    "model_serializers": "serializer",
    "computed_fields": "computed field",
}
OUTPUT_OPTIONS = ("exclude", "exclude_if", "serialization_alias")
OUTPUT_REMEDY = "Every field is sent as it is, so reply with a class that has only what may be seen"
DECORATOR_REMEDY = "Check or convert the value in the handler, since every field is sent as it is"


def ignored_features(info: inspect.Type, *, is_request: bool) -> Iterator[tuple[str, str]]:
    """The problem and the remedy for each, in this class and those that it holds."""
    for member in all_members(info):
        if (cls := class_of(member.info)) is None:
            continue
        prefix = f"{cls.__qualname__}: leftfold does not apply"
        for name in _stray_decorators(cls):
            yield f"{prefix} the pydantic validator or serializer {name}", DECORATOR_REMEDY
        for feature in () if is_request else _output_features(cls):
            yield f"{prefix} {feature}", OUTPUT_REMEDY


def _stray_decorators(cls: type) -> Iterator[str]:
    """The methods that have pydantic's decorators, in a class that is not pydantic's."""
    for base in () if is_pydantic(cls) else cls.__mro__:
        for name, value in vars(base).items():
            if type(value).__name__ == "PydanticDescriptorProxy":
                yield name


def _output_features(cls: Any) -> Iterator[str]:
    if is_pydantic(cls):
        for group, kind in OUTPUT_DECORATORS.items():
            yield from (
                f"the {kind} {name}" for name in getattr(cls.__pydantic_decorators__, group)
            )
        if getattr(cls, "__pydantic_config__", {}).get("json_encoders"):
            yield "json_encoders"
    for name, field in _pydantic_fields(cls):
        for option in OUTPUT_OPTIONS:
            if getattr(field, option, None) not in (None, False, name):
                yield f"`{option}` of {name}"


def _pydantic_fields(cls: Any) -> list[tuple[str, object]]:
    """Each `Field()`, with the name of its field."""
    if is_pydantic(cls):
        return list(cls.__pydantic_fields__.items())
    try:
        hints = field_hints(cls)
    except Exception:  # noqa: BLE001 - an annotation that is no field may be invalid
        return []
    return [
        (name, note)
        for name, hint in hints.items()
        for note in getattr(hint, "__metadata__", ())
        if is_pydantic_field(note)
    ]
