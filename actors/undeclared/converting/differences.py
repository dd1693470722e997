"""Compares two object graphs of one build, and names the attributes in which they differ.

It follows both graphs side by side, so it handles cycles, and notices when a shared object has become
two. The order of a dict's keys counts, but not the order of attributes.

Throughout, `one` is a value of the first graph, and `other` is the value at the same location in
the second. A value's *parts* are the values to which it refers directly, each under a *label* that
says where (object_graph.py). MISSING stands for a part that one graph lacks.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from types import FunctionType, MethodType
from typing import Any, NamedTuple

from ... import _native
from ...declared.shapes import Shapes
from ...protocol.plain_text import shown
from ...table import Table
from ..naming.names import MISSING
from ..storable import buffers, kinds
from .object_graph import Anatomy, Parts, Role

CONTAINERS: tuple[Any, ...] = (dict, Table, list, deque, set, frozenset, tuple)
NOTHING = "nothing"
"""The description of an attribute or an item that one graph lacks."""
Attribute = tuple[str, str]
"""The name of a class, and the name of one of its attributes."""
Pair = tuple[Any, Any, Attribute]
"""A value of each graph, and the nearest attribute that leads to them."""


class Difference(NamedTuple):
    """Descriptions of two values that differ."""

    first: str
    second: str


def differences(
    first: object,
    second: object,
    shapes: Shapes,
    may_differ: Callable[[object], bool] = lambda _: False,
) -> dict[Attribute, Difference]:
    """Return one example for each attribute that differs, in the order of distance from the roots.
    Values of the first graph for which `may_differ` holds are skipped."""
    comparison = _Comparison(Anatomy(shapes), may_differ)
    return _native.with_sorted_sets(comparison.run, (first, second, (type(first).__name__, "")))


class _Comparison:
    """One breadth-first walk through both graphs."""

    def __init__(self, anatomy: Anatomy, may_differ: Callable[[object], bool]) -> None:
        self._anatomy = anatomy
        self._may_differ = may_differ
        self._found: dict[Attribute, Difference] = {}
        self._counterparts: dict[int, object] = {}
        """The counterpart of each object of the first graph that has been compared, by that
        object's `id`."""

    def run(self, roots: Pair) -> dict[Attribute, Difference]:
        waiting = deque([roots])
        while waiting:
            one, other, where = waiting.popleft()
            if one is not other and not self._may_differ(one):
                waiting += self._compare(one, other, where)
        return self._found

    def _compare(self, one: Any, other: Any, where: Attribute) -> Iterator[Pair]:
        """Note a difference between the two values themselves, or yield the pairs of their parts."""
        anatomy = self._anatomy
        if not (anatomy.has_parts(one) and anatomy.has_parts(other)):
            if not _are_equal(one, other):
                self._note(one, other, where)
            return
        # An object that is met again must have the same counterpart, or its sharing was lost.
        if anatomy.can_change(one):
            if id(one) in self._counterparts:
                if self._counterparts[id(one)] is not other:
                    self._found.setdefault(where, Difference("a shared object", "a separate one"))
                return
            self._counterparts[id(one)] = other
        if _outline(one) != _outline(other):
            self._note(one, other, where)
            return
        if isinstance(one, set | frozenset):
            yield from self._members(one, other, where)
            return
        parts, other_parts = anatomy.parts_of(one), anatomy.parts_of(other)
        for label in parts | other_parts:
            role, name = label
            # A difference is reported under the nearest attribute. The `__self__` of a bound method
            # does not count as one.
            is_attribute = role is Role.ATTRIBUTE and type(one) is not MethodType
            nearest = (str(one.__class__.__name__), name) if is_attribute else where
            part = parts.get(label, MISSING)
            other_part = other_parts.get(label, MISSING)
            if is_attribute and self._is_supplied_by_class(type(one), name, part, other_part):
                continue
            yield part, other_part, nearest
        if isinstance(one, dict | Table) and _has_other_order(parts, other_parts):
            self._found.setdefault(where, Difference(self._described(one), "one in another order"))
        if isinstance(one, defaultdict) and isinstance(other, defaultdict):
            yield one.default_factory, other.default_factory, where

    def _is_supplied_by_class(self, cls: type, name: str, one: object, other: object) -> bool:
        """Tell whether one object lacks an attribute in which the other has the default of their class."""
        if (one is not MISSING and other is not MISSING) or not kinds.has_class_default(cls, name):
            return False
        value = other if one is MISSING else one
        is_whole = type(value) is tuple or not self._anatomy.has_parts(value)
        return is_whole and _are_equal(value, kinds.class_default(cls, name))

    def _members(self, one: Any, other: Any, where: Attribute) -> Iterator[Pair]:
        """Pair the members of two sets of the same size: by equality if the sets are equal, and
        otherwise in their order."""
        if one == other:
            equals = {member: member for member in other}
            yield from ((member, equals.get(member, MISSING), where) for member in one)
        else:
            yield from ((*members, where) for members in zip(one, other, strict=True))

    def _note(self, one: object, other: object, where: Attribute) -> None:
        if where not in self._found:
            self._found[where] = Difference(self._described(one), self._described(other))

    def _described(self, value: Any) -> str:
        if value is MISSING:
            return NOTHING
        if isinstance(value, MethodType | FunctionType | type):
            return value.__qualname__
        if not self._anatomy.has_parts(value):
            return shown(value)
        name = value.__class__.__name__
        if not isinstance(value, CONTAINERS):
            return f"a {name}"
        has_limit = isinstance(value, deque) and value.maxlen is not None
        limit = f" with maxlen={value.maxlen}" if has_limit else ""
        return f"a {name} of {len(value):,}{limit}"


def _outline(value: Any) -> object:
    """Return what two values with parts must have in common, before their parts are compared."""
    if type(value) is MethodType:
        return value.__func__
    for container in CONTAINERS:
        if isinstance(value, container):
            maxlen = value.maxlen if container is deque else None
            return value.__class__, container.__len__(value), maxlen
    return type(value)


def _has_other_order(parts: Parts, other_parts: Parts) -> bool:
    """Return whether two dicts have the same plain keys, but in another order."""
    keys = [key for role, key in parts if role is Role.ITEM]
    other_keys = [key for role, key in other_parts if role is Role.ITEM]
    return keys != other_keys and {*keys} == {*other_keys}


def _zone_of(moment: datetime) -> object:
    return moment.utcoffset(), getattr(moment.tzinfo, "key", None)


def _are_equal(one: Any, other: Any) -> bool:
    if type(one) is type(other) is FunctionType:
        return one.__code__ == other.__code__  # A restored lambda is compiled anew.
    if type(one) is type(other) is datetime and _zone_of(one) != _zone_of(other):
        return False
    if type(one) is type(other) and buffers.is_buffer_class(type(one)):
        return buffers.parts_of(one) == buffers.parts_of(other)  # NumPy's `==` returns an array.
    with suppress(Exception):  # A value's `__eq__` may be the app's code.
        is_nan = one != one and other != other  # noqa: PLR0124
        return bool(is_nan or one == other)
    return False
