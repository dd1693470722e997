"""Finds what a release does to one stored object of an actor or message class.

type_changes.py compares the two schemas, and builds a tree of what could go wrong. If `price` was
an int and is now a float, a huge price would be rounded. This file walks that tree along with one
stored object, in its plain form, and returns the *problems* that this object really has.

Which fields are gone, and which values mean something else, follows from the schemas and the stored
object, whatever an upcaster makes of it. An upcaster may also leave a field out of its result. That
is found here for the top-level fields, and by nested_losses.py for the others.

The tree has three kinds of node. A `Record` is a class and has `Field`s. A field has a `Choice` for
each alternative of its type, with tests for the values that would be harmed. A choice may in turn
hold a record, or the choices of its items. The `_in_` functions follow these levels.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

from ...codec.unions import TAG
from ...schema.field_compatibility import names_of
from ...versions import Fields
from ..converting.rewritten_fields import as_stored, is_same
from .declarations import GONE, LEFT_OUT, Consent, Place, Problem
from .inventory import Harm
from .nested_losses import NestedLosses
from .type_changes import Choice, Field, Record, TypeChanges
from .whole_numbers import as_integer

DECODER_HARMS = (Harm.UNREADABLE, Harm.RETIRED)
"""The harms that an upcaster may repair without declaring the field. If it fails to, the decoder
raises, so nothing is lost silently."""


class ClassChange(TypeChanges):
    """The changes of a class's types, applied to its objects."""

    def problems(self, stored: Fields) -> set[Problem]:
        """Return the problems that this object really has. `stored` needs only the
        `risky_fields`."""
        problems = {each for each in self.root.required if each.name not in stored}
        for name in self.risky_fields:
            if name in stored:
                problems.update(_in_field(self.root.fields[name], name, stored[name]))
        return problems

    def with_integers(self, stored: Fields) -> Fields:
        """Copy a stored object for a rollback, with whole numbers as integers where the older class
        declares `int`."""
        return _record_with_integers(self.root, stored)

    def names_in_new_build(self, cls: type, names: tuple[str, ...]) -> list[str]:
        """Return the names under which the new build reads a field of the old class `cls`. `names`
        has the field's current name, and then its former ones. A renamer calls this method
        (codec/former_names.py)."""
        return sorted(self.renames.get((cls.__name__, names[0]), names[:1]))

    def problems_after(self, stored: Fields, results: list[Fields]) -> set[Problem]:
        """Return an object's problems, given each upcaster's result. Call this once the new class
        has decoded the last result."""
        problems = {each for each in self.problems(stored) if each.harm not in DECODER_HARMS}
        problems.update(self._left_out(stored, results))
        problems.update(self._moved_to_gone_fields(results[-1]))
        problems.update(self._nested_losses.of(stored, results[-1]))
        return problems

    @cached_property
    def _nested_losses(self) -> NestedLosses:
        return NestedLosses(self)

    def _moved_to_gone_fields(self, result: Fields) -> Iterator[Problem]:
        """Yield a loss for each value that an upcaster has returned under a name that the new class
        lacks."""
        for name in result.keys() - self._new_names.keys():
            field = self.root.fields.get(name)
            if field and not self.root.old.is_default(field.place.name, as_stored(result[name])):
                yield field.loss

    def _left_out(self, stored: Fields, results: list[Fields]) -> Iterator[Problem]:
        """Yield a loss for each field that the upcasters' last result lacks."""
        *earlier, last = results
        values = stored
        # The fields of the intermediate results count too: a cluster that had taken each release in
        # turn would have stored them.
        for result in earlier:
            values = values | result
        for name, value in values.items():
            names = self._new_names.get(name)
            if names is None:
                # The new class lacks this field. If it was stored, `problems` has reported that.
                if name not in stored:
                    yield self._loss(name, GONE)
            elif self._is_left_out(name, value, names, last):
                yield self._loss(name, LEFT_OUT)

    def _is_left_out(self, name: str, value: object, new_names: list[str], result: Fields) -> bool:
        """Return whether an upcaster's result has lost the value that was stored under `name`.
        `new_names` has all names of that field in the new class. A value that equals the new
        default is not lost."""
        for new_name in new_names:
            if new_name in result:
                # If the value was stored under a former name, and the upcaster returns another
                # value under the new name, it has overwritten the stored value.
                if new_name == name or is_same(value, result[new_name]):
                    return False
                break
        return not self.root.new.is_default(new_names[0], as_stored(value))

    @cached_property
    def droppable(self) -> set[str]:
        """The names of the class's own fields that the build has declared as dropped. An old
        upcaster may still write them."""
        declared = self.declared
        names = {name.rpartition(".")[2] for name in declared.removed | declared.drops}
        return {name for name in names if self._loss(name, GONE).is_named}

    @cached_property
    def _new_names(self) -> dict[str, list[str]]:
        """The list of all names of each field of the new class, keyed by each of those names."""
        fields = map(names_of, self.root.new.body["fields"])
        return {name: names for names in fields for name in names}

    def _loss(self, name: object, change: str) -> Problem:
        root = self.root
        place = Place(
            root.old, root.old, root.new, str(name), self.declared, Consent(), change == GONE
        )
        return place.problem(change, Harm.DROPPED)


def _in_record(record: Record, stored: Fields) -> Iterator[Problem]:
    yield from (problem for problem in record.required if problem.name not in stored)
    for name, value in stored.items():
        # Any other name is a tag, or a field that an earlier build has dropped.
        if field := record.fields.get(name):
            yield from _in_field(field, name, value)


def _in_field(field: Field, stored_name: str, value: object) -> Iterator[Problem]:
    yield from _in_value(field.choices, value)
    is_read = stored_name in field.heir_names
    if not is_read and not field.place.old.is_default(field.place.name, value):
        yield field.loss


def _in_value(choices: list[Choice], value: Any) -> Iterator[Problem]:
    choice = next((choice for choice in choices if _is_of(choice, value)), None)
    if choice is None:
        return
    yield from (problem for problem, test in choice.tests if test(value))
    if choice.record:
        yield from _in_record(choice.record, value)
    elif choice.items:
        items = value.items() if dict in choice.plain_classes else value
        for item in items:
            yield from _in_value(choice.items, item)
    elif choice.positions:
        for position, item in zip(choice.positions, value, strict=False):
            yield from _in_value(position, item)


def _record_with_integers(record: Record, stored: Fields) -> Fields:
    # Keep the class: a record that is the key of a dict is a hashable subclass of dict.
    copy = type(stored)(stored)
    for name in stored.keys() & record.fields.keys():
        copy[name] = _with_integers(record.fields[name].choices, stored[name])
    return copy


def _with_integers(choices: list[Choice], value: Any) -> Any:
    choice = next((choice for choice in choices if _is_of(choice, value)), None)
    if choice is None:
        return value
    if choice.becomes_integer:
        integer = as_integer(value)
        return value if integer is None else integer
    if choice.record:
        return _record_with_integers(choice.record, value)
    if choice.items:
        items = value.items() if dict in choice.plain_classes else value
        return value.__class__(_with_integers(choice.items, item) for item in items)
    if choice.positions:
        known = map(_with_integers, choice.positions, value)
        return value.__class__([*known, *value[len(choice.positions) :]])
    return value


def _is_of(choice: Choice, value: Any) -> bool:
    """Return whether a plain value belongs to this alternative of a type."""
    if issubclass(value.__class__, dict):
        return dict in choice.plain_classes and choice.tag in (None, value.get(TAG))
    return value.__class__ in choice.plain_classes
