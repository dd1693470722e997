"""The constraints of `annotated_types` and pydantic in JSON Schema, for openapi.py.

A constraint for which JSON Schema has no keyword, such as a predicate or a Decimal's bound, is put
into words under `x-constraints`. Adding the same constraints again changes nothing.
"""

import math
import re
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

from msgspec import inspect

from ....actors.codec.extensions import is_secret, is_url
from ....actors.codec.records import is_pydantic_field
from ....actors.fields.constraints import (
    Constraint,
    Constraints,
    Member,
    all_members,
    constraints_in,
    note_for,
)
from ....actors.fields.constructors import class_of

BOUNDS = {
    "gt": "exclusiveMinimum",
    "ge": "minimum",
    "lt": "exclusiveMaximum",
    "le": "maximum",
    "multiple_of": "multipleOf",
}
TEXTS = {"min_length": "minLength", "max_length": "maxLength", "pattern": "pattern"}
KEYWORDS: list[tuple[type, str, dict[str, str]]] = [
    (inspect.IntType, "integer", BOUNDS),
    (inspect.FloatType, "number", BOUNDS),
    (inspect.StrType, "string", TEXTS),
    (inspect.CollectionType, "array", {"min_length": "minItems", "max_length": "maxItems"}),
    (inspect.DictType, "object", {"min_length": "minProperties", "max_length": "maxProperties"}),
]
"""The name in JSON Schema of each kind of type, and the keyword for each constraint."""
STRICTER = {"gt": max, "ge": max, "min_length": max, "lt": min, "le": min, "max_length": min}
"""For each kind of bound, the function that picks the stricter of two."""


@contextmanager
def plain_defaults(classes: list[type]) -> Generator[None]:
    """Hide each `Field()` that is a default in these classes, since msgspec would fail to write it
    into a schema."""
    inside = all_members(inspect.TupleType(inspect.multi_type_info(classes)))
    hidden = [
        (field, field.default)
        for info, _ in inside
        for field in _fields_of(class_of(info))
        if is_pydantic_field(field.default) or _is_model_text(field.default)
    ]
    for field, _ in hidden:
        object.__setattr__(field, "default", None)  # The fields of attrs are frozen.
    try:
        yield
    finally:
        for field, default in hidden:
            object.__setattr__(field, "default", default)


def _is_model_text(value: object) -> bool:
    return is_secret(value) or is_url(type(value))


def _fields_of(cls: object) -> list[Any]:
    return [
        *getattr(cls, "__dataclass_fields__", {}).values(),
        *getattr(cls, "__attrs_attrs__", ()),
    ]


def field_constraints(cls: object, name: str) -> tuple[Constraints, ...]:
    """The constraints of a pydantic dataclass's field, which may also be in a `Field()` that is its
    default."""
    field = getattr(cls, "__pydantic_fields__", {}).get(name)
    return (*constraints_in(note_for((field,))).values(),)


def add_constraints(schema: dict[str, Any], members: list[Member]) -> None:
    """Add the constraints to the schema of a type with these alternatives, but not to the schemas
    of the types inside it."""
    for info, constraints in members:
        for test in (test for each in constraints for test in each.tests):
            has_keyword = _add_keyword(schema, info, test)
            # `allow_inf_nan=True` demands nothing, so there is nothing to put into words.
            if not has_keyword and test != ("allow_inf_nan", True):
                demands = [*schema.get("x-constraints", ()), f"must {test.demand()}"]
                schema["x-constraints"] = [*dict.fromkeys(demands)]


def _add_keyword(schema: dict[str, Any], info: inspect.Type, test: Constraint) -> bool:
    """Returns whether a keyword now expresses the constraint."""
    if test.name == "pattern" and getattr(test.bound, "flags", re.UNICODE) != re.UNICODE:
        return False  # JSON Schema has no flags.
    bound: Any = getattr(test.bound, "pattern", test.bound)
    fits_json = type(bound) in (int, str) or (type(bound) is float and math.isfinite(bound))
    if not fits_json:
        return False
    for kind, json_type, keywords in KEYWORDS:
        if not isinstance(info, kind) or test.name not in keywords:
            continue
        keyword = keywords[test.name]
        for option in schema.get("anyOf", [schema]):
            if option.get("type") != json_type:
                continue
            if test.name not in STRICTER:
                # Two patterns or divisors cannot be merged, so only the first gets the keyword.
                return option.setdefault(keyword, bound) == bound
            option[keyword] = STRICTER[test.name](option.get(keyword, bound), bound)
            return True
    return False
