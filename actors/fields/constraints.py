"""Checks the constraints in `Annotated` metadata, as `annotated_types` and pydantic write them:
`Annotated[int, Gt(0)]`, for example.

Neither library is imported: their objects are recognized by the names of their classes. msgspec never
sees these constraints, so stored data that violates one still decodes, and only new values are
checked: arguments and outgoing messages by `checker`, and writes to the state by `StateCheck`.

Older cluster versions overlook some constraints, such as those inside a NewType. This file calls
them *nested*, after the rule `nested_constraints_checked`; the word does not mean the constraints
of an inner field. They are kept apart so that old logs replay with the same outcomes.

In this file, a *note* is an item of `Annotated` metadata. The constraints of an annotation are
gathered in one `msgspec.Meta` note, which carries them into msgspec's description of the type.

The file has two halves. When a class is defined, `note_for` and its relatives gather the notes.
Later, `_Compiler` and `StateCheck` turn msgspec's description of a type into a `Check`. A *limit*
is a bound that was written with `msgspec.Meta`, which msgspec itself checks when it decodes. A
*former* check is the one for older cluster versions, without the nested constraints.
"""

import math
import operator
import re
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sized
from contextlib import contextmanager
from decimal import Decimal
from functools import lru_cache
from itertools import count, repeat
from typing import Annotated, Any, ClassVar, NamedTuple, cast, get_args, get_origin

import attrs
import msgspec
from msgspec import inspect

from ..codec.containers import TypedDictType
from ..codec.declared_types import parts_of
from ..codec.field_types import BY_INFO, class_of_values, has_only_scalars, limits_of
from ..codec.message_codec import CONSTRAINT_LIBRARIES, CONSTRAINTS_KEY
from ..codec.records import CLASSES_MAX, is_record
from ..codec.unions import TAG, expanded, tag_of
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from ..protocol.rules import Rules
from ..table import Table

KEY = CONSTRAINTS_KEY
HARMLESS = ("strict", "unit", "documentation", "fail_fast", "union_mode")
"""Metadata that asks for nothing, or for what leftfold does anyway."""
MAPPINGS = (dict, Table)
ARRAYS = (list, tuple, set, frozenset, deque)
_note_numbers = count()
Check = Callable[[Any], str | None]
"""A function that checks a value. It returns None, or the path to the first part that violates a
constraint, followed by the complaint."""
FieldChecks = list[tuple[str, Check]]


def _is_multiple(value: Any, step: Any) -> bool:
    if isinstance(value, float):  # 0.3 is meant to be a multiple of 0.1.
        return abs(value - round(value / step) * step) <= 1e-9
    if type(step) is not Decimal and type(step) is not int and isinstance(value, Decimal):
        step = Decimal(str(step))
    return value % step == 0


def _matches(text: str, pattern: Any) -> bool:
    return _compiled(pattern).search(text) is not None


@lru_cache(CLASSES_MAX)
def _compiled(pattern: Any) -> re.Pattern[str]:
    if isinstance(pattern, str):  # For pydantic, `$` does not match before a final newline.
        pattern = re.sub(r"(?<!\\)\$$", r"\\Z", pattern)
    return re.compile(pattern)


def _digits(number: Decimal) -> tuple[int, int]:
    """Return the number of a decimal's digits in all, and after the point, without trailing
    zeros."""
    whole, _, fraction = f"{number.copy_abs():f}".partition(".")
    places = len(fraction.rstrip("0"))
    return len(whole.lstrip("0")) + places, places


def _is_finite(number: Any) -> bool:
    return number.is_finite() if isinstance(number, Decimal) else abs(number) < math.inf


TESTS: dict[str, tuple[Callable[[Any, Any], object], str]] = {
    "gt": (operator.gt, "be greater than {}"),
    "ge": (operator.ge, "be at least {}"),
    "lt": (operator.lt, "be less than {}"),
    "le": (operator.le, "be at most {}"),
    "multiple_of": (_is_multiple, "be a multiple of {}"),
    "min_length": (lambda value, least: len(value) >= least, "have a length of at least {}"),
    "max_length": (lambda value, most: len(value) <= most, "have a length of at most {}"),
    "pattern": (_matches, "match {}"),
    "predicate": (lambda value, holds: holds(value), "satisfy {}"),
    "allow_inf_nan": (lambda value, allows: allows or _is_finite(value), "be finite"),
    "max_digits": (lambda value, most: _digits(value)[0] <= most, "have at most {} digits"),
    "decimal_places": (lambda value, most: _digits(value)[1] <= most, "have at most {} decimals"),
    "uuid_version": (lambda value, version: value.version == version, "be of version {}"),
}
"""Each constraint by its name: a test that takes the value and the bound, and the words for what it
demands."""


class Constraint(NamedTuple):
    """One test, and its argument."""

    name: str
    bound: Any

    def complaint(self, value: object) -> str:
        """Return what is wrong with a value that fails the test, as the end of a sentence."""
        if not RUNNING_ENTRY.rules.access_offered:
            return f" must {self.demand()}, and is {shown(value)}"
        # The value may be a password, and this text reaches logs and `leftfold status`.
        if isinstance(value, (str, bytes, *ARRAYS, *MAPPINGS)):
            sized = cast(Sized, value)
            return (
                f" must {self.demand()}, and is a {sized.__class__.__name__} of length {len(sized)}"
            )
        return f" must {self.demand()}"

    def demand(self) -> str:
        """Return what a value must do, as in "be at least 1"."""
        # The text is replicated, and a function's repr holds its address.
        function = getattr(self.bound, "__qualname__", "its predicate")
        bound = function if callable(self.bound) else getattr(self.bound, "pattern", self.bound)
        return TESTS[self.name][1].format(bound)


@attrs.frozen(eq=False)
class Constraints:
    """The constraints of one annotation."""

    tests: tuple[Constraint, ...]
    ignored: tuple[str, ...]
    """The names of the metadata that leftfold does not understand, and so does not check."""
    is_nested: bool = False


def note_for(notes: tuple[Any, ...]) -> msgspec.Meta | None:
    """Make the note that holds the constraints among these notes. Returns None if they have no
    constraints, or have that note already."""
    # msgspec keeps only the last note with our key, so the new note must hold all constraints. If
    # there is a note already, it has gathered those before it, and only the later ones are added.
    first_ungathered = 0
    gathered = Constraints((), ())
    for at, note in enumerate(notes):
        for constraints in constraints_in(note).values():
            first_ungathered = at + 1
            gathered = constraints
    options = list(_options(notes[first_ungathered:]))
    tests, ignored = list(gathered.tests), list(gathered.ignored)
    for name, bound in options:
        if name in TESTS:
            tests.append(Constraint(name, bound))
        elif name not in HARMLESS:
            ignored.append(name)
    found = Constraints(tuple(tests), tuple(ignored))
    # A class may be met inside a NewType first, where its constraints were noted as nested. If it
    # is then met outside, it needs an ordinary note too.
    is_new = bool(options) or gathered.is_nested
    return msgspec.Meta(extra={KEY: found}) if is_new and (tests or ignored) else None


def nested_note_for(notes: tuple[Any, ...]) -> msgspec.Meta | None:
    """Make a note as `note_for` does, but of nested constraints, for metadata inside a wrapper."""
    # Leave out everything up to the last note of ours, which has been gathered already.
    ends_of_gathered = (at + 1 for at, note in enumerate(notes) if constraints_in(note))
    first_ungathered = max(ends_of_gathered, default=0)
    new_note = note_for(notes[first_ungathered:])
    if new_note is None:
        return None
    return _nested(constraints_in(new_note)[KEY])


def shadowed_notes(notes: list[Any], outer: tuple[Any, ...]) -> list[msgspec.Meta]:
    """Copy the notes of constraints from inside an alias, as nested ones. The note for the `outer`
    metadata has the same key, and so would replace them."""
    copies: list[msgspec.Meta] = []
    for note in notes:
        if any(note is outer_note for outer_note in outer):
            continue
        by_key = constraints_in(note)
        if KEY in by_key:
            copies.append(_nested(by_key[KEY]))
    return copies


def with_limits_as_constraints(hint: Any) -> Any:
    """Return the same type, whose limits from `msgspec.Meta` are checked here instead of by
    msgspec."""
    notes = getattr(hint, "__metadata__", ())
    tests = tuple(test for note in notes for test in _limits_in(note))
    if not tests:
        return hint
    kept_notes = [note for note in notes if not _limits_in(note)]
    return annotated(get_args(hint)[0], [*kept_notes, _nested(Constraints(tests, ()))])


def _limits_in(note: object) -> list[Constraint]:
    return _limits(note) if isinstance(note, msgspec.Meta) else []


def _limits(limited: object) -> list[Constraint]:
    """Return the limits of a `msgspec.Meta`, or of msgspec's description of a type, as
    constraints."""
    return [Constraint(name, bound) for name, bound in limits_of(limited).items()]


def _nested(constraints: Constraints) -> msgspec.Meta:
    """Make a note of nested constraints. Its key is unique, so that msgspec keeps it beside the
    other notes of a type."""
    key = f"{KEY} {next(_note_numbers)}"
    return msgspec.Meta(extra={key: attrs.evolve(constraints, is_nested=True)})


def constraints_in(note: Any) -> dict[str, Constraints]:
    """Return the constraints in a note or in msgspec's description of a type, by their keys."""
    extra = extra_of(note) if isinstance(note, msgspec.Meta | inspect.Metadata) else {}
    return {key: each for key, each in extra.items() if isinstance(each, Constraints)}


def annotated(hint: Any, notes: list[Any]) -> Any:
    """Make a type with this metadata. Notes that cannot be hashed, such as some predicates, are
    dropped, since types are looked up in dicts."""
    kept = [*filter(_is_hashable, notes)]
    return cast(Any, Annotated)[(hint, *kept)] if kept else hint


def _is_hashable(note: object) -> bool:
    try:
        hash(note)
    except TypeError:
        return False
    return True


def _options(notes: Iterable[Any]) -> Iterator[tuple[str, Any]]:
    """Yield the name and the bound of each option that the two libraries have put in these
    notes."""
    for note in notes:
        name = note.__class__.__name__
        library = note.__class__.__module__.partition(".")[0]
        # A group, such as `Interval`, iterates over the constraints that it stands for.
        if getattr(note, "__is_annotated_types_grouped_metadata__", False) is True:
            yield from _options(note)
        elif library not in CONSTRAINT_LIBRARIES or (name == "Timezone" and note.tz is ...):
            continue
        elif name == "FieldInfo":  # pydantic's `Field(...)`.
            yield from _options(note.metadata)
        elif name == "Predicate":
            yield "predicate", note.func
        elif name == "_PydanticGeneralMetadata":
            # This holds pydantic's own options, such as `pattern`, as attributes.
            for option, bound in cast(dict[str, Any], note.__dict__).items():
                if bound is not None:
                    yield option, bound
        else:
            # A simple constraint keeps its bound under the option's name, as in `Gt(0).gt`. An
            # unknown one is reported by the name of its class.
            known = (option for option in (*TESTS, *HARMLESS) if hasattr(note, option))
            option = next(known, name)
            yield option, getattr(note, option, None)


class Member(NamedTuple):
    """One alternative of a union, or a type that is no union, with the constraints that apply to it.
    `info` is msgspec's description of the type."""

    info: inspect.Type
    constraints: tuple[Constraints, ...]


def extra_of(info: inspect.Type | msgspec.Meta) -> dict[str, Any]:
    """Return what the `msgspec.Meta` notes on a type hold as `extra`."""
    return getattr(info, "extra", None) or {}


def members(info: inspect.Type, outer: tuple[Constraints, ...] = ()) -> list[Member]:
    """Return the alternatives of a union, or else just the type. `outer` has the constraints that
    were written around the type, which apply to each alternative except None."""
    if isinstance(info, inspect.Metadata):
        outer = (*outer, *constraints_in(info).values())
    info = expanded(info)
    if isinstance(info, inspect.UnionType):
        return [member for inner in info.types for member in members(inner, outer)]
    return [Member(info, () if isinstance(info, inspect.NoneType) else outer)]


def all_members(
    info: inspect.Type, is_opaque: Callable[[inspect.Type], bool] = lambda _: False
) -> Iterator[Member]:
    """Yield the members of a type and of every type inside it. Opaque types are not searched."""
    waiting, seen = [info], set[object]()
    while waiting:
        for member in members(waiting.pop()):
            yield member
            cls = member.info.cls if isinstance(member.info, inspect.DataclassType) else None
            if (cls is None or cls not in seen) and not is_opaque(member.info):
                seen.add(cls)
                waiting += parts_of(member.info)


def _tests(member: Member, with_limits: bool, with_nested: bool) -> list[Constraint]:
    """Return the constraints of one member that are to be checked."""
    counted = (group for group in member.constraints if with_nested or not group.is_nested)
    tests = [test for constraints in counted for test in constraints.tests]
    return tests + _limits(member.info) if with_limits else tests


def _all_of(constraints: list[Constraint], check_parts: Check | None = None) -> Check:
    """Make a check that runs the tests in turn, and then `check_parts` on the value. None always
    passes."""
    tests = [
        (TESTS[constraint.name][0], constraint.bound, constraint) for constraint in constraints
    ]

    def check(value: Any) -> str | None:
        if value is None:
            return None
        for test, bound, constraint in tests:
            try:
                if test(value, bound):
                    continue
            except TypeError, ValueError, AttributeError, ArithmeticError:
                pass  # The value is NaN, or of another type.
            return constraint.complaint(value)
        return check_parts and check_parts(value)

    return check


def _by_member(choices: list[Member], checks: list[Check | None]) -> Check:
    """Make a check for a union, which runs the check of the alternative that a value belongs to, or
    will be converted to.

    `checks` has the check of each of the `choices`, or None where there is nothing to check. The
    alternative is the first of these that fits:

    1. A Literal with that value.
    2. The value's class, or its nearest base.
    3. The class that a dict names by its tag (codec/unions.py).
    4. The alternative that is encoded as a map, or as an array, if the value is one.
    5. Whatever `_by_first_class` chooses.
    """
    by_first_class = _by_first_class(choices, checks)
    besides_none = [member for member in choices if not isinstance(member.info, inspect.NoneType)]
    if len(besides_none) == 1:
        return by_first_class
    literals: list[tuple[tuple[Any, ...], Check | None]] = []
    by_class: dict[type, Check | None] = {}
    by_tag: dict[object, Check | None] = {}
    by_group: dict[object, Check | None] = {}  # By the kind of encoding, such as "map" or "array".
    for (info, _), check in zip(choices, checks, strict=True):
        if isinstance(info, inspect.LiteralType):
            literals.append((info.values, check))
            continue
        declared = class_of_values(info)
        cls = get_origin(declared) or declared
        by_class[cls] = by_tag[tag_of(cls)] = check
        by_group["map" if cls is Table else BY_INFO[type(info)].group] = check

    def check_member(value: Any) -> str | None:
        cls: type = value.__class__
        for constants, check in literals:
            if any(constant.__class__ is cls and constant == value for constant in constants):
                return check and check(value)
        base = cls if cls in by_class else _nearest_base(cls, by_class)
        if base is not None:
            check = by_class[base]
        elif issubclass(cls, dict) and type(tag := value.get(TAG)) is str and tag in by_tag:
            check = by_tag[tag]
        elif issubclass(cls, MAPPINGS) or is_record(value.__class__):
            check = by_group.get("map")
        elif issubclass(cls, ARRAYS):
            check = by_group.get("array")
        else:
            check = by_first_class
        return check and check(value)

    return check_member


def _nearest_base(cls: type, among: dict[type, Any]) -> type | None:
    return next((base for base in cls.__mro__ if base in among), None)


def _by_first_class(choices: list[Member], checks: list[Check | None]) -> Check:
    """Make a check for a union, which runs the check of the first alternative that a value is an
    instance of. If there is none, it runs the check of a float or a Decimal, which an integer may
    stand for."""
    pairs = [
        (class_of_values(member.info), check)
        for member, check in zip(choices, checks, strict=True)
        if not isinstance(member.info, inspect.NoneType)
    ]

    if len(pairs) == 1:
        _, only_check = pairs[0]
        if only_check:
            return only_check
    numeric_check = next((check for cls, check in pairs if cls in (float, Decimal)), None)

    def check_member(value: Any) -> str | None:
        if value is None:
            return None
        for cls, check in pairs:
            if isinstance(value, cls):
                return check and check(value)
        return numeric_check and numeric_check(value)

    return check_member


@lru_cache(CLASSES_MAX)
def checker(cls: type, with_limits: bool = False) -> Check | None:
    """Make a function that checks an instance at any depth, or return None if its class has no
    constraints. `with_limits` adds the limits of `msgspec.Meta`, for values that have not been
    decoded."""
    return _checkers(cls, with_limits)[0]


def checker_under(rules: Rules, cls: type, with_limits: bool = False) -> Check | None:
    """Return the `checker` that applies under the rules of a cluster version."""
    check, former_check = _checkers(cls, with_limits)
    if check is None or rules.nested_constraints_checked:
        return check
    return former_check if rules.constraints_checked else None


@lru_cache(CLASSES_MAX)
def _checkers(cls: type, with_limits: bool) -> tuple[Check | None, Check | None]:
    """Return the checkers with and without the nested constraints. Both are compiled at once, so
    that no handler has to."""
    if has_only_scalars(cls):
        return None, None
    info = inspect.type_info(cls)
    check = _Compiler(with_limits, with_nested=True).check(info)
    return check, check and _Compiler(with_limits, with_nested=False).check(info)


@attrs.define
class _Compiler:
    """Turns a type into nested functions that check its constraints."""

    with_limits: bool
    with_nested: bool
    _fields: dict[type, FieldChecks] = attrs.Factory(dict[type, FieldChecks])

    def check(self, info: inspect.Type) -> Check | None:
        """Return the check of a type, or None if it has no constraints at any depth."""
        if not any(
            _tests(member, self.with_limits, self.with_nested) for member in all_members(info)
        ):
            return None
        choices = members(info)
        besides_none = [
            choice for choice in choices if not isinstance(choice.info, inspect.NoneType)
        ]
        if len(besides_none) == 1:
            return self._member(besides_none[0])
        # Older cluster versions choose the alternative of a union in the simpler way.
        choose = _by_member if self.with_nested else _by_first_class
        return choose(choices, [self._member(member) for member in choices])

    def _member(self, member: Member) -> Check | None:
        """Return the check of one alternative: its own constraints, and then those of its items or
        fields."""
        info, tests = member.info, _tests(member, self.with_limits, self.with_nested)
        if not isinstance(info, inspect.DataclassType):
            inner = [self.check(part) for part in parts_of(info)]
            return _all_of(tests, _for_items(info, inner) if any(inner) else None)
        if (fields := self._fields.get(info.cls)) is None:
            # Register the list before filling it. If the class holds itself, the inner check then
            # shares this list, and the recursion ends.
            fields = self._fields[info.cls] = []
            checks = [(field.name, self.check(field.type)) for field in info.fields]
            fields += [(name, check) for name, check in checks if check]
        return _all_of(tests, _for_fields(fields, self._dict_test(info)))

    def _dict_test(self, info: inspect.Type) -> Callable[[object], bool] | None:
        """Return the test for whether a record's value is a dict, whose fields are then its
        items."""
        if type(info) is TypedDictType:
            return lambda value: hasattr(value, "get")
        return dict.__instancecheck__ if self.with_nested else None


def _for_fields(fields: FieldChecks, dict_test: Callable[[object], bool] | None) -> Check:
    """Make the check of a record's fields. If `dict_test` is true of a value, a dict stands for the
    record, and the fields are read as its items."""

    def check_fields(record: Any) -> str | None:
        is_dict = dict_test and dict_test(record)
        for name, check in fields:
            if problem := check(record.get(name) if is_dict else getattr(record, name, None)):
                return f".{name}{problem}"
        return None

    return check_fields


def _for_items(info: inspect.Type, checks: list[Check | None]) -> Check:
    """Make the check of a container's items. A value of the wrong type passes, since the type
    checks refuse it."""
    # `checks` has one for each position of a fixed tuple, for the key and the value of a mapping,
    # or else a single one for all items.
    check_key, check_value = checks[0], checks[-1]
    item_checks = checks if isinstance(info, inspect.TupleType) else repeat(checks[0])

    def check_items(container: Any) -> str | None:
        if issubclass(container.__class__, MAPPINGS):
            for key, item in [*container.items()]:
                problem = check_key and check_key(key)
                if problem and RUNNING_ENTRY.rules.access_offered:
                    return f"[a key]{problem}"  # A wrong value is not quoted, as it may be secret.
                if not problem and check_value:
                    problem = check_value(item)
                if problem:
                    return f"[{shown(key)}]{problem}"
        elif hasattr(container, "__len__"):
            for number, item, check in zip(range(len(container)), container, item_checks):  # noqa: B905 - A keyword is slow.
                if check and (problem := check(item)):
                    return f"[{shown(number)}]{problem}"
        return None

    return check_items


class StateCheck:
    """The constraints on one field or item in the state, which check_value.c calls for each value
    written.

    A failed check knows the value, but not where in the actor it is. So after a wrong write, the
    whole actor is checked again, to find the path for the error. The actor may also hold older
    values that violate some other constraint, which must not be blamed. That search therefore
    applies only the constraints that `searching` selects.
    """

    violated: ClassVar[StateCheck | None] = None
    """The check that failed last."""
    culprits: ClassVar[list[object]] = []
    """The value that a search has found, if any. It may be a key on its own path."""
    _sought: ClassVar[Callable[[StateCheck], bool] | None] = None

    def __init__(self, choices: list[Member]) -> None:
        def checks(with_nested: bool) -> list[Check | None]:
            tests = (_tests(member, False, with_nested) for member in choices)
            return [_all_of(of_member) if of_member else None for of_member in tests]

        self._check = _by_member(choices, checks(with_nested=True))
        self._former_check = _by_first_class(choices, checks(with_nested=False))

    def __call__(self, value: object, is_whole: bool) -> None:
        """Raise ValueError if a value violates a constraint. `is_whole` says that a whole actor is
        being checked."""
        if RUNNING_ENTRY.rules.nested_constraints_checked:
            check = self._check
        elif RUNNING_ENTRY.rules.constraints_checked:
            check = self._former_check
        else:
            return
        if is_whole:
            is_sought = StateCheck._sought and StateCheck._sought(self)
            if not is_sought:
                return
        if problem := check(value):
            StateCheck.violated = self
            StateCheck.culprits = [value] if is_whole else []
            raise ValueError(f"it{problem}")

    @staticmethod
    @contextmanager
    def searching(sought: Callable[[StateCheck], bool]) -> Generator[None]:
        """Apply the constraints for which `sought` is true in checks of whole actors."""
        StateCheck._sought = sought
        try:
            yield
        finally:
            StateCheck._sought = StateCheck.violated = None
            StateCheck.culprits = []
