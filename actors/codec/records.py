"""Treats attrs classes and dataclasses alike. Both are *records*: objects made of named fields."""

import dataclasses
from typing import Any, cast

import attrs

HOOKS = ("__attrs_post_init__", "__post_init__")
"""What msgspec calls when it has decoded a record."""


def is_record(cls: type) -> bool:
    """Whether this is an attrs class or a dataclass."""
    return attrs.has(cls) or hasattr(cls, "__dataclass_fields__")


def field_names(cls: type) -> list[str]:
    """The fields of a record class, in the order of their declaration."""
    fields = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cast(Any, cls))
    return [field.name for field in fields]


def is_frozen(cls: type) -> bool:
    """Whether a record class refuses assignments to its fields."""
    if attrs.has(cls):
        return attrs.inspect(cls).is_frozen
    return cast(Any, cls).__dataclass_params__.frozen
