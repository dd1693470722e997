"""Refuses the attributes of stored objects that are not fields, since no snapshot keeps them.

    self.totl = 5  # A typo, or a cache. A restored replica would not have it.

A command that sets one fails, as it would if the class had slots. An attribute can be set in
three ways, and each has its function here: by an assignment (`is_undeclared`), through the
class's own `__setattr__` (`watch_own_setter`), and through `__dict__` (`check_attributes`).
instance_dicts.c calls the first and the last.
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
    """Return whether `name` is neither a field nor a data descriptor of the instance's class.
    Raises AttributeError if the running handler may not assign to such an attribute."""
    cls = type(instance)
    # This is None in a query. Otherwise, `running` has the ids of the objects whose hook is running.
    runs = _native.hook_runs()
    member = cast(object, getattr_static(cls, name, None))
    if hasattr(type(member), "__set__") or name in field_names(cls):
        return False
    # Two writes are harmless. A query stores nothing. And what an object's own hook assigns, such
    # as its `__post_init__`, is assigned again after a restore.
    is_harmless = runs is None or id(instance) in runs.running
    if RUNNING_ENTRY.rules.values_unchanged and not is_harmless:
        raise AttributeError(_not_a_field(cls, name))
    return True


def watch_own_setter(cls: type) -> None:
    """Wrap a class's handwritten `__setattr__`, so that the attributes which it adds are checked.
    Its writes bypass the setter of instance_dicts.c."""
    setter: Callable[[object, str, object], None] = cast(Any, cls).__setattr__
    if hasattr(setter, "__refuses__"):  # It is wrapped already.
        return

    @wraps(setter)
    def set_attribute(instance: object, name: str, value: object) -> None:
        if not RUNNING_ENTRY.rules.values_unchanged:
            return setter(instance, name, value)
        # `vars` logs the attributes, for a rollback and for the commit's check.
        attributes = vars(instance)
        before = {*attributes}
        setter(instance, name, value)
        for added in sorted(attributes.keys() - before):
            is_undeclared(instance, added)  # This raises if the attribute is not allowed.

    set_attribute.__refuses__ = True  # pyright: ignore[reportAttributeAccessIssue]
    cast(Any, cls).__setattr__ = set_attribute


def check_attributes(instance: object, attributes: dict[str, Any], before: dict[str, Any]) -> None:
    """Raise WrongValue if a command has set an attribute that is not a field through an object's
    `__dict__`. `before` is the content of that dict when the command first obtained it."""
    cls = type(instance)
    for name in sorted(attributes.keys() - field_names(cls)):
        if attributes[name] is not before.get(name, ABSENT) and not attrs.has(cls):
            raise WrongValue(_not_a_field(cls, name))


def _not_a_field(cls: type, name: str) -> str:
    return f"{cls.__qualname__}.{name} is not a field, so a restart would lose it: declare it"
