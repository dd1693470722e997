"""Compares one actor or message class in two builds' schemas, and lists all that could go wrong
with its stored values.

The result is a tree of the old class's fields and types, with a test for each risk. class_change.py
walks it with a stored object. Values are *plain*, as msgpack decodes them without a type. A *risk*
is a problem that some value could have, and a field's *heir* is the new class's field that reads
it.

Say that an Order has `lines: list[Line]`, and that a release changes the fields of Line from
`price: int | None` and `note: str` to `price: float | None` alone. These branches then have risks:

    Record Order
      Field lines
        Choice list, whose items are
          Choice Line, which is a Record
            Field price
              Choice int, with a Test that is true beyond 53 bits
            Field note, with the Problem that it is gone

A Record is a class, and a Choice is one alternative of a type. A Problem (declarations.py) names the
field and the Harm, and says whether the build has declared it.

Bounds, validators and hooks are left to the new class's decoder. It refuses a value loudly, or else
load_check.py notices if it changes one.

The tree is built by three functions that call each other. `_compare_fields` pairs the fields of a
class with their heirs. `_compare_types` pairs each alternative of a field's type with the new type
that would read it, its *reader*. `_compare_alternative` compares one such pair, and goes on into
its items or fields. If an upcaster runs, it may put a value anywhere, so `_compare_reshaped` and
`_compare_moved` compare the value with the places where it could end up.

`was` and `now` describe a field in the old and the new schema. `split_type` splits a type into its
kind, such as "list", its arguments (`inner`), and its limits, which include the names in a
NamedTuple. For the new type, the code calls the first two `other` and `others`. A suffix as in
"Line~2" tells classes of the same name apart. As a test, `bool` harms all but empty or zero values.
"""

from collections.abc import Callable, Iterator
from datetime import datetime
from functools import cached_property
from itertools import product
from types import NoneType
from typing import Any

from attrs import Factory, define, evolve

from ...codec.integers import encode
from ...fields.tuple_enums import value_text
from ...message import is_message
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
from .declarations import (
    BY_POSITION,
    DRAWN,
    GONE,
    REQUIRED,
    UNLISTED,
    Consent,
    Declarations,
    Place,
    Problem,
    Retyping,
)
from .inventory import Harm
from .new_homes import NewHomes
from .stored_classes import StoredClass
from .whole_numbers import WIDENED, is_no_integer

NUMBERS = frozenset(("int", "float", "Decimal"))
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


Test = tuple[Problem, Callable[[Any], bool]]
"""A problem, and a function that says whether a value has it."""
Verdict = tuple[Harm, Callable[[Any], bool]] | None
"""The harm that a change of type does, and a test for the values that it harms. It is None if no
value is harmed."""


@define(eq=False)
class Choice:
    """One alternative of a field's old type, or of a type inside it."""

    plain_classes: tuple[type, ...]
    """The classes that a plain value of this alternative has."""
    tag: str | None = None
    """The tag that tells this class from the others in a union of several classes."""
    tests: list[Test] = Factory(list[Test])
    becomes_integer: bool = False
    record: Record | None = None
    items: list[Choice] = Factory(list["Choice"])
    """The type of all items, if this is a collection. The items of a dict are pairs."""
    positions: list[list[Choice]] = Factory(list[list["Choice"]])
    """The type of each item, if this is a tuple."""


@define(eq=False)
class Field:
    """A field of the old class."""

    place: Place
    loss: Problem
    """What is wrong with a value that is stored under none of the `heir_names`."""
    heir_names: list[str] = Factory(list[str])
    """The names under which the new class reads this field. The list is empty if the field is
    gone."""
    choices: list[Choice] = Factory(list[Choice])


@define(eq=False)
class Record:
    """A class of the old build, and the one that reads its objects."""

    old: StoredClass
    new: StoredClass
    fields: dict[str, Field] = Factory(dict[str, Field])
    """The old fields, under each of their names."""
    required: list[Problem] = Factory(list[Problem])
    """The fields without a default that a stored object may lack."""


class TypeChanges:
    """The comparison of one actor or message class in two schemas."""

    def __init__(
        self,
        old: StoredClass,
        new: StoredClass,
        declared: Declarations,
        *,
        by_name: bool = False,
        refuses_draws: bool = False,
        restores_integers: bool = False,
    ) -> None:
        """Compare the classes. The options follow the rules in force. With `by_name`, the
        `misplaced` risks are found too, as from cluster version 11 on. With `refuses_draws`, a
        default from the clock or from randomness counts as no default. With `restores_integers`,
        whole numbers may become integers (whole_numbers.py)."""
        self.risks: set[Problem] = set()
        self.misplaced: set[Problem] = set()
        """The risks that an item of a NamedTuple, or a value that is moved, gets another name."""
        self.lossy: set[Problem] = set()
        """The risks that duplicates are merged, or that an integer is rounded."""
        self.retypes = False
        """Whether any value is read as a type that is not simply wider."""
        self.retypings: set[Retyping] = set()
        """The changes of numeric types, such as from "int" to "Decimal". A field that is gone and
        one that is new count as such a change too."""
        self.has_integers_to_restore = False
        self.restores_integers = restores_integers
        self._by_name = by_name
        self._refuses_draws = refuses_draws
        self.renames: dict[tuple[str, str], set[str]] = {}
        """The new names of fields that only the old build knows to be renamed, by old class and
        field. That is the case when a rename in an actor is rolled back."""
        self.declared = declared
        self._old = old
        self._new = new
        self._records: dict[tuple[str, str, Consent], Record] = {}
        self.root = Record(old, new)
        self._compare_fields(self.root, Consent())
        self.risky_fields = [
            name for name, field in self.root.fields.items() if self._is_risky(field, set())
        ]
        """All names of the class's own fields that lead to a risk."""

    @property
    def class_pairs(self) -> list[tuple[StoredClass, StoredClass]]:
        """The old class and each one inside it, with the new class that reads its objects."""
        return [(record.old, record.new) for record in (self.root, *self.nested)]

    @property
    def nested(self) -> list[Record]:
        """The comparisons of the classes inside this class."""
        return [*self._records.values()]

    def _risk(self, problem: Problem) -> Problem:
        self.risks.add(problem)
        return problem

    def _compare_fields(self, record: Record, consent: Consent) -> None:
        heirs = heirs_of(record.old.body, record.new.body)
        added = [field for field in record.new.body["fields"] if field not in heirs.values()]
        for was in record.old.body["fields"]:
            # If a new field has a name from the old field's `Was`, a rename is being rolled back.
            reverted = [field for field in added if field["name"] in was.get("was", ())]
            if reverted and was["name"] not in heirs:
                heirs[was["name"]] = reverted[0]
                added.remove(reverted[0])
        for was in record.old.body["fields"]:
            where = Place(self._old, record.old, record.new, was["name"], self.declared, consent)
            if now := heirs.get(was["name"]):
                field = self._kept_field(was, now, where)
                # A stored message may be older than the field, and so lack it.
                if was["default"] and self._old.is_message:
                    self._note_if_required(record, now)
            else:
                field = self._gone_field(was, added, evolve(where, is_gone=True))
            record.fields |= dict.fromkeys(names_of(was), field)
        for now in added:
            self._note_if_required(record, now)

    def _note_if_required(self, record: Record, field: Schema) -> None:
        if not field["default"]:
            problem = Problem(record.new.name, field["name"], REQUIRED, Harm.UNREADABLE)
            record.required.append(self._risk(problem))
        elif self._refuses_draws and record.new.draws_default(field["name"]):
            problem = Problem(record.new.name, field["name"], DRAWN, Harm.UNREADABLE)
            record.required.append(self._risk(problem))

    def _kept_field(self, was: Schema, now: Schema, where: Place) -> Field:
        """Compare a field with its heir. The heir may not read the name under which values are
        stored. That is a risk in a message or under an upcaster. In any other actor it is recorded
        in `renames`."""
        stored_name = names_of(was)[-1] if self._old.is_message else was["name"]
        change = f"is stored as {stored_name!r}, {UNLISTED}"
        field = Field(where, where.problem(change, Harm.MISREAD), names_of(now))
        field.choices = self._compare_types(was["type"], now["type"], where)
        if stored_name in field.heir_names:
            return field
        if self._old.is_message or self.declared.is_upcast:
            self._risk(field.loss)
        else:
            self.renames.setdefault((where.old.name, was["name"]), set()).add(now["name"])
            field.heir_names.append(stored_name)
        return field

    def _gone_field(self, was: Schema, added: list[Schema], where: Place) -> Field:
        is_replaced = any(now["type"] == was["type"] for now in added)
        field = Field(
            where, self._risk(where.problem(GONE, Harm.REPLACED if is_replaced else Harm.DROPPED))
        )
        new_numbers = {kind for now in added for kind in _numbers_in(now["type"])}
        self.retypings.update(product(_numbers_in(was["type"]), new_numbers))
        inside = set(_classes_in(was["type"]))
        has_new_home = any(inside <= set(_classes_in(now["type"])) for now in added)
        if inside and has_new_home and self.declared.is_upcast:
            # An upcaster may move its values to a new field, in which they mean something else.
            field.choices = self._compare_types(was["type"], was["type"], where)
        if self._by_name and self.declared.is_upcast:
            field.choices = field.choices or self._choices_for(was["type"])
            self._compare_moved(field.choices, was["type"], where, {})
        return field

    def _choices_for(self, old: Type) -> list[Choice]:
        """Make a choice without tests for each alternative of a type."""
        schema = self._old.schema
        is_tagged = _count_classes(schema, old) > 1
        choices: list[Choice] = []
        for written in alternatives(schema, old):
            kind, inner, _ = split_type(written)
            tag = inner.partition("~")[0] if kind == "class" and is_tagged else None
            choices.append(Choice(_plain_classes(schema, written), tag))
        return choices

    def _compare_types(self, old: Type, new: Type, where: Place) -> list[Choice]:
        """Compare a field's old type with its new one, and return the old type's choices with their
        tests."""

        def changed(harm: Harm) -> Problem:
            change = f"was {text_of(old)} and is now {text_of(new)}"
            return self._risk(where.problem(change, harm))

        pairs = list(FieldComparison(self._old.schema, self._new.schema).pairs(old, new))
        old_classes = _count_classes(self._old.schema, old)
        new_classes = _count_classes(self._new.schema, new)
        choices = self._choices_for(old)
        for choice, written in zip(choices, alternatives(self._old.schema, old), strict=True):
            kind, _, _ = split_type(written)
            reader = next((reader for each, reader in pairs if each == written), None)
            # A record was stored without a tag, and the new type is a union that needs one.
            lacks_tag = kind == "class" and old_classes == 1 < new_classes
            if reader is not None and not lacks_tag:
                verdict = self._compare_alternative(choice, written, reader, where)
            elif self.declared.is_upcast:
                verdict = self._compare_reshaped(choice, written, new, where)
            elif kind in WIDENED and self.restores_integers and self._allows_int(new):
                choice.becomes_integer = self.has_integers_to_restore = True
                verdict = Harm.UNREADABLE, is_no_integer
            elif kind == "class" and new_classes == 1:
                # The decoder of a single class ignores the tag, and would read any member of the
                # old union as that class.
                verdict = Harm.MISREAD, _always
            elif new == "any" and is_message(self._new.cls) and not _is_plain_data(written):
                verdict = Harm.MISREAD, _always  # A Decimal would become its text.
            else:
                verdict = Harm.UNREADABLE, _always
            if verdict:
                harm, test = verdict
                choice.tests.append((changed(harm), test))
                self.retypes = True
                if test in (_has_duplicates, _is_rounded):
                    self.lossy.add(changed(harm))
        return choices

    def _allows_int(self, new: Type) -> bool:
        return any(split_type(each)[0] == "int" for each in alternatives(self._new.schema, new))

    def _compare_reshaped(self, choice: Choice, old: Type, new: Type, where: Place) -> Verdict:
        """Compare an alternative that the new type cannot read as it is, so that an upcaster has to
        reshape it, as from `Line` to `list[Line]`. The classes inside it are compared with the new
        classes of the same names, so that no field is lost on the way."""
        self.retypings.update(product(_numbers_in(old), _numbers_in(new)))
        inside = set(_classes_in(old))
        if inside <= set(_classes_in(new)):
            self._compare_alternative(choice, old, old, where)
        elif any(kind == "class" for kind, _ in inside):
            return Harm.MISREAD, bool
        if self._by_name:
            self._compare_moved([choice], old, where, {})
        return Harm.UNREADABLE, _always

    def _compare_moved(
        self, choices: list[Choice], old: Type, where: Place, seen: dict[str, Record]
    ) -> None:
        """Add tests for values that an upcaster may move into a record or out of one, where an enum
        or a NamedTuple would give them other names."""

        def part(inner: Type, known: list[Choice]) -> list[Choice]:
            inside = known or self._choices_for(inner)
            self._compare_moved(inside, inner, where, seen)
            return inside

        for choice, written in zip(choices, alternatives(self._old.schema, old), strict=True):
            kind, inner, limits = split_type(written)
            if kind == "enum" and not choice.tests:
                for home in self._new_homes.enums_for(inner):
                    tests = list(self._compare_members(inner, home, where))
                    self.misplaced.update(problem for problem, _ in tests)
                    choice.tests += tests
            elif kind == "class" and not choice.record:
                choice.record = seen.get(inner) or self._moved_record(inner, where, seen)
            elif kind == "dict":
                choice.items = part({"tuple": inner}, choice.items)
            elif kind == "tuple":
                known = choice.positions or [list[Choice]() for _ in inner]
                choice.positions = [*map(part, inner, known)]
                for names in self._new_homes.tuples_for(limits.get("names", [])):
                    choice.tests += self._compare_names(limits["names"], names, where)
            elif kind in ARRAYS:
                choice.items = part(inner, choice.items)

    def _moved_record(self, name: str, where: Place, seen: dict[str, Record]) -> Record:
        old = self._old.nested(name)
        record = seen[name] = Record(old, old)
        for was in old.body["fields"]:
            loss = Problem(old.name, was["name"], GONE, Harm.DROPPED, is_named=True)
            field = Field(where, loss, names_of(was), self._choices_for(was["type"]))
            self._compare_moved(field.choices, was["type"], where, seen)
            record.fields |= dict.fromkeys(names_of(was), field)
        return record

    @cached_property
    def _new_homes(self) -> NewHomes:
        return NewHomes(self._old, self._new)

    def _compare_names(self, old: list[str], new: list[str], where: Place) -> Iterator[Test]:
        """Yield a test for each position of a NamedTuple that gets another name, unless `Was`
        declares that rename in either build."""
        for was, now in zip(old, new, strict=False):
            if (
                was != now
                and (now, was) not in self._new.build.former_names_in(new)
                and (was, now) not in self._old.build.former_names_in(old)
            ):
                change = f"would read its {was} as {now}, {BY_POSITION}"
                problem = self._risk(where.problem(change, Harm.MISREAD))
                self.misplaced.add(problem)
                yield problem, _always

    def _compare_alternative(self, choice: Choice, old: Type, new: Type, where: Place) -> Verdict:
        """Compare one alternative with the new type that reads it. Fill in the choice's inner
        parts, and return the verdict on its own values."""
        kind, inner, limits = split_type(old)
        other, others, new_limits = split_type(new)
        if kind == other == "class":
            choice.record = self._record(inner, others, where.consent)
        elif kind == other == "enum":
            choice.tests += self._compare_members(inner, others, where)
        # A message stores such a member by its value, which may change. The state stores its name,
        # and needs no test.
        elif "members" in limits and self._old.is_message:
            if "members" not in new_limits:
                return Harm.MISREAD, _always
            for problem, test in self._compare_members(
                limits["members"], new_limits["members"], where
            ):
                choice.tests.append((problem, lambda value, test=test: test(value_text(value))))
        elif kind == other == "dict":
            choice.items = self._compare_types({"tuple": inner}, {"tuple": others}, where)
        elif kind in ARRAYS and other in ARRAYS:
            self._compare_items(choice, old, new, where)
            if other in SETS and kind not in SETS:
                return Harm.MISREAD, _has_duplicates
            if _moves_a_name(limits.get("names", []), new_limits.get("names", [])):
                return Harm.MISREAD, _always
            if self._by_name:
                names = limits.get("names", []), new_limits.get("names", [])
                choice.tests += self._compare_names(*names, where)
            loses_items = kind == other == "tuple" and len(others) < len(inner)
            if loses_items and "names" in limits and self.declared.is_upcast:
                return Harm.MISREAD, _always
            if other == "tuple" and (kind != other or len(inner) != len(others)):
                least = new_limits.get("min_length", len(others))
                return Harm.UNREADABLE, lambda items: not least <= len(items) <= len(others)
        elif (kind, inner) != (other, others):
            if {kind, other} <= NUMBERS:
                choice.tests += self._compare_numbers((kind, other), where)
            return self._compare_scalars(old, new)
        if not within(limits, new_limits, kind):
            return Harm.UNREADABLE, _left_to_the_decoder
        return None

    def _compare_numbers(self, retyping: Retyping, where: Place) -> Iterator[Test]:
        self.retypings.add(retyping)
        if retyping in self.declared.unit_changes:
            change = "was {} and is now {}, like a field of an upcast actor, but is not converted"
            problem = where.problem(change.format(*retyping), Harm.MISREAD)
            alternative = (
                f'if its unit stays the same, add "{self._new.name}" to `reinterprets` in the '
                "actor's upcaster"
            )
            # The test is `bool`, since zero is the same in any unit.
            yield self._risk(evolve(problem, alternative=alternative)), bool

    def _compare_scalars(self, old: Type, new: Type) -> Verdict:
        kind, _, old_limits = split_type(old)
        other, _, limits = split_type(new)
        is_text = _plain_classes(self._old.schema, old) == (str,)
        # A text spells out what it means, so it survives a change to or from an enum. A number does
        # not, and a class is not a dict.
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
            return Harm.MISREAD, _is_rounded
        is_wider = (kind, other) in (("int", "Decimal"), ("literal", "int"))
        is_wider |= is_text and other == "str" and kind != "SecretStr"
        if is_wider and not limits:
            return None
        return Harm.UNREADABLE, _left_to_the_decoder

    def _compare_items(self, choice: Choice, old: Type, new: Type, where: Place) -> None:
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

    def _compare_members(self, old: str, new: str, where: Place) -> Iterator[Test]:
        """Yield a test for each member of an enum that the new enum lacks or would misread.

        A member stays the same only if it keeps its value and one of its names, so an alias
        declares a rename. A member whose value is a string may also take a new name, since the
        string spells out its meaning.
        """
        old_members = self._old.schema["enums"][old]
        new_members = self._new.schema["enums"][new]
        before = _names_by_value(old_members)
        after = _names_by_value(new_members)
        for value, names in before.items():
            member = f"{old.partition('~')[0]}.{names[0]}"
            keeps_name = not new_members.keys().isdisjoint(names)
            if value not in after:
                change = f"can no longer hold {member} ({value!r})"
                harm = Harm.MISREAD if keeps_name and self.declared.is_upcast else Harm.RETIRED
            elif (
                type(value) is str
                and not keeps_name
                and old_members.keys().isdisjoint(after[value])
            ):
                continue
            elif {*names}.isdisjoint(after[value]):
                change = f"would turn from {member} ({value!r}) into {after[value][0]}"
                harm = Harm.MISREAD
            else:
                continue

            def is_member(stored: Any, value: Any = value) -> bool:
                # An unknown number may be a combination of flags. It may also be an unknown member
                # of an ordinary enum, in an event of a build that was rolled back.
                is_unknown = type(stored) is int and stored not in before
                combines_flags = is_unknown and self._old.build.may_be_flags(old)
                return stored == value or (combines_flags and bool(stored & value))

            yield self._risk(where.problem(change, harm)), is_member

    def _record(self, old: str, new: str, consent: Consent) -> Record:
        key = old, new, consent
        if key not in self._records:
            # Register the record before its fields, since a class may contain itself.
            self._records[key] = Record(self._old.nested(old), self._new.nested(new))
            self._compare_fields(self._records[key], consent)
        return self._records[key]

    def _is_risky(self, field: Field, seen: set[Record]) -> bool:
        """Return whether a field, or anything inside it, has a risk."""
        waiting = list(field.choices)
        while waiting:
            choice = waiting.pop()
            if choice.tests:
                return True
            waiting += choice.items
            waiting += (inner for position in choice.positions for inner in position)
            if (record := choice.record) and record not in seen:
                seen.add(record)
                if record.required or any(self._is_risky(f, seen) for f in record.fields.values()):
                    return True
        return field.loss in self.risks


def _is_plain_data(type_: Type) -> bool:
    """Return whether the stored values of this type read the same under `Any`."""
    kind, inner, _ = split_type(type_)
    if kind in ("list", "dict", "union"):
        return all(map(_is_plain_data, [inner] if kind == "list" else inner))
    return kind in ("None", "bool", "int", "float", "str", "bytes", "literal", "any")


def _always(_: object) -> bool:
    return True


def _left_to_the_decoder(_: object) -> bool:
    """Harm no value. The risk is only noted, and the new class's decoder refuses the values that do
    not fit."""
    return False


def _has_duplicates(items: list[Any]) -> bool:
    return len({*map(encode, items)}) < len(items)


def _is_rounded(number: int) -> bool:
    return abs(number) > FLOAT_EXACT_MAX


def _moves_a_name(old: list[str], new: list[str]) -> bool:
    """Return whether a field of a NamedTuple has moved to another position. Its items are stored by
    position."""
    return any(name in new and new.index(name) != at for at, name in enumerate(old))


def _classes_in(type_: Type) -> Iterator[tuple[str, str]]:
    """Yield the kind and the name of each class and enum that a type spells out."""
    kind, inner, _ = split_type(type_)
    if kind in ("class", "enum"):
        yield kind, inner
    elif kind in ("dict", "tuple", "union"):
        for part in inner:
            yield from _classes_in(part)
    elif kind in ARRAYS:
        yield from _classes_in(inner)


def _numbers_in(type_: Type) -> Iterator[str]:
    """Yield the kind of each number that a type spells out."""
    kind, inner, _ = split_type(type_)
    if kind in NUMBERS:
        yield kind
    elif kind in ("dict", "tuple", "union"):
        for part in inner:
            yield from _numbers_in(part)
    elif kind in ARRAYS:
        yield from _numbers_in(inner)


def _count_classes(schema: Schema, type_: Type) -> int:
    return sum(split_type(member)[0] == "class" for member in alternatives(schema, type_))


def _constants(schema: Schema, type_: Type) -> list[Any]:
    """Return the values of an enum or a literal, or [] for any other type."""
    kind, inner, _ = split_type(type_)
    if kind == "enum":
        return [*schema["enums"][inner].values()]
    return inner if kind == "literal" else []


def _plain_classes(schema: Schema, type_: Type) -> tuple[type, ...]:
    if constants := _constants(schema, type_):
        return tuple({value.__class__ for value in constants})
    kind, _, limits = split_type(type_)
    return PLAIN_CLASSES.get("tuple" if "members" in limits else kind, (str,))


def _names_by_value(members: dict[str, Any]) -> dict[Any, list[str]]:
    names: dict[Any, list[str]] = {}
    for name, value in members.items():
        names.setdefault(value, []).append(name)
    return names
