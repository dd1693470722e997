"""Detects what can make a class load a value differently, although its schema is the same in both
builds: hooks, validators, other defaults, or an `==` that ignores more fields.

Every release asks this of each class, so the answers have to be cheap. They need no stored value,
and run none of the app's code.
"""

import dataclasses
from functools import lru_cache
from typing import Any

import attrs
import msgspec

from ...app import App
from ...codec.records import default_in, is_record
from ...fields.default_values import DefaultValue
from ...schema.field_compatibility import Schema
from ..converting.rewritten_fields import as_stored
from .stored_classes import StoredClass, StoredClasses

EMPTY_FACTORIES: tuple[Any, ...] = (list, dict, set, frozenset, tuple)


def runs_code(excerpt: Schema) -> bool:
    """Return whether any class in a schema from `StoredClass.excerpt` has a hook or a validator."""
    tables = (table for name, table in excerpt.items() if name != "enums")
    return any(
        "hooks" in body or any("validator" in field for field in body["fields"])
        for table in tables
        for body in table.values()
    )


def classes_with_code(app: App) -> dict[str, frozenset[int]]:
    """Return the ids of the classes that run code when they are loaded, under the keys "actor" and
    "message"."""
    return _classes_with_code(app.schema_json())


@lru_cache(2)  # Two schemas serve a release and its rollback.
def _classes_with_code(schema_json: bytes) -> dict[str, frozenset[int]]:
    classes = StoredClasses(msgspec.json.decode(schema_json))

    def with_code(table: str) -> frozenset[int]:
        found = (StoredClass(classes, table, id) for id in classes.schema[table])
        return frozenset(int(each.key) for each in found if runs_code(each.excerpt()))

    return {"actor": with_code("actors"), "message": with_code("messages")}


def equates_more(old: type, new: type) -> bool:
    """Return whether `==` ignores more fields of a record in the new class. Two members of a stored
    set may then become equal, so that the set shrinks."""
    return bool(_uncompared_in(new) - _uncompared_in(old))


def changes_defaults(old: type, new: type) -> bool:
    """Return whether a field of the old class, at any depth, has a default that is different or
    missing in the new class."""
    defaults = _defaults_in(old)
    return bool(defaults and defaults - _defaults_in(new))


def fixed_defaults(cls: Any) -> dict[str, object]:
    """Return the plain default of each field of a class, except those that the app's code
    computes."""
    defaults: dict[str, object] = {}
    for field in _fields(cls):
        default = default_in(cls, field)
        factory: Any = getattr(default, "factory", getattr(field, "default_factory", None))
        if isinstance(factory, DefaultValue):
            default = factory.original
        elif any(factory is each for each in EMPTY_FACTORIES):
            default = factory()
        elif callable(factory) or default is attrs.NOTHING or default is dataclasses.MISSING:
            continue
        defaults[field.name] = as_stored(default)
    return defaults


def _defaults_in(root: type) -> set[tuple[str, str, str]]:
    classes = [("", root), *((cls.__name__, cls) for cls in _records_in(root))]
    return {
        (owner, name, repr(default))  # Compare the repr, since 1 and True are equal as values.
        for owner, cls in classes
        for name, default in fixed_defaults(cls).items()
    }


def _uncompared_in(root: type) -> set[tuple[str, str]]:
    return {
        (cls.__name__, field.name)
        for cls in _records_in(root)
        for field in _fields(cls)
        if not (field.eq if attrs.has(cls) else field.compare)
    }


def _records_in(root: type) -> frozenset[type]:
    return getattr(root, "__record_types__", frozenset[type]())


def _fields(cls: Any) -> tuple[Any, ...]:
    """Return the fields of a record. A TypedDict has none."""
    if attrs.has(cls):
        return attrs.fields(cls)
    return dataclasses.fields(cls) if is_record(cls) else ()
