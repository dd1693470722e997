"""Finds the fields that a class loses between two builds, at any depth, judged by the two schemas.

A migration may ask `former(actor)` only for a field that the conversion has removed or changed
(former_state.py). That includes a field such as `lines: list[Line]`, if `Line` has lost a field.

A field's *heir* is the field of the new class that takes over its value.
"""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import attrs

from ...codec.records import default_in, is_record
from ...schema.field_compatibility import FieldComparison, Schema, heirs_of
from ...schema.schema import Type, split_type

NO_DEFAULT = object()
ARRAYS = ("list", "sequence", "set", "frozenset")


def losing_fields(old: Schema, new: Schema, old_class: Schema, new_class: Schema) -> set[str]:
    """Return the fields of a class that are gone, or that hold a class which loses a field.
    `old_class` and `new_class` describe the class in the schemas `old` and `new`."""
    comparison = FieldComparison(old, new)

    def loses(field: Schema, heir: Schema | None, seen: set[tuple[str, str]]) -> bool:
        if heir is None:
            return True
        for pair in _class_pairs(comparison, field["type"], heir["type"]):
            if pair in seen:  # A class may contain itself.
                continue
            seen.add(pair)
            old_name, new_name = pair
            old_inner, new_inner = old["classes"][old_name], new["classes"][new_name]
            inner_heirs = heirs_of(old_inner, new_inner)
            if any(
                loses(inner, inner_heirs.get(inner["name"]), seen) for inner in old_inner["fields"]
            ):
                return True
        return False

    heirs = heirs_of(old_class, new_class)
    return {
        field["name"]
        for field in old_class["fields"]
        if loses(field, heirs.get(field["name"]), set())
    }


def _class_pairs(comparison: FieldComparison, old: Type, new: Type) -> Iterator[tuple[str, str]]:
    """Yield each class that the old type names, paired with the new class that reads its
    objects."""
    # A type has a kind, and what is inside of it: the name of a class, the type of an array's
    # items, or the types of a tuple's items or of a dict's keys and values.
    for written, reader in comparison.pairs(old, new):
        old_kind, old_inside, _ = split_type(written)
        new_kind, new_inside, _ = split_type(reader)
        if old_kind == new_kind == "class":
            yield old_inside, new_inside
        elif old_kind in ARRAYS and new_kind in ARRAYS:
            yield from _class_pairs(comparison, old_inside, new_inside)
        elif old_kind == new_kind == "dict" or (
            old_kind == "tuple" and new_kind in ("tuple", "sequence")
        ):
            readers = [new_inside] * len(old_inside) if new_kind == "sequence" else new_inside
            for pair in zip(old_inside, readers, strict=False):
                yield from _class_pairs(comparison, *pair)


def default_of(cls: Any, name: str) -> object:
    """Return the default of a field, or NO_DEFAULT if it has none, or if that cannot be computed
    here."""
    factory: Any = None
    if attrs.has(cls):
        default: Any = attrs.fields_dict(cls)[name].default
        factory = getattr(default, "factory", None)
    elif is_record(cls):
        field = cls.__dataclass_fields__[name]
        default = default_in(cls, field)
        factory = field.default_factory
    else:
        return NO_DEFAULT
    if callable(factory):
        with suppress(Exception):  # The factory may need the object, or a handler's context.
            return factory()
        return NO_DEFAULT
    return NO_DEFAULT if default is attrs.NOTHING or default is dataclasses.MISSING else default
