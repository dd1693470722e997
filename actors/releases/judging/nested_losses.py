"""Finds the values that the records inside an upcaster's last result lose.

Suppose that an upcaster rebuilds each `Line` of an order, and forgets `note`, or misspells it. No
error follows: the decoder discards each key that a record's class lacks, and gives each missing
field its default.

An upcaster may also add, delete and reorder records, so a returned record cannot be matched with a
stored one. Instead, the records of each class are counted before and after.

A *record* is a nested object as a plain dict. A `class_key` is the name of its class in the schema,
and a *pair* is the comparison of an old class with the new one that reads it (type_changes.py).
"""

from collections.abc import Iterator
from functools import cached_property

from ...codec.records import GIVEN
from ...codec.unions import TAG
from ...schema.field_compatibility import names_of
from ...versions import Fields
from ..converting.rewritten_fields import as_stored
from .declarations import LEFT_OUT, UNKNOWN, Consent, Place, Problem
from .inventory import Harm
from .nested_records import RecordFinder, Records
from .type_changes import Field, Record, TypeChanges


class NestedLosses:
    """The check of one actor or message class."""

    def __init__(self, changes: TypeChanges) -> None:
        self._changes = changes
        self._old = RecordFinder(changes.root.old)
        self._new = RecordFinder(changes.root.new)
        self._whole_layouts: set[tuple[str, tuple[str, ...]]] = set()
        """The pairs of a class and a tuple of keys that `_is_whole` has already accepted."""

    def of(self, stored: Fields, result: Fields) -> Iterator[Problem]:
        """Yield the losses of one object."""
        names = [name for name in self._new.fields if name in result]
        untouched = {name for name in names if self._is_untouched(name, stored, result)}
        if len(untouched) == len(names):
            return
        returned = {name: as_stored(result[name]) for name in names if name not in untouched}
        after = self._new.records_in(returned)
        if all(
            self._is_whole(class_key, record_keys)
            for class_key in after
            for record_keys in {*map(tuple, after[class_key])}
        ):
            return
        before = self._old.records_in({name: stored[name] for name in stored.keys() - untouched})
        for class_key, records in after.items():
            yield from self._discarded(class_key, before, records)
            for pair in self._pairs_by_new_class.get(class_key, ()):
                yield from _left_out(pair, before[pair.old.key], records)

    def _is_untouched(self, name: str, stored: Fields, result: Fields) -> bool:
        """Return whether a field has its old value, and a type that reads all of it."""
        is_safe = name in self._changes.root.fields and name not in self._changes.risky_fields
        return is_safe and name in stored and stored[name] == result[name]

    def _is_whole(self, class_key: str, record_keys: tuple[str, ...]) -> bool:
        """Return whether a record with these keys has every field that stays, and no unknown
        key."""
        if (class_key, record_keys) in self._whole_layouts:
            return True
        pairs = self._pairs_by_new_class.get(class_key, ())
        kept = (field.heir_names for pair in pairs for field in pair.fields.values())
        has_all = all({*names}.intersection(record_keys) for names in kept if names)
        if has_all and self._known_keys[class_key].issuperset(record_keys):
            self._whole_layouts.add((class_key, record_keys))
        return (class_key, record_keys) in self._whole_layouts

    def _discarded(
        self, class_key: str, before: Records, records: list[Fields]
    ) -> Iterator[Problem]:
        """Yield a loss for each key in these records that the decoder would discard."""
        pairs = self._pairs_by_new_class.get(class_key, [])
        for name in set[str]().union(*records) - self._known_keys[class_key]:
            if fields := [pair.fields[name] for pair in pairs if name in pair.fields]:
                yield from (field.loss for field in fields if _holds_value(field, name, records))
            # A stored message may still have a field that an earlier build has dropped.
            elif not any(name in each for pair in pairs for each in before[pair.old.key]):
                root = self._changes.root
                owner = root.new.nested(class_key)
                declared = self._changes.declared
                place = Place(root.old, owner, owner, str(name), declared, Consent(), is_gone=True)
                yield place.problem(UNKNOWN, Harm.DROPPED)

    @cached_property
    def _known_keys(self) -> dict[str, set[str]]:
        """The keys that the decoder reads in a record, by the schema's key of its new class."""
        return {
            key: {TAG, GIVEN}.union(*map(names_of, body["fields"]))
            for key, body in self._changes.root.new.excerpt()["classes"].items()
        }

    @cached_property
    def _pairs_by_new_class(self) -> dict[str, list[Record]]:
        pairs: dict[str, list[Record]] = {}
        for pair in self._changes.nested:
            pairs.setdefault(pair.new.key, []).append(pair)
        return pairs


def _holds_value(field: Field, name: str, records: list[Fields]) -> bool:
    values = (each[name] for each in records if name in each)
    return not all(field.place.old.is_default(field.place.name, value) for value in values)


def _left_out(pair: Record, before: list[Fields], after: list[Fields]) -> Iterator[Problem]:
    """Yield a loss for each field that the upcaster has left out of its records.

    A field counts as left out if fewer records have it than before, and also more records lack it.
    Neither alone is enough: deleting a record causes the first, and adding a record with defaults
    the second.
    """
    for name, field in pair.fields.items():
        if not field.heir_names:
            continue
        values = [each[name] for each in before if name in each]
        having_after = sum(not each.keys().isdisjoint(field.heir_names) for each in after)
        lacking_before = len(before) - len(values)
        lacking_after = len(after) - having_after
        is_left_out = having_after < len(values) and lacking_after > lacking_before
        if is_left_out and not all(pair.new.is_default(field.heir_names[0], v) for v in values):
            yield field.place.problem(LEFT_OUT, Harm.DROPPED)
