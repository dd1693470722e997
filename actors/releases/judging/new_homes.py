"""Finds the enums and NamedTuples to which an upcaster may have moved a field's values.

Suppose that an upcaster moves `status` into a new record `Progress`. The value is a plain number,
so if the enum there numbers its members differently, it silently changes its meaning.

Nothing declares where an upcaster puts a value. But it can only be in a field that is new, or that
has another type. So the enums and NamedTuples inside those fields are its possible *new homes*.
"""

from collections.abc import Iterator

from ...schema.field_compatibility import Schema, names_of
from ...schema.schema import Type, split_type, text_of
from .stored_classes import StoredClass, types_in


class NewHomes:
    """The possible new homes in one actor or message class."""

    def __init__(self, old: StoredClass, new: StoredClass) -> None:
        self._old = old.schema
        self._new = new.schema
        known = {(owner, name, text_of(field["type"])) for owner, name, field in _fields_in(old)}
        homes = [
            field["type"]
            for owner, name, field in _fields_in(new)
            if (owner, name, text_of(field["type"])) not in known
        ]
        types = [split_type(each) for each in types_in(new.schema, homes)]
        self._enums = sorted({inner for kind, inner, _ in types if kind == "enum"})
        self._tuples = sorted({tuple(limits["names"]) for *_, limits in types if "names" in limits})

    def enums_for(self, old: str) -> list[str]:
        """Return the enums that may take the values of an old one: the enum of the same name, or
        else the new enums that share a member with it."""
        if old in self._enums:
            return [old]
        members: Schema = self._old["enums"][old]
        return [
            name
            for name in self._enums
            if name not in self._old["enums"] and members.keys() & self._new["enums"][name].keys()
        ]

    def tuples_for(self, old: list[str]) -> list[list[str]]:
        """Return the field names of each NamedTuple that shares a field with the `old` names.
        Return none if some NamedTuple has exactly those names."""
        if tuple(old) in self._tuples:
            return []
        return [[*names] for names in self._tuples if not {*old}.isdisjoint(names)]


def _fields_in(root: StoredClass) -> Iterator[tuple[str, str, dict[str, Type]]]:
    """Yield the class, the oldest name and the description of each field, at any depth."""
    for owner, body in {"": root.body, **root.excerpt()["classes"]}.items():
        for field in body["fields"]:
            yield owner, names_of(field)[-1], field
