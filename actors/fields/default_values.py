"""Gives each object its own copy of a mutable default, as in `things: dict[str, int] = {}`.

Python and attrs create one dict for such a field when the class is defined, so all objects share
it. `@actor`, `@state` and `@message` copy it for each object instead, as if the field had a factory.

In a float field, a default such as `0` becomes `0.0`, as it would after a snapshot.

Logs of older cluster versions (rules.py) were applied with the shared defaults, and their replies
depend on that. A machine therefore sets the active rules before it creates or decodes any object.
"""

import copyreg
import dataclasses
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from copy import deepcopy
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any, cast

import attrs

from ..codec.records import is_record
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import Definitions
from ..table import Table

ATOMS = frozenset((NoneType, bool, int, float, str, bytes, Decimal))
"""`deepcopy` returns the values of these classes as they are."""
COPYING_METHODS = ("__new__", "__reduce__", "__reduce_ex__")


class DefaultValue:
    """The factory that gives each object a copy of one field's default."""

    def __init__(self, value: object) -> None:
        self._shared = value
        # Under older rules, handlers mutate the shared value, so keep an untouched copy. An int is
        # given only for a float field (`_is_int_for_float`).
        self.original = float(value) if isinstance(value, int) else deepcopy(value)
        self._copy = _copier(self.original)

    def __call__(self) -> object:
        if not RUNNING_ENTRY.rules.defaults_copied:
            return self._shared
        return self._copy()


def _copier(value: Any) -> Callable[[], object]:
    """Return the fastest function that does for this value what `deepcopy` does."""
    cls = value.__class__
    # From the fastest to the slowest, the ways are a shallow copy, `_new_record` for a record with
    # only flat fields, `_copy_tree`, and `deepcopy` itself.
    if _is_flat(value):
        return value.copy
    if not _is_tree(value, {}):
        return partial(deepcopy, value)
    has_own_state = hasattr(cls, "__setstate__") or cls.__getstate__ is not object.__getstate__
    if is_record(cls) and not has_own_state and _is_flat(value.__getstate__()):
        return partial(_new_record, cls, value.__getstate__())
    return partial(_copy_tree, value)


def _is_flat(value: Any) -> bool:
    """Return whether a value is a list or a dict of ATOMS, or an empty set. A shallow copy of it is
    complete."""
    if value.__class__ is set:
        return not value
    if value.__class__ is dict:
        value = [*value, *value.values()]
    return value.__class__ is list and all(item.__class__ in ATOMS for item in value)


def _new_record(cls: type[object], fields: dict[str, object]) -> object:
    record = object.__new__(cls)
    record.__dict__.update(fields)
    return record


def _is_tree(value: Any, seen: dict[int, object]) -> bool:
    """Return whether a value's mutable parts are all lists, dicts and ordinary records, none of
    which is referred to twice."""
    cls = value.__class__
    if not can_change(value):
        return True
    if id(value) in seen:
        return False
    seen[id(value)] = value
    if cls is list:
        return all(_is_tree(item, seen) for item in value)
    if cls is dict:
        return all(not can_change(key) and _is_tree(item, seen) for key, item in value.items())
    if not is_record(cls) or hasattr(cls, "__deepcopy__") or cls in copyreg.dispatch_table:
        return False
    if any(getattr(cls, name) is not getattr(object, name) for name in COPYING_METHODS):
        return False
    state = value.__getstate__()
    return state.__class__ is dict and not isinstance(value, list | dict) and _is_tree(state, seen)


def _copy_tree(value: Any) -> Any:
    """Copy a value for which `_is_tree` is true, faster than `deepcopy` does."""
    cls = value.__class__
    if cls is list or cls is dict:
        copy = value.copy()
        pairs = enumerate(value) if cls is list else value.items()
        for key, item in pairs:
            if item.__class__ not in ATOMS:
                copy[key] = _copy_tree(item)
        return copy
    if not is_record(cls):
        return deepcopy(value)
    copy, state = object.__new__(cls), _copy_tree(value.__getstate__())
    if hasattr(copy, "__setstate__"):
        copy.__setstate__(state)
    else:
        cast(Any, vars(copy)).update(state)
    return copy


def with_own_defaults(_: type, fields: list[attrs.Attribute[Any]]) -> list[attrs.Attribute[Any]]:
    """Transform the fields of a new class: a mutable default becomes a factory."""
    fields = [_with_own_name(_from_dataclass_field(field)) for field in fields]
    return [
        field.evolve(default=attrs.Factory(DefaultValue(field.default)))
        if can_change(field.default) or _is_int_for_float(field)
        else field
        for field in fields
    ]


def _from_dataclass_field(field: attrs.Attribute[Any]) -> attrs.Attribute[Any]:
    """Translate a default of `dataclasses.field(...)` in an attrs class to attrs' own options."""
    given: Any = field.default
    if given.__class__ is not dataclasses.Field or not Definitions.rules.dataclass_defaults_read:
        return field
    default = attrs.NOTHING if given.default is dataclasses.MISSING else given.default
    if given.default_factory is not dataclasses.MISSING:
        default = attrs.Factory(given.default_factory)
    return field.evolve(
        default=default, repr=given.repr, eq=given.compare, kw_only=given.kw_only is True
    )


def _with_own_name(field: attrs.Attribute[Any]) -> attrs.Attribute[Any]:
    """Keep a leading underscore in a field's argument, as a dataclass does. attrs would name the
    argument of the field `_count` just `count`."""
    return field.evolve(alias=field.name) if field.name.startswith("_") else field


def _is_int_for_float(field: attrs.Attribute[Any]) -> bool:
    return field.type in (float, "float") and type(field.default) is int


def can_change(value: object) -> bool:
    """Return whether this value, or anything inside it, is mutable."""
    if value is attrs.NOTHING or type(value) in (int, str, bool):  # Most defaults are one of these.
        return False
    if isinstance(value, tuple):
        return any(map(can_change, cast(tuple[object, ...], value)))
    return isinstance(value, list | dict | set | deque | Table) or is_record(type(value))


def defaults_of(cls: Any) -> dict[str, object]:
    """Return the defaults of a record class that are known without running the app's code, by
    field."""
    factories: dict[str, Any]  # For an attrs field without a factory, this has its plain default.
    if attrs.has(cls):
        factories = {f.name: getattr(f.default, "factory", f.default) for f in attrs.fields(cls)}
    else:
        factories = {f.name: f.default_factory for f in dataclasses.fields(cls)}
    copied = {
        name: factory.original
        for name, factory in factories.items()
        if isinstance(factory, DefaultValue)
    }
    containers: tuple[Any, ...] = (Counter, OrderedDict)
    empty = {name: factory() for name, factory in factories.items() if factory in containers}
    return copied | empty
