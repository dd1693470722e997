"""The attributes of stored objects that are not fields, which no snapshot keeps.

A command that sets one fails, as it does for a class with slots. instance_dicts.c calls these functions.
"""

from collections.abc import Callable
from functools import wraps
from inspect import getattr_static
from typing import Any, cast

import attrs

from .. import _native
from ..codec.records import field_names
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import WrongValue

ABSENT = object()


def is_undeclared(instance: object, name: str) -> bool:
    """Whether a handler is assigning to such an attribute. Raises AttributeError if it may not."""
    cls, runs = type(instance), _native.hook_runs()
    member = cast(object, getattr_static(cls, name, None))
    if hasattr(type(member), "__set__") or name in field_names(cls):
        return False
    # A query stores nothing, and the hook of an attrs class computes it again after a restore.
    is_harmless = runs is None or id(instance) in runs.running
    if RUNNING_ENTRY.rules.values_unchanged and not is_harmless:
        raise AttributeError(_not_a_field(cls, name))
    return True


def watch_own_setter(cls: type) -> None:
    """A class's own `__setattr__` writes past the one of instance_dicts.c, so check what it adds."""
    setter: Callable[[object, str, object], None] = cast(Any, cls).__setattr__
    if hasattr(setter, "__refuses__"):
        return

    @wraps(setter)
    def set_attribute(instance: object, name: str, value: object) -> None:
        if not RUNNING_ENTRY.rules.values_unchanged:
            return setter(instance, name, value)
        attributes = vars(instance)  # This logs them, for a rollback and for the commit's check.
        before = {*attributes}
        setter(instance, name, value)
        for added in sorted(attributes.keys() - before):
            is_undeclared(instance, added)

    set_attribute.__refuses__ = True  # pyright: ignore[reportAttributeAccessIssue]
    cast(Any, cls).__setattr__ = set_attribute


def check_attributes(instance: object, attributes: dict[str, Any], before: dict[str, Any]) -> None:
    """Check the `__dict__` of an object, which a command has got hold of when it held `before`."""
    cls = type(instance)
    for name in sorted(attributes.keys() - field_names(cls)):
        if attributes[name] is not before.get(name, ABSENT) and not attrs.has(cls):
            raise WrongValue(_not_a_field(cls, name))


def _not_a_field(cls: type, name: str) -> str:
    return f"{cls.__qualname__}.{name} is not a field, so a restart would lose it: declare it"
