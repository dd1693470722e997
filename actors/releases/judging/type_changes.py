"""Compares one actor or message class in two builds' schemas, and lists all that could go wrong
with its stored values.

A new build must read the objects that the old build has stored. Most changes of a class harm only
some values: turning `int` into `float` rounds only huge numbers. So this file looks at no values.
It builds a tree of the old class's fields and types, with a test for each *risk*, a problem that
some value could have. class_change.py later walks that tree with each stored object. The tests get
*plain* values, as msgpack decodes them without a type.

Say that an Order has `lines: list[Line]`, and that a release changes the fields of Line from
`price: int | None` and `note: str` to `price: float | None` alone. These branches then have risks:

    Record Order
      Field lines
        Choice list, whose items are
          Choice Line, which is a Record
            Field price
              Choice int, with a Test that is true beyond 53 bits
            Field note, with the Problem that it is gone

A Record is a class, and a Choice is one alternative of a type. A Problem (declarations.py) names
the field and the Harm, and says whether the build has declared it. The harms are:

- DROPPED: the value's field is gone.
- REPLACED: the field is gone, and a new field has the same type. That is probably a rename.
- UNREADABLE: the new class's decoder may raise, as when `str` becomes `int`.
- RETIRED: the value is a member that its enum has lost.
- MISREAD: the value would be decoded without an error, but mean something else, as when two members
  of an enum swap their numbers.

Bounds, validators and hooks are left to the new class's decoder. It refuses a value loudly, or else
load_check.py notices if it changes one.

Three functions that call each other build the tree:

1. `_compare_fields` pairs each old field with its *heir*, the new class's field that reads it.
2. `_compare_types` pairs each alternative of a field's type with its *reader* in the new type.
3. `_compare_alternative` compares one such pair, and goes on into its items or fields.

A new version of a class may come with an *upcaster*, the app's function that converts a stored
object before it is decoded (`declared.is_upcast`). An upcaster can repair a value, so UNREADABLE
and RETIRED do not count against an object that decodes afterwards. The other harms raise no error,
so they count unless the build declares them. That is why a doubtful case gets MISREAD under an
upcaster. Since nobody knows what an upcaster does with a value, there are two more comparisons:

- `_compare_reshaped`: the field stays, but its new type has no reader for the value. The upcaster
  may wrap or unwrap the value, so the classes in it are compared with their new namesakes.
- `_compare_moved`: the upcaster may put the value anywhere, so each enum and NamedTuple in it is
  compared with all those in which it could end up. This follows `_compare_reshaped`, and also runs
  for a field that is gone.

`where` is always a `Place`: one stored field, with what the new build has declared about it.
`split_type` splits a type into its kind, such as "list", its arguments (`inner`), and its limits,
such as "ge".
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
value is harmed.

The harm is UNREADABLE if the new decoder may raise. The build need not declare that: if an upcaster
does not repair the value, the decoder's error refuses the build. The harm is MISREAD if the decoder
would raise nothing, so that only a declaration can show that the change is intended.
"""


@define(eq=False)
class Choice:
    """One alternative of a field's old type, or of a type inside it."""

    plain_classes: tuple[type, ...]
    """The classes that a plain value of this alternative has."""
    tag: str | None = None
    """The tag that tells this class from the others in a union of several classes."""
    tests: list[Test] = Factory(list[Test])
    becomes_integer: bool = False
    """Whether a rollback turns this Decimal or float back into an int (whole_numbers.py)."""
    record: Record | None = None
    """The comparison of the fields, if this alternative is a class."""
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
        """The risks that a value keeps its bytes but is read under another name. There are two
        cases. A NamedTuple is stored by position, and an item's position may now belong to another
        field. Or an upcaster may move an enum's value, say 1 for RED, to an enum in which 1 is
        BLUE."""
        self.lossy: set[Problem] = set()
        """The risks that duplicates are merged, or that an integer is rounded."""
        self.retypes = False
        """Whether any alternative has got a verdict, because its new type is not simply wider. This
        flag is independent of `retypings`."""
        self.retypings: set[Retyping] = set()
        """The changes of numeric types, such as ("int", "Decimal"), which may hide a change of unit
        (unit_changes.py). A field that is gone is paired with each new field here, since an
        upcaster may turn the old `cents` into the new `euros`."""
        self.has_integers_to_restore = False
        self.restores_integers = restores_integers
        self._by_name = by_name
        """Whether to look for the `misplaced` risks."""
        self._refuses_draws = refuses_draws
        self.renames: dict[tuple[str, str], set[str]] = {}
        """The new names of fields that only the old build knows to be renamed, by old class and
        field. That is the case when a rename in an actor is rolled back."""
        self.declared = declared
        self._old = old
        self._new = new
        self._records: dict[tuple[str, str, Consent], Record] = {}
        """The nested classes that have been compared, by old class, new class and consent. The
        consent is part of the key since it decides whether a problem counts as declared."""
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

    def _note_risk(self, problem: Problem) -> Problem:
        self.risks.add(problem)
        return problem

    def _compare_fields(self, record: Record, consent: Consent) -> None:
        """Fill in a record: pair each old field with its heir, and note the new fields that a
        stored object would have to supply.

        `consent` says whether an upcaster has declared that it drops or reinterprets the field that
        holds this record. That covers everything inside the field, so it is passed down the tree.
        `Consent()` allows nothing.
        """
        heirs = heirs_of(record.old.body, record.new.body)
        added = [field for field in record.new.body["fields"] if field not in heirs.values()]
        for old_field in record.old.body["fields"]:
            # "was" lists a field's former names, from its `Was` annotation. If a new field has one
            # of the old field's former names, a rename is being rolled back.
            reverted = [field for field in added if field["name"] in old_field.get("was", ())]
            if reverted and old_field["name"] not in heirs:
                heirs[old_field["name"]] = reverted[0]
                added.remove(reverted[0])
        for old_field in record.old.body["fields"]:
            where = Place(
                self._old, record.old, record.new, old_field["name"], self.declared, consent
            )
            if new_field := heirs.get(old_field["name"]):
                field = self._kept_field(old_field, new_field, where)
                # A stored message may be older than the field, and so lack it.
                if old_field["default"] and self._old.is_message:
                    self._note_if_required(record, new_field)
            else:
                field = self._gone_field(old_field, added, evolve(where, is_gone=True))
            record.fields |= dict.fromkeys(names_of(old_field), field)
        for new_field in added:
            self._note_if_required(record, new_field)

    def _note_if_required(self, record: Record, field: Schema) -> None:
        if not field["default"]:
            problem = Problem(record.new.name, field["name"], REQUIRED, Harm.UNREADABLE)
            record.required.append(self._note_risk(problem))
        elif self._refuses_draws and record.new.draws_default(field["name"]):
            problem = Problem(record.new.name, field["name"], DRAWN, Harm.UNREADABLE)
            record.required.append(self._note_risk(problem))

    def _kept_field(self, old_field: Schema, new_field: Schema, where: Place) -> Field:
        """Compare a field with its heir.

        It can happen that the heir does not know the name under which the values are stored, as
        when a rename is rolled back. For an actor without an upcaster, that is harmless, and the
        new name is recorded in `renames`. For a message, or if an upcaster runs, it is a risk.
        """
        # An actor is written with a field's current name. A message is written with the oldest
        # name, which `names_of` lists last.
        stored_name = names_of(old_field)[-1] if self._old.is_message else old_field["name"]
        change = f"is stored as {stored_name!r}, {UNLISTED}"
        field = Field(where, where.problem(change, Harm.MISREAD), names_of(new_field))
        field.choices = self._compare_types(old_field["type"], new_field["type"], where)
        if stored_name in field.heir_names:
            return field
        if self._old.is_message or self.declared.is_upcast:
            self._note_risk(field.loss)
        else:
            renamed_field = where.old.name, old_field["name"]
            self.renames.setdefault(renamed_field, set()).add(new_field["name"])
            field.heir_names.append(stored_name)
        return field

    def _gone_field(self, old_field: Schema, added: list[Schema], where: Place) -> Field:
        """Describe an old field that has no heir. `added` has the new fields that read no old one.
        An upcaster may move the values into any of those, so their types are compared too."""
        # A new field of the same type suggests a rename that the author has not declared.
        is_replaced = any(new_field["type"] == old_field["type"] for new_field in added)
        harm = Harm.REPLACED if is_replaced else Harm.DROPPED
        field = Field(where, self._note_risk(where.problem(GONE, harm)))
        new_numbers = {kind for new_field in added for kind in _numbers_in(new_field["type"])}
        self.retypings.update(product(_numbers_in(old_field["type"]), new_numbers))
        # Under an upcaster, two passes look inside the values. The first finds what has changed in
        # their own classes and enums. The second keeps the first one's choices, and adds the tests
        # for values that end up in another enum or NamedTuple.
        old_classes = set(_classes_in(old_field["type"]))
        has_new_home = any(
            old_classes <= set(_classes_in(new_field["type"])) for new_field in added
        )
        if old_classes and has_new_home and self.declared.is_upcast:
            # An upcaster may move the values to a new field with classes or enums of the same
            # names, whose definitions may have changed. So the type is compared with itself: the
            # first argument is looked up in the old schema, and the second in the new one.
            field.choices = self._compare_types(old_field["type"], old_field["type"], where)
        if self._by_name and self.declared.is_upcast:
            field.choices = field.choices or self._choices_for(old_field["type"])
            self._compare_moved(field.choices, old_field["type"], where, {})
        return field

    def _choices_for(self, old: Type) -> list[Choice]:
        """Make a choice without tests for each alternative of a type."""
        schema = self._old.schema
        is_tagged = _count_classes(schema, old) > 1
        choices: list[Choice] = []
        for old_alternative in alternatives(schema, old):
            kind, inner, _ = split_type(old_alternative)
            # A suffix as in "Line~2" tells classes of the same name apart. A tag has no suffix.
            tag = inner.partition("~")[0] if kind == "class" and is_tagged else None
            choices.append(Choice(_plain_classes(schema, old_alternative), tag))
        return choices

    def _compare_types(self, old: Type, new: Type, where: Place) -> list[Choice]:
        """Compare a field's old type with its new one, and return the old type's choices with their
        tests.

        The usual case is that an alternative has a reader, and the two are compared. All other
        branches are for an alternative without one. They first try the two ways in which its values
        can still be converted: an upcaster, and a rollback to integers. Then come the two cases in
        which the decoder would silently accept the wrong thing. In what remains, it raises.
        """

        def note_risk(harm: Harm) -> Problem:
            change = f"was {text_of(old)} and is now {text_of(new)}"
            return self._note_risk(where.problem(change, harm))

        pairs = list(FieldComparison(self._old.schema, self._new.schema).pairs(old, new))
        old_class_count = _count_classes(self._old.schema, old)
        new_class_count = _count_classes(self._new.schema, new)
        choices = self._choices_for(old)
        old_alternatives = alternatives(self._old.schema, old)
        for choice, old_alternative in zip(choices, old_alternatives, strict=True):
            kind, _, _ = split_type(old_alternative)
            reader = next((reader for paired, reader in pairs if paired == old_alternative), None)
            # A record was stored without a tag, and the new type is a union that needs one.
            lacks_tag = kind == "class" and old_class_count == 1 and new_class_count > 1
            if reader is not None and not lacks_tag:
                verdict = self._compare_alternative(choice, old_alternative, reader, where)
            elif self.declared.is_upcast:
                verdict = self._compare_reshaped(choice, old_alternative, new, where)
            elif kind in WIDENED and self.restores_integers and self._allows_int(new):
                # A rollback turns a Decimal or float back into an int. Only whole numbers fit.
                choice.becomes_integer = self.has_integers_to_restore = True
                verdict = Harm.UNREADABLE, is_no_integer
            elif kind == "class" and new_class_count == 1:
                # The decoder of a single class ignores the tag, and would read any member of the
                # old union as that class.
                verdict = Harm.MISREAD, _always
            elif new == "any" and is_message(self._new.cls) and not _is_plain_data(old_alternative):
                # `Any` yields the plain value, so a Decimal would become its text.
                verdict = Harm.MISREAD, _always
            else:
                verdict = Harm.UNREADABLE, _always
            if verdict:
                harm, test = verdict
                choice.tests.append((note_risk(harm), test))
                self.retypes = True
                if test in (_has_duplicates, _is_rounded):
                    self.lossy.add(note_risk(harm))
        return choices

    def _allows_int(self, new: Type) -> bool:
        return any(split_type(each)[0] == "int" for each in alternatives(self._new.schema, new))

    def _compare_reshaped(self, choice: Choice, old: Type, new: Type, where: Place) -> Verdict:
        """Compare an alternative that the new type cannot read as it is, so that an upcaster has to
        reshape it, as from `Line` to `list[Line]`. The classes inside it are compared with the new
        classes of the same names, so that no field is lost on the way."""
        self.retypings.update(product(_numbers_in(old), _numbers_in(new)))
        old_classes = set(_classes_in(old))
        if old_classes <= set(_classes_in(new)):
            # `old` is passed twice, since its classes are looked up once in each schema.
            self._compare_alternative(choice, old, old, where)
        elif any(kind == "class" for kind, _ in old_classes):
            # The type holds records, but not all of its classes and enums have a namesake to be
            # compared with, so a lost field could go unnoticed.
            return Harm.MISREAD, bool  # As a test, `bool` flags all but empty values.
        if self._by_name:
            self._compare_moved([choice], old, where, {})
        # No value can be read as it is stored. This risk does not count against an object that the
        # upcaster has repaired (`problems_after` in class_change.py).
        return Harm.UNREADABLE, _always

    def _compare_moved(
        self, choices: list[Choice], old: Type, where: Place, seen: dict[str, Record]
    ) -> None:
        """Add tests for values that an upcaster may move into a record or out of one, where an enum
        or a NamedTuple would give them other names.

        This goes through the type `old` at all depths, and compares each enum and NamedTuple in it
        with those that could now hold its values (new_homes.py). It changes `choices` in place,
        and fills in only the branches of the tree that are still missing. `seen` has the records
        that it has made, since a class may contain itself.
        """

        def compare_inner(inner: Type, known: list[Choice]) -> list[Choice]:
            """Do the same for an item's type. Return its choices: the `known` ones, or new ones."""
            inner_choices = known or self._choices_for(inner)
            self._compare_moved(inner_choices, inner, where, seen)
            return inner_choices

        old_alternatives = alternatives(self._old.schema, old)
        for choice, old_alternative in zip(choices, old_alternatives, strict=True):
            kind, inner, limits = split_type(old_alternative)
            # An enum that has tests, or a class that has a record, was compared by an earlier pass.
            if kind == "enum" and not choice.tests:
                for new_enum in self._new_homes.enums_for(inner):
                    tests = list(self._compare_members(inner, new_enum, where))
                    self.misplaced.update(problem for problem, _ in tests)
                    choice.tests += tests
            elif kind == "class" and not choice.record:
                choice.record = seen.get(inner) or self._moved_record(inner, where, seen)
            elif kind == "dict":
                choice.items = compare_inner({"tuple": inner}, choice.items)
            elif kind == "tuple":
                # Go into each position. An earlier pass may have made its choices, which are then
                # extended. An empty list has `compare_inner` make new ones.
                known = choice.positions or [list[Choice]() for _ in inner]
                choice.positions = [
                    compare_inner(item_type, item_choices)
                    for item_type, item_choices in zip(inner, known, strict=False)
                ]
                for new_names in self._new_homes.tuples_for(limits.get("names", [])):
                    choice.tests += self._compare_names(limits["names"], new_names, where)
            elif kind in ARRAYS:
                choice.items = compare_inner(inner, choice.items)

    def _moved_record(self, name: str, where: Place, seen: dict[str, Record]) -> Record:
        """Make a record that only leads to the tests for the values inside a moved class. The class
        has no counterpart, so it is paired with itself, and none of its fields counts as lost."""
        old = self._old.nested(name)
        record = seen[name] = Record(old, old)
        for old_field in old.body["fields"]:
            # A Field must have a `loss`. This one is not noted as a risk, and `is_named` marks it
            # as declared by the build, so it refuses nothing.
            loss = Problem(old.name, old_field["name"], GONE, Harm.DROPPED, is_named=True)
            field = Field(where, loss, names_of(old_field), self._choices_for(old_field["type"]))
            self._compare_moved(field.choices, old_field["type"], where, seen)
            record.fields |= dict.fromkeys(names_of(old_field), field)
        return record

    @cached_property
    def _new_homes(self) -> NewHomes:
        return NewHomes(self._old, self._new)

    def _compare_names(self, old: list[str], new: list[str], where: Place) -> Iterator[Test]:
        """Yield a test for each position of a NamedTuple that gets another name, unless `Was`
        declares that rename in either build."""
        for old_name, new_name in zip(old, new, strict=False):
            if (
                old_name != new_name
                and (new_name, old_name) not in self._new.build.former_names_in(new)
                and (old_name, new_name) not in self._old.build.former_names_in(old)
            ):
                change = f"would read its {old_name} as {new_name}, {BY_POSITION}"
                problem = self._note_risk(where.problem(change, Harm.MISREAD))
                self.misplaced.add(problem)
                yield problem, _always

    def _compare_alternative(self, choice: Choice, old: Type, new: Type, where: Place) -> Verdict:
        """Compare one alternative with the new type that reads it.

        There are two results. Whatever concerns only a part of a value goes into `choice`: its
        fields, its items, or the tests for single members and names. The verdict on the value as a
        whole is returned. Each branch handles one kind of type. A branch that returns no verdict
        goes on to the last step, which checks whether the limits have become narrower.
        """
        old_kind, old_inner, old_limits = split_type(old)
        new_kind, new_inner, new_limits = split_type(new)
        if old_kind == new_kind == "class":
            choice.record = self._record(old_inner, new_inner, where.consent)
        elif old_kind == new_kind == "enum":
            choice.tests += self._compare_members(old_inner, new_inner, where)
        # The limit "members" marks an enum whose values are tuples (fields/tuple_enums.py). A
        # message stores its members by their values, which may change. An actor stores them by
        # name, and needs no test.
        elif "members" in old_limits and self._old.is_message:
            if "members" not in new_limits:
                return Harm.MISREAD, _always
            for problem, test in self._compare_members(
                old_limits["members"], new_limits["members"], where
            ):
                choice.tests.append((problem, lambda value, test=test: test(value_text(value))))
        elif old_kind == new_kind == "dict":
            choice.items = self._compare_types({"tuple": old_inner}, {"tuple": new_inner}, where)
        elif old_kind in ARRAYS and new_kind in ARRAYS:
            self._compare_items(choice, old, new, where)
            # Test the array as a whole. The first harm that applies is the verdict. If none does,
            # the limits are compared below.
            if new_kind in SETS and old_kind not in SETS:
                return Harm.MISREAD, _has_duplicates
            # The limit "names" has the field names of a NamedTuple.
            old_names = old_limits.get("names", [])
            new_names = new_limits.get("names", [])
            if _moves_a_name(old_names, new_names):
                return Harm.MISREAD, _always
            if self._by_name:
                choice.tests += self._compare_names(old_names, new_names, where)
            # An upcaster could cut a NamedTuple short, and so drop a field without an error.
            loses_items = old_kind == new_kind == "tuple" and len(new_inner) < len(old_inner)
            if loses_items and "names" in old_limits and self.declared.is_upcast:
                return Harm.MISREAD, _always
            # A tuple reads only the arrays whose length fits it.
            if new_kind == "tuple" and (old_kind != new_kind or len(old_inner) != len(new_inner)):
                length_min = new_limits.get("min_length", len(new_inner))
                return Harm.UNREADABLE, lambda items: not length_min <= len(items) <= len(new_inner)
        elif (old_kind, old_inner) != (new_kind, new_inner):
            if {old_kind, new_kind} <= NUMBERS:
                choice.tests += self._compare_numbers((old_kind, new_kind), where)
            return self._compare_scalars(old, new)
        if not within(old_limits, new_limits, old_kind):
            return Harm.UNREADABLE, _left_to_the_decoder
        return None

    def _compare_numbers(self, retyping: Retyping, where: Place) -> Iterator[Test]:
        """Record a change of numeric type. Yield a test if it may hide a change of unit, as from
        cents to euros (unit_changes.py)."""
        self.retypings.add(retyping)
        if retyping in self.declared.unit_changes:
            change = "was {} and is now {}, like a field of an upcast actor, but is not converted"
            problem = where.problem(change.format(*retyping), Harm.MISREAD)
            alternative = (
                f'if its unit stays the same, add "{self._new.name}" to `reinterprets` in the '
                "actor's upcaster"
            )
            # The test is `bool`, which flags every number but zero. Zero is the same in any unit.
            yield self._note_risk(evolve(problem, alternative=alternative)), bool

    def _compare_scalars(self, old: Type, new: Type) -> Verdict:
        """Return the verdict on a value that is read as another kind of type.

        The verdict is None only if the new type takes every old value. A change that the
        schemas cannot prove safe gets the test `_left_to_the_decoder`, which flags no value. The
        risk then only says that the values may not fit, and that the decoder has to decide.
        """
        old_kind, _, old_limits = split_type(old)
        new_kind, _, new_limits = split_type(new)
        is_text = _plain_classes(self._old.schema, old) == (str,)
        # A text spells out what it means, so it survives a change to or from an enum. A number does
        # not, and a class is not a dict.
        has_enum_or_class = old_kind in ("enum", "class") or new_kind in ("enum", "class")
        if has_enum_or_class and not is_text:
            return Harm.MISREAD, _always
        if new_values := _constants(self._new.schema, new):
            old_values = _constants(self._old.schema, old)
            if old_values and all(value in new_values for value in old_values):
                return None
            return Harm.UNREADABLE, lambda value: value not in new_values
        if old_kind == "bytes":
            return Harm.UNREADABLE, _left_to_the_decoder
        if new_kind == "float":
            # Only an integer beyond 53 bits is rounded. If the old limits rule that out, nothing is
            # misread. The float's own limits may still refuse a value, so this gets the mildest
            # verdict, which flags no value and leaves the decision to the decoder.
            if within(old_limits, {"ge": -FLOAT_EXACT_MAX, "le": FLOAT_EXACT_MAX}, old_kind):
                return Harm.UNREADABLE, _left_to_the_decoder
            return Harm.MISREAD, _is_rounded
        is_wider = (old_kind, new_kind) in (("int", "Decimal"), ("literal", "int"))
        # Dates, UUIDs and the like are stored as text, so `str` reads them all.
        is_wider |= is_text and new_kind == "str" and old_kind != "SecretStr"
        if is_wider and not new_limits:
            return None
        return Harm.UNREADABLE, _left_to_the_decoder

    def _compare_items(self, choice: Choice, old: Type, new: Type, where: Place) -> None:
        """Compare the items of two arrays. A tuple has a type for each position, and any other
        array has one for all items, which is repeated if it is compared with a tuple."""
        old_kind, old_inner, _ = split_type(old)
        new_kind, new_inner, _ = split_type(new)
        if "tuple" not in (old_kind, new_kind):
            choice.items = self._compare_types(old_inner, new_inner, where)
            return
        if old_kind != "tuple":
            old_inner = [old_inner] * len(new_inner)
        elif new_kind != "tuple":
            new_inner = [new_inner] * len(old_inner)
        for old_item, new_item in zip(old_inner, new_inner, strict=False):
            choice.positions.append(self._compare_types(old_item, new_item, where))

    def _compare_members(self, old: str, new: str, where: Place) -> Iterator[Test]:
        """Yield a test for each member of an enum that the new enum lacks or would misread.

        A member stays the same only if it keeps its value and one of its names, so an alias
        declares a rename. A member whose value is a string may also take a new name, since the
        string spells out its meaning.
        """
        old_members = self._old.schema["enums"][old]
        new_members = self._new.schema["enums"][new]
        old_names_by_value = _names_by_value(old_members)
        new_names_by_value = _names_by_value(new_members)
        for value, old_names in old_names_by_value.items():
            member = f"{old.partition('~')[0]}.{old_names[0]}"
            keeps_name = any(name in new_members for name in old_names)
            if value not in new_names_by_value:
                change = f"can no longer hold {member} ({value!r})"
                # The stored value is no member any more, so the decoder would raise: RETIRED. But
                # if the member lives on under a new value, an upcaster has to renumber it. A wrong
                # number could decode as another member without an error: MISREAD.
                harm = Harm.MISREAD if keeps_name and self.declared.is_upcast else Harm.RETIRED
            else:
                new_names = new_names_by_value[value]
                is_same_member = any(name in new_names for name in old_names)
                takes_old_name = any(name in old_members for name in new_names)
                is_renamed_string = type(value) is str and not keeps_name and not takes_old_name
                if is_same_member or is_renamed_string:
                    continue
                change = f"would turn from {member} ({value!r}) into {new_names[0]}"
                harm = Harm.MISREAD

            def is_member(stored: Any, value: Any = value) -> bool:
                # An unknown number may be a combination of flags. It may also be an unknown member
                # of an ordinary enum, in an event of a build that was rolled back.
                is_unknown = type(stored) is int and stored not in old_names_by_value
                combines_flags = is_unknown and self._old.build.may_be_flags(old)
                return stored == value or (combines_flags and bool(stored & value))

            yield self._note_risk(where.problem(change, harm)), is_member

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
    """Flag no value. The risk is only noted, and the new class's decoder refuses the values that do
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
