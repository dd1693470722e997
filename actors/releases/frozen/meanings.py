"""Whether a stored value means the same to another build. This is the one check of all stored values.

`Meanings` compares one actor or message class in two schemas. Its `risks` follow from the types
alone: they are all that could go wrong. `problems` finds those that one value really has. Values are
plain, as msgpack gives them without a type.

If upcasters lie between the two versions, their input is compared with their result. What they have
changed is their business, and what they hand on is judged as if they were not there.

Bounds, validators and hooks are left to the new class's decoder, which refuses such a value loudly.
"""

from collections.abc import Callable, Iterator
from datetime import datetime
from types import NoneType
from typing import Any

from attrs import Factory, define, evolve, frozen

from ...codec.integers import encode
from ...codec.unions import TAG
from ...schema.field_compatibility import (
    FLOAT_EXACT_MAX,
    FieldComparison,
    Schema,
    alternatives,
    heirs_of,
    names_of,
    within,
)
from ...schema.schema import Type, split_type, text_of
from .inventory import Harm
from .item_origins import as_plain, matches
from .stored_classes import StoredClass

GONE = "is gone"
SETS = ("set", "frozenset")
ARRAYS = ("list", "sequence", "tuple", *SETS)
PLAIN_CLASSES: dict[str, tuple[type, ...]] = {
    "None": (NoneType,),
    "bool": (bool,),
    "int": (int,),
    "float": (float,),
    "bytes": (bytes,),
    "datetime": (datetime,),
    "dict": (dict,),
    "class": (dict,),
    **dict.fromkeys(ARRAYS, (list, tuple)),
}
"""The classes of the plain values of each kind of type. The kinds that are missing here are text."""


@frozen(order=True, cache_hash=True)
class Problem:
    """One change of one field, which harms some of its values."""

    owner: str
    """The class that has the field: the one that is compared, or one inside it."""
    name: str
    change: str = GONE
    harm: Harm = Harm.DROPPED

    @property
    def is_loss(self) -> bool:
        """Whether the rest of the object is read correctly, so that consent can lift it."""
        return self.harm in (Harm.DROPPED, Harm.REPLACED)

    @property
    def is_removal(self) -> bool:
        """Whether the new class lacks the field."""
        return self.change == GONE

    def __str__(self) -> str:
        subject = f"{self.owner}.{self.name}" if self.name else self.owner
        return f"{subject} {self.change}"


@frozen
class Intent:
    """What the upcasters between two versions say about fields, by name and at any depth."""

    droppable: frozenset[str] = frozenset()
    """The fields that their code names, or that they list in `drops`."""
    reinterpreted: frozenset[str] = frozenset()


Test = tuple[Problem, Callable[[Any], bool]]
"""A problem, and a function that says whether a value has it."""


@define(eq=False)
class _Choice:
    """One alternative of a field's old type, or of a type inside it."""

    plain_classes: tuple[type, ...]
    tag: str | None = None
    tests: list[Test] = Factory(list[Test])
    record: _Record | None = None
    items: list[_Choice] = Factory(list["_Choice"])
    """The type of all items. Those of a dict are pairs."""
    positions: list[list[_Choice]] = Factory(list[list["_Choice"]])


@define(eq=False)
class _Field:
    """A field of the old class."""

    name: str
    loss: Problem
    """What is wrong if its value does not reach the new class."""
    heir_names: list[str] = Factory(list[str])
    """The names under which the new class reads it; empty if it is gone."""
    choices: list[_Choice] = Factory(list[_Choice])
    lookalikes: dict[str, list[_Choice]] = Factory(dict[str, list[_Choice]])
    """If it is gone: the new fields that take its type, into which an upcaster may move it."""


@define(eq=False)
class _Record:
    """A class of the old build, and the one that reads its objects."""

    old: StoredClass
    new: StoredClass
    fields: dict[str, _Field] = Factory(dict[str, _Field])
    """The old fields, under each of their names."""
    missing: list[Problem] = Factory(list[Problem])
    """The new fields that have no default."""


class Meanings:
    """What the values of one actor or message class mean to another build."""

    def __init__(
        self, old: StoredClass, new: StoredClass, intent: Intent, *, may_rename: bool
    ) -> None:
        """`may_rename`: the caller rewrites the values with `renames`, as it can for actors."""
        self.risks: set[Problem] = set()
        self.renames: dict[tuple[str, str], set[str]] = {}
        """By old class and field, the new names that only the old build knows to be the same
        field. That is the case when a rename is rolled back."""
        self._intent = intent
        self._may_rename = may_rename
        self._old = old
        self._new = new
        self._records: dict[tuple[str, str], _Record] = {}
        self._root = self._compare_fields(_Record(old, new))
        self.risky_fields = [
            name
            for name, field in self._root.fields.items()
            if name == field.name and self._is_risky(field, set())
        ]
        """The fields of the class itself that lead to a risk."""

    @property
    def class_pairs(self) -> list[tuple[StoredClass, StoredClass]]:
        """The old class and each one inside it, with the new class that reads its objects."""
        return [(record.old, record.new) for record in (self._root, *self._records.values())]

    def is_scalar(self, problem: Problem) -> bool:
        """Whether the old field that has this problem holds no container and no record."""
        classes = (old for old, _ in self.class_pairs if old.name == problem.owner)
        fields = (field for old in classes for field in old.body["fields"])
        return not any(
            split_type(option)[0] in ("class", "dict", *ARRAYS)
            for field in fields
            if field["name"] == problem.name
            for option in alternatives(self._old.schema, field["type"])
        )

    # Types

    def _risk(self, problem: Problem) -> Problem:
        self.risks.add(problem)
        return problem

    def _compare_fields(self, record: _Record) -> _Record:
        heirs = heirs_of(record.old.body, record.new.body)
        added = [field for field in record.new.body["fields"] if field not in heirs.values()]
        for was in record.old.body["fields"]:
            reverted = [field for field in added if field["name"] in was.get("was", ())]
            if reverted and was["name"] not in heirs:
                heirs[was["name"]] = reverted[0]
                added.remove(reverted[0])
        for was in record.old.body["fields"]:
            if was["name"] in heirs:
                field = self._kept_field(record, was, heirs[was["name"]])
            else:
                field = self._gone_field(record, was, added)
            record.fields |= dict.fromkeys(names_of(was), field)
        for now in added:
            if not now["default"]:
                change = "is not stored and has no default"
                problem = Problem(record.new.name, now["name"], change, Harm.UNREADABLE)
                record.missing.append(self._risk(problem))
        return record

    def _kept_field(self, record: _Record, was: Schema, now: Schema) -> _Field:
        where = Problem(record.old.name, was["name"], "is left out by an upcaster")
        field = _Field(was["name"], where, names_of(now))
        field.choices = self._compare_types(was["type"], now["type"], where)
        stored_name = names_of(was)[-1] if self._old.is_message else was["name"]
        if stored_name in field.heir_names:
            return field
        if self._may_rename:
            self.renames.setdefault((record.old.name, was["name"]), set()).add(now["name"])
            field.heir_names.append(stored_name)
        else:
            change = f"is stored as {stored_name!r}, which its `Was` no longer lists"
            field.loss = self._risk(Problem(where.owner, where.name, change, Harm.MISREAD))
        return field

    def _gone_field(self, record: _Record, was: Schema, added: list[Schema]) -> _Field:
        is_replaced = any(now["type"] == was["type"] for now in added)
        harm = Harm.REPLACED if is_replaced else Harm.DROPPED
        field = _Field(was["name"], self._risk(Problem(record.old.name, was["name"], harm=harm)))
        written = alternatives(self._old.schema, was["type"])
        for now in added:
            if all(each in alternatives(self._new.schema, now["type"]) for each in written):
                choices = self._compare_types(was["type"], was["type"], field.loss)
                field.lookalikes[now["name"]] = choices
        return field

    def _compare_types(self, old: Type, new: Type, where: Problem) -> list[_Choice]:
        def changed(harm: Harm) -> Problem:
            change = f"was {text_of(old)} and is {text_of(new)}"
            return self._risk(Problem(where.owner, where.name, change, harm))

        pairs = list(FieldComparison(self._old.schema, self._new.schema).pairs(old, new))
        old_classes = _count_classes(self._old.schema, old)
        new_classes = _count_classes(self._new.schema, new)
        choices: list[_Choice] = []
        for written in alternatives(self._old.schema, old):
            kind, inner, _ = split_type(written)
            choice = _Choice(_plain_classes(self._old.schema, written))
            choices.append(choice)
            reader = next((reader for each, reader in pairs if each == written), None)
            if kind == "class" and old_classes > 1:
                choice.tag = inner.partition("~")[0]
            lacks_tag = kind == "class" and old_classes == 1 < new_classes
            if reader is None and kind == "class" and new_classes == 1:
                choice.tests.append((changed(Harm.MISREAD), _always))  # One class ignores the tag.
            elif reader is None or lacks_tag:
                choice.tests.append((changed(Harm.UNREADABLE), _always))
            elif verdict := self._compare_alternative(choice, written, reader, where):
                harm, test = verdict
                choice.tests.append((changed(harm), test))
        return choices

    def _compare_alternative(
        self, choice: _Choice, old: Type, new: Type, where: Problem
    ) -> tuple[Harm, Callable[[Any], bool]] | None:
        """Fill in the parts of a choice. Returns which of its own values are harmed, if any are."""
        kind, inner, limits = split_type(old)
        other, others, new_limits = split_type(new)
        if kind == other == "class":
            choice.record = self._record(inner, others)
        elif kind == other == "enum":
            choice.tests += self._compare_members(inner, others, where)
        elif kind == other == "dict":
            choice.items = self._compare_types({"tuple": inner}, {"tuple": others}, where)
        elif kind in ARRAYS and other in ARRAYS:
            self._compare_items(choice, old, new, where)
            if other in SETS and kind not in SETS:
                return Harm.MISREAD, _has_duplicates
            if _moves_a_name(limits.get("names", []), new_limits.get("names", [])):
                return Harm.MISREAD, _always
            if other == "tuple" and (kind != other or len(inner) != len(others)):
                least = new_limits.get("min_length", len(others))
                return Harm.UNREADABLE, lambda items: not least <= len(items) <= len(others)
        elif (kind, inner) != (other, others):
            return self._compare_scalars(old, new)
        if not within(limits, new_limits, kind):
            return Harm.UNREADABLE, _left_to_the_decoder
        return None

    def _compare_scalars(self, old: Type, new: Type) -> tuple[Harm, Callable[[Any], bool]] | None:
        kind, _, old_limits = split_type(old)
        other, _, limits = split_type(new)
        is_text = _plain_classes(self._old.schema, old) == (str,)
        # A text spells out what it means. A number in an enum does not, and a class is not a dict.
        if not is_text and not {kind, other}.isdisjoint(("enum", "class")):
            return Harm.MISREAD, _always
        if allowed := _constants(self._new.schema, new):
            written = _constants(self._old.schema, old)
            if written and all(value in allowed for value in written):
                return None
            return Harm.UNREADABLE, lambda value: value not in allowed
        if kind == "bytes":
            return Harm.UNREADABLE, _left_to_the_decoder
        if other == "float":
            if within(old_limits, {"ge": -FLOAT_EXACT_MAX, "le": FLOAT_EXACT_MAX}, kind):
                return Harm.UNREADABLE, _left_to_the_decoder
            return Harm.MISREAD, lambda number: abs(number) > FLOAT_EXACT_MAX
        is_wider = (kind, other) in (("int", "Decimal"), ("literal", "int")) or other == "str"
        if is_wider and not limits:
            return None
        return Harm.UNREADABLE, _left_to_the_decoder

    def _compare_items(self, choice: _Choice, old: Type, new: Type, where: Problem) -> None:
        kind, inner, _ = split_type(old)
        other, others, _ = split_type(new)
        if "tuple" not in (kind, other):
            choice.items = self._compare_types(inner, others, where)
            return
        if kind != "tuple":
            inner = [inner] * len(others)
        elif other != "tuple":
            others = [others] * len(inner)
        for written, reader in zip(inner, others, strict=False):
            choice.positions.append(self._compare_types(written, reader, where))

    def _compare_members(self, old: str, new: str, where: Problem) -> Iterator[Test]:
        """A member is the same only if its value is, and one of its names. So an alias declares a
        rename."""
        before = _names_by_value(self._old.schema["enums"][old])
        after = _names_by_value(self._new.schema["enums"][new])
        for value, names in before.items():
            member = f"{old.partition('~')[0]}.{names[0]}"
            if value not in after:
                change = f"can no longer hold {member} ({value!r})"
                harm = Harm.RETIRED
            elif {*names}.isdisjoint(after[value]):
                change = f"would read {member} ({value!r}) as {after[value][0]}"
                harm = Harm.MISREAD
            else:
                continue

            def is_member(stored: Any, value: Any = value) -> bool:
                # An event of a build that was rolled back may hold an unknown member of any enum.
                is_unknown = type(stored) is int and stored not in before
                combines_flags = is_unknown and self._old.build.may_be_flags(old)
                return stored == value or (combines_flags and bool(stored & value))

            yield self._risk(Problem(where.owner, where.name, change, harm)), is_member

    def _record(self, old: str, new: str) -> _Record:
        if (old, new) not in self._records:
            # It is noted first, since a class may contain itself.
            self._records[old, new] = _Record(self._old.nested(old), self._new.nested(new))
            self._compare_fields(self._records[old, new])
        return self._records[old, new]

    def _is_risky(self, field: _Field, seen: set[_Record]) -> bool:
        waiting = list(field.choices)
        while waiting:
            choice = waiting.pop()
            if choice.tests:
                return True
            waiting += choice.items
            waiting += (inner for position in choice.positions for inner in position)
            if (record := choice.record) and record not in seen:
                seen.add(record)
                if record.missing or any(self._is_risky(f, seen) for f in record.fields.values()):
                    return True
        return field.loss in self.risks

    # Values

    def problems(self, stored: dict[str, Any], upcast: dict[str, Any]) -> set[Problem]:
        """What is wrong with one object. `upcast` is `stored` itself if no upcaster has run."""
        if not self.risks and stored.items() <= upcast.items():  # Most upcasters only add fields.
            return set()
        return set(self._in_record(self._root, stored, upcast))

    def _in_record(self, record: _Record, stored: Any, upcast: Any) -> Iterator[Problem]:
        if upcast is stored:
            yield from (problem for problem in record.missing if problem.name not in stored)
        for name, value in stored.items():
            field = record.fields.get(name)
            if field is None:  # It is a tag, or a field that an earlier build has dropped.
                continue
            heirs = [heir for heir in field.heir_names if heir in upcast]
            if not heirs and self._is_lost(record, field, value, is_handed_on=name in upcast):
                yield field.loss
            if heirs and self._misses_rename(name, heirs[0]):
                is_overwritten = value != upcast[heirs[0]]
                if is_overwritten and not record.old.is_default(field.name, value):
                    yield evolve(field.loss, name=name)
            if field.name in self._intent.reinterpreted:
                continue
            if heirs:
                yield from self._in_value(field.choices, value, upcast[heirs[0]])
            for lookalike, choices in field.lookalikes.items():
                if lookalike in upcast:
                    yield from self._in_value(choices, value, upcast[lookalike])

    def _misses_rename(self, stored_name: str, new_name: str) -> bool:
        """Whether the upcasters know a field only by a name under which it is not stored."""
        named = self._intent.droppable
        return new_name in named and stored_name not in named

    def _is_lost(self, record: _Record, field: _Field, value: Any, *, is_handed_on: bool) -> bool:
        """Whether it is a loss that this value does not reach the new class."""
        if field.name in self._intent.droppable:
            return False
        if field.heir_names:
            return not record.new.is_default(field.heir_names[0], value)
        return is_handed_on and not record.old.is_default(field.name, value)

    def _in_value(self, choices: list[_Choice], stored: Any, upcast: Any) -> Iterator[Problem]:
        if not self.risks and stored == upcast:
            return
        choice = next((choice for choice in choices if _is_of(choice, stored)), None)
        if choice is None:
            return
        upcast = as_plain(upcast)
        if choice.tests and _is_unchanged(stored, upcast):
            yield from (problem for problem, test in choice.tests if test(stored))
        if not issubclass(upcast.__class__, choice.plain_classes):
            return
        if choice.record and _is_of(choice, upcast):
            yield from self._in_record(choice.record, stored, upcast)
        elif choice.items:
            for origins, item in matches(stored, upcast):
                yield from self._in_item(choice.items, origins, item)
        elif choice.positions:
            for position in zip(choice.positions, stored, upcast, strict=False):
                yield from self._in_value(*position)

    def _in_item(
        self, choices: list[_Choice], origins: list[Any], upcast: Any
    ) -> Iterator[Problem]:
        """A value counts as handed on only if all of the item's possible origins have it."""
        found = [set(self._in_value(choices, stored, upcast)) for stored in origins]
        for problem in set[Problem]().union(*found):
            if problem.is_loss or all(problem in problems for problems in found):
                yield problem


def _always(_: object) -> bool:
    return True


def _left_to_the_decoder(_: object) -> bool:
    return False


def _has_duplicates(items: list[Any]) -> bool:
    return len({*map(encode, items)}) < len(items)


def _moves_a_name(old: list[str], new: list[str]) -> bool:
    """Whether a field of a NamedTuple has another position. Its items are stored by position."""
    return any(name in new and new.index(name) != at for at, name in enumerate(old))


def _count_classes(schema: Schema, type_: Type) -> int:
    return sum(split_type(member)[0] == "class" for member in alternatives(schema, type_))


def _constants(schema: Schema, type_: Type) -> list[Any]:
    """The values of an enum or a literal; empty for any other type."""
    kind, inner, _ = split_type(type_)
    if kind == "enum":
        return [*schema["enums"][inner].values()]
    return inner if kind == "literal" else []


def _plain_classes(schema: Schema, type_: Type) -> tuple[type, ...]:
    if constants := _constants(schema, type_):
        return tuple({value.__class__ for value in constants})
    return PLAIN_CLASSES.get(split_type(type_)[0], (str,))


def _names_by_value(members: dict[str, Any]) -> dict[Any, list[str]]:
    names: dict[Any, list[str]] = {}
    for name, value in members.items():
        names.setdefault(value, []).append(name)
    return names


def _is_of(choice: _Choice, value: Any) -> bool:
    if issubclass(value.__class__, dict):
        return dict in choice.plain_classes and choice.tag in (None, value.get(TAG))
    return value.__class__ in choice.plain_classes


def _is_unchanged(stored: object, upcast: object) -> bool:
    return stored is upcast or (type(stored) is type(upcast) and stored == upcast)
