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


def losing_fields(old: Schema, new: Schema, was: Schema, now: Schema) -> set[str]:
    """Return the fields of a class that are gone, or that hold a class which loses a field. `was`
    and `now` describe the class in the schemas `old` and `new`."""
    comparison = FieldComparison(old, new)

    def loses(field: Schema, heir: Schema | None, seen: set[tuple[str, str]]) -> bool:
        if heir is None:
            return True
        for pair in _class_pairs(comparison, field["type"], heir["type"]):
            if pair in seen:  # A class may contain itself.
                continue
            seen.add(pair)
            before, after = old["classes"][pair[0]], new["classes"][pair[1]]
            inner_heirs = heirs_of(before, after)
            if any(loses(each, inner_heirs.get(each["name"]), seen) for each in before["fields"]):
                return True
        return False

    heirs = heirs_of(was, now)
    return {each["name"] for each in was["fields"] if loses(each, heirs.get(each["name"]), set())}


def _class_pairs(comparison: FieldComparison, old: Type, new: Type) -> Iterator[tuple[str, str]]:
    """Yield each class that the old type names, paired with the new class that reads its
    objects."""
    for written, reader in comparison.pairs(old, new):
        kind, inner, _ = split_type(written)
        other, others, _ = split_type(reader)
        if kind == other == "class":
            yield inner, others
        elif kind in ARRAYS and other in ARRAYS:
            yield from _class_pairs(comparison, inner, others)
        elif kind == other == "dict" or (kind == "tuple" and other in ("tuple", "sequence")):
            readers = [others] * len(inner) if other == "sequence" else others
            for pair in zip(inner, readers, strict=False):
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
