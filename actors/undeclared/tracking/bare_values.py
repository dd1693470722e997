"""Guards *bare* values, which have a `__dict__` but are stored without it.

Functions and subclasses of `str` are examples. A restart would lose any attribute that a handler
has added to one:

    self.name = Name("Ann")  # A subclass of str. Only its text is stored.
    self.name.checked = True  # The command fails.

So a command fails if it stores a bare value with an attribute that the value's class has not
set. Once the value is stored, each write to its `__dict__` fails too (`keep_bare` in graph.h).
"""

from collections.abc import Iterable
from functools import cache, cached_property
from types import FunctionType
from typing import Any

from ... import _native
from ..storable.leaves import Leaf, has_own_row

LABELS = "__name__", "__qualname__", "__module__", "__doc__"
"""The attributes that a function has outside of its `__dict__`, and gets from its definition."""


def refuse_attributes(value: object, names: Iterable[str]) -> None:
    """Raise TypeError for the first of these attributes of a value, which a restart would lose."""
    for name in names:
        raise TypeError(
            f"a {value.__class__.__name__} is stored without attributes, and this one has `{name}`: "
            "keep that in another object"
        )


def check_new_function(function: FunctionType) -> None:
    """Raise TypeError if a function has an attribute that its definition has not given it."""
    refuse_attributes(function, vars(function))
    restored = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    changed = (name for name in LABELS if getattr(function, name) != getattr(restored, name))
    refuse_attributes(function, changed)


def copy_of_subclass(leaf: Leaf, value: object) -> object:
    """Return the copy to store for an instance of the app's subclass of a leaf (undeclared/storable/leaves.py).
    Raises TypeError if the instance has attributes."""
    refuse_attributes(value, vars(value))
    return leaf.build(type(value), leaf.parts(value))


def copy_of_library_value(leaf: Leaf, value: object) -> object:
    """Return the copy to store for a value whose class sets attributes itself, such as an IP
    network. Raises TypeError if the value has any other attribute."""
    copy = leaf.build(type(value), leaf.parts(value))
    _complete(copy)
    refuse_attributes(value, (name for name in vars(value) if name not in vars(copy)))
    return copy


def _complete(value: object) -> None:
    """Fill a value's cached properties now, since a later write to its `__dict__` would fail the
    handler that reads them."""
    for name in _cached_names(type(value)):
        getattr(value, name)
    for part in vars(value).values():
        cls: Any = part.__class__
        if cls.__dictoffset__ and has_own_row(cls):  # The network of an interface.
            _complete(part)
            _native.keep_bare(part)


@cache
def _cached_names(cls: type) -> list[str]:
    members = (item for base in cls.__mro__ for item in vars(base).items())
    return [name for name, member in members if type(member) is cached_property]
