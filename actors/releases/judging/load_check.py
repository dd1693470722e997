"""Finds the values that a class would change by loading them, and says which classes can do that.

Only an upcaster or a migration may change a stored value. But suppose that a new build adds a
`__post_init__` that rounds each price. Loading the actors would then change them all, without an
error. A decoder can do the same, as when it reads a huge int as a float. So each loaded object is
compared with what its decoder was given (value_changes.py). That is needed only if the class runs
code when it is loaded, or reads a value as another type.
"""

from collections.abc import Callable, Iterator
from functools import cache, cached_property
from typing import Any

from attrs import Factory, define, evolve

from ... import _native
from ...codec.integers import decode_any, decoder, encode
from ...fields.hooks import DataOrigin, Decoding
from ...versions import Fields
from .class_change import ClassChange
from .class_traits import equates_more, runs_code
from .declarations import CHANGES, Problem
from .inventory import Harm
from .nested_records import RecordFinder
from .stored_classes import StoredClass
from .value_changes import ABSENT, ValueChange, ValueComparison, value_in

Examples = dict[Problem, str]
"""Problems of one object, each with a value before and after, as in "from 11900 to 12100"."""
_ByValue = dict[bytes, list[Fields]]
EXACT_KINDS = frozenset(
    ("None", "bool", "int", "str", "literal", "union", "list", "sequence", "tuple", "dict", "class")
)
"""The types whose decoder gives back what it gets, or fails."""


@define(eq=False, slots=False)
class LoadCheck:
    """The check of one actor or message class. Call its methods within `BuildPair.converting`."""

    change: ClassChange
    is_rollback: bool

    @cached_property
    def is_needed(self) -> bool:
        """Whether any object could be loaded with other values."""
        old, new = self.change.root.old, self.change.root.new
        if self._runs_code:
            return True
        # No code runs, so only the decoder can change a value. It may convert the value to another
        # type, or merge records that have become equal in a set or as the keys of a dict. An
        # upcaster may return anything, so after one, the new types alone decide.
        if self.change.declared.is_upcast:
            return new.hashes_records or not new.kinds <= EXACT_KINDS
        may_merge = bool(self.change.risks) or equates_more(old.cls, new.cls)
        return self.change.retypes or (may_merge and new.hashes_records)

    @cached_property
    def _runs_code(self) -> bool:
        return runs_code(self.change.root.new.excerpt())

    def load(self, body: bytes) -> object:
        """Decode an object of the new class."""
        return self.decoder(body)

    @cached_property
    def decoder(self) -> Callable[[bytes], object]:
        """The decoder of the new class."""
        return self._decoder(self.change.root.new.cls)

    def load_as_before(self, body: bytes) -> object:
        """Decode an object of the old class."""
        return self._decoder(self.change.root.old.cls)(body)

    @cached_property
    def _decoder(self) -> Callable[[Any], Callable[[bytes], object]]:
        return cache(decoder)

    def changes(self, body: bytes, loaded: object, stored: Fields | None = None) -> Examples:
        """Return what differs between these bytes and the object that was loaded from them.
        `stored` has the fields that the upcasters got, if any have run."""
        root = self.change.root.new
        found = self._changes_in(root, body, loaded)
        if found and stored is not None and self._runs_code:
            # A hook may tidy up what an upcaster has written, such as by recomputing a total. Keep
            # only the decoder's changes, and those that a hook would also make to the stored
            # values.
            by_decoder = self._changes_in(root, body, self._load_without_hooks(body))
            tidying = _Tidying(self, stored)
            found = by_decoder + [each for each in found if not tidying.explains(each)]
        examples = Examples()
        for each in found:
            name = each.field["name"]
            is_upcast = stored is not None
            problem = Problem(each.owner.name, name, CHANGES, Harm.CHANGED, is_upcast=is_upcast)
            examples.setdefault(problem, f"from {each.example}")
        return examples

    def combined(self, problems: set[Problem], changes: Examples) -> set[Problem]:
        """Return all problems of an object: those that follow from its types, and these changes.

        The problems from its types include merged duplicates and rounded integers, which an
        upcaster may declare. They are not reported a second time as changes.
        """
        lossy = problems & self.change.lossy
        names = {problem.name for problem in lossy}
        # A rollback has no upcaster that could declare them, so they become changes that an
        # operator may accept.
        if self.is_rollback:
            problems = (problems - lossy) | {evolve(each, harm=Harm.CHANGED) for each in lossy}
        return problems | {problem for problem in changes if problem.name not in names}

    def fields_changed_in(self, owner: StoredClass, record: Fields) -> set[str] | None:
        """Return the fields that loading changes in one record of the class `owner`, or None if the
        record cannot be loaded."""
        body = encode(record)
        try:
            loaded = self._decoder(owner.cls)(body)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a hook may raise anything)
            return None
        found = self._changes_in(owner, body, loaded)
        return {each.field["name"] for each in found if each.owner.key == owner.key}

    def _changes_in(self, owner: StoredClass, body: bytes, loaded: object) -> list[ValueChange]:
        try:
            written = _native.with_sorted_sets(encode, loaded)
        # A hook has left a value that cannot be stored. adoption.py refuses that later.
        except TypeError, ValueError, OverflowError:
            return []
        if written == body:
            return []
        comparison = ValueComparison(self.change.root.new, self.change.declared.is_upcast)
        return list(comparison.changes(owner, decode_any(body), decode_any(written)))

    def _load_without_hooks(self, body: bytes) -> object:
        source, Decoding.source = Decoding.source, DataOrigin.SNAPSHOT
        try:
            return self.load(body)
        finally:
            Decoding.source = source

    @cached_property
    def finder(self) -> RecordFinder:
        """The finder of the records in an object as it was stored."""
        return RecordFinder(self.change.root.old)


@define(eq=False, slots=False)
class _Tidying:
    """A test of whether a hook's change to one object only follows from what an upcaster has
    written."""

    check: LoadCheck
    stored: Fields
    _holders: dict[tuple[str, str], _ByValue] = Factory(dict[tuple[str, str], _ByValue])

    def explains(self, change: ValueChange) -> bool:
        """Return True if an upcaster has written the changed value, or the values from which the
        hook derives it. That is so unless the hook would change the stored record in the same
        field.

        Plain records have no identity, so every stored record with the same value in that field is
        tried as the original.
        """
        name = change.field["name"]
        for original in self._records_with(change):
            if original == change.record or not change.owner.body.get("hooks"):
                return False
            changed = self.check.fields_changed_in(change.owner, original)
            if changed is None or name in changed:
                return False
        return True

    def _records_with(self, change: ValueChange) -> list[Fields]:
        """Return the stored records that have the changed value in the same field. `_holders`
        indexes them by (class, field) and then by the encoded value, and is filled on first use."""
        field_id = change.owner.key, change.field["name"]
        if field_id not in self._holders:
            by_value = self._holders[field_id] = {}
            for record in self._originals(change.owner):
                if (value := value_in(record, change.field)) is not ABSENT:
                    by_value.setdefault(encode(value), []).append(record)
        return self._holders[field_id].get(encode(value_in(change.record, change.field)), [])

    def _originals(self, owner: StoredClass) -> Iterator[Fields]:
        """Yield the stored records that the new class `owner` reads."""
        change = self.check.change
        if owner is change.root.new:
            yield self.stored
            return
        keys = {pair.old.key for pair in change.nested if pair.new.key == owner.key}
        for key in sorted({owner.key, *keys}):
            yield from self._records.get(key, ())

    @cached_property
    def _records(self) -> dict[str, list[Fields]]:
        return self.check.finder.records_in(self.stored)
