"""Describes what the actors of a simulated history hold, and what kind of state each is in.

A *fact* is a short string that many states share, such as ".loans[].fine: 0". It begins with the
path to a value, in which "[]" stands for the items of a collection. The search tells states apart
only by their facts. The coarse facts, such as a number's sign, are an actor's *outline*, and the
set of them is its *kind*. Finer facts, such as a list's length, are its *details*.

`Surveyor.describe` walks through an actor's fields with `_visit`, which notes each scalar and each
collection. It relies on `Code`, an analysis of the app's handlers (app_code.py), to leave out
differences that cannot matter: `Code` knows which constants the handlers mention, which fields
they read, and what they compare each field with.

Nothing here depends on the hash seed.
"""

from bisect import bisect
from collections import deque
from collections.abc import Hashable, Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import islice
from typing import Any, cast
from uuid import UUID

from attrs import define

from ..codec.unfolding import encode_unfolded
from .app_code import Code, as_moment
from .source import fields_of, is_record

ITEMS_MAX = 12
"""The most items of one collection that are surveyed."""
DEPTH_MAX = 6
COUNT_MAX = 4
"""Collections with at least this many items have the same facts, unless the code compares their
length."""
DISTANCE_MAX = 12
"""If the code compares a count with a constant of at most this size, each value up to the constant
is a fact of its own, such as "is 3 short of 5"."""
REMEMBERED_MAX = 4_096
"""How many descriptions are cached. They are often reused, since most histories begin by repeating
an earlier one."""
NUMBERS = (int, float, Decimal)
ID_TYPES = (str, int, bytes, UUID)
SCALARS = frozenset((*NUMBERS, *ID_TYPES, datetime, date, timedelta))
COLLECTIONS = (list, dict, set, tuple, deque, frozenset, Mapping)

Kind = frozenset[str]


@define(eq=False)
class Description:
    """The description of one actor at one moment. Dicts whose values are None serve as ordered
    sets."""

    outline: dict[str, None]
    """The coarse facts, whose combination is the actor's kind."""
    details: dict[str, None]
    """The finer facts, which do not change the actor's kind."""
    values: dict[type, dict[str, list[Any]]]
    """The actor's scalars, by type and by the path to them."""
    roles: dict[Any, dict[str, None]]
    """The roles of each scalar: the paths at which the actor holds it. If the scalar identifies an
    item of a collection, the item's outline is among its roles too."""
    sizes: dict[str, Any]
    """The numbers and lengths that the code compares, by the name of their field."""
    promises: dict[str, float]
    """A cache of each command's *promise* for this actor: how likely guidance.py thinks it is to
    reveal something new."""
    repeats: dict[tuple[str, Kind], float]
    """How often each command has been sent to the actor, by the kind that it had then."""
    kind: Kind = frozenset()
    facts: tuple[str, ...] = ()
    """The outline and the details together."""
    content: Hashable = None
    """A value that is equal for actors with the same fields, timers and effects."""
    pending: Sequence[str] = ()
    """The names of the actor's timers and effects."""

    @property
    def is_dated(self) -> bool:
        """Whether the actor's facts may change as time passes."""
        return datetime in self.values or date in self.values


ABSENT = Description({}, {}, {}, {}, {}, {}, {}, kind=frozenset(["absent"]), facts=("absent",))
"""The description of an actor that does not exist."""


class Surveyor:
    """Describes the actors of one App."""

    def __init__(self, code: Code) -> None:
        self.code = code
        self._known: dict[Hashable, Description] = {}
        """The cached descriptions, by the actor's content."""
        self._words = frozenset(code.constants[str])
        self._durations = code.constants[timedelta]
        self._comparisons = code.comparisons()
        """For each field, the other names and the integers that the code may compare it with."""
        self._fields: dict[type, list[str]] = {}
        self._kinds: dict[Kind, Kind] = {}
        """The interned kinds: one object for each, so that comparing two is quick."""
        self._now = datetime.min

    def describe(self, actor: object, pending: Sequence[str], now: datetime) -> Description:
        """Describe an actor. `pending` names its timers and effects."""
        content = type(actor), encode_unfolded(actor), *pending
        # The description of an actor that holds dates is valid only at one time, so its key in the
        # cache includes `now`.
        known = self._known.get(content) or self._known.get((content, now))
        if known is None:
            if len(self._known) == REMEMBERED_MAX:
                self._known.clear()
            known = self._describe(actor, pending, now)
            self._known[(content, now) if known.is_dated else content] = known
        # Actors with the same content share their facts, but each gets its own `promises` and
        # `repeats`.
        shared = known.outline, known.details, known.values, known.roles, known.sizes
        return Description(*shared, {}, {}, known.kind, known.facts, content, pending)

    def _describe(self, actor: object, pending: Sequence[str], now: datetime) -> Description:
        self._now = now
        described = Description({}, {}, {}, {}, {}, {}, {})
        # That a timer or an effect is pending is a coarse fact. Whether there is one or several is
        # a detail.
        for name in dict.fromkeys(pending):
            count = min(pending.count(name), 2)
            described.outline[name] = None
            described.details[f"{name}: {count}"] = None
        self._visit(actor, "", described, described.outline, DEPTH_MAX)
        kind = frozenset((type(actor).__qualname__, *described.outline))
        described.kind = self._kinds.setdefault(kind, kind)
        described.facts = (*described.outline, *described.details)
        return described

    def compare(self, sizes: Mapping[str, Any], other_sizes: Mapping[str, Any]) -> list[str]:
        """Return facts about how the numbers of two actors compare, or those of an argument and an
        actor. Only pairs of names that the code compares are considered."""
        return [
            f"{name} {_distance(size, other_sizes[operand], operand)}"
            for name, size in sizes.items()
            for operand in self._comparisons.get(name, ())
            if isinstance(operand, str) and other_sizes.get(operand) and _size_of(size)
        ]

    def _visit(
        self, value: Any, path: str, into: Description, outline: dict[str, None], depth: int
    ) -> None:
        """Add the values and the facts of `value`, which lies at `path`, to a description. Coarse
        facts go to `outline`, which may be that of an enclosing item. `depth` is how many more
        levels of collections and records may be entered."""
        cls: type = value.__class__
        if cls in SCALARS:
            if cls is Decimal and not value.is_finite():
                return
            into.values.setdefault(cls, {}).setdefault(path, []).append(value)
            into.roles.setdefault(value, {})[path] = None
            if isinstance(value, date):
                self._visit_moment(value, path, into, outline)
            elif cls is not str or self._is_read(path):
                outline[f"{path}: {self._class_of(value)}"] = None
        elif value is None or cls is bool or isinstance(value, Enum):
            outline[f"{path}: {value}"] = None
        elif not depth:
            return
        elif not (names := self._fields_of(cls)) and isinstance(value, COLLECTIONS):
            items = cast(Any, value)
            outline[f"{path}: {'some' if items else 'empty'}"] = None
            into.details[f"{path}: {min(len(items), COUNT_MAX)} items"] = None
            if items:
                self._visit_items(items, path, into, outline, depth - 1)
        else:
            sizes: dict[str, Any] = {}
            for name in names:
                item: Any = getattr(value, name, None)
                self._visit(item, f"{path}.{name}", into, outline, depth - 1)
                if name in self._comparisons and (size := _size_of(item)) is not None:
                    sizes[name] = size
            into.sizes |= sizes
            self._note_comparisons(sizes, path, into, outline)

    def _note_comparisons(
        self, sizes: dict[str, Any], path: str, into: Description, outline: dict[str, None]
    ) -> None:
        """Note how the fields of one record compare with the constants and the sibling fields that
        the code compares them with. Being exactly at a limit is a coarse fact. Zeros are skipped,
        since the outline already says that a number is zero or a collection is empty."""
        for name, size in sizes.items():
            for operand in self._comparisons[name]:
                limit = operand if type(operand) is int else sizes.get(str(operand))
                if limit and size:
                    facts = outline if size == limit else into.details
                    facts[f"{path}.{name} {_distance(size, limit, operand)}"] = None

    def _visit_items(
        self, items: Any, path: str, into: Description, outline: dict[str, None], depth: int
    ) -> None:
        """Survey the last items of a collection. An item is identified by itself, by its key or by
        its first field, and that id gets the item's outline as its roles."""
        is_mapping = hasattr(items, "keys")
        # Only a set has `isdisjoint`. It is sorted, since its order depends on the hash seed.
        ordered = sorted(items, key=encode_unfolded) if hasattr(items, "isdisjoint") else items
        for item in islice(ordered, max(0, len(items) - ITEMS_MAX), None):
            item_outline: dict[str, None] = {}
            self._visit(item, f"{path}[]", into, item_outline, depth)
            item_id: Any = item
            if is_mapping:
                self._visit(items[item], f"{path}[].value", into, item_outline, depth)
            elif names := self._fields_of(item.__class__):
                item_id = getattr(item, names[0], None)
            outline.update(item_outline)
            if item_id.__class__ in ID_TYPES and item_id in into.roles:
                into.roles[item_id].update(item_outline)

    def _visit_moment(
        self, moment: date, path: str, into: Description, outline: dict[str, None]
    ) -> None:
        """Note whether a date lies in the future, and how far it is from now. The distance is given
        as the number of the code's constant durations that are no longer than it."""
        now: Any = self._now.date()
        if isinstance(moment, datetime):
            moment, now = as_moment(moment), self._now
        distance = bisect(self._durations, abs(cast(timedelta, moment - now)))
        outline[f"{path}: {'future' if moment > now else 'reached'}"] = None
        into.details[f"{path}: {moment > now, moment < now, distance}"] = None

    def _is_read(self, path: str) -> bool:
        """Return whether any handler may read the string at this path. A name or a street that
        handlers only store should not make another kind of state."""
        field = path.rpartition(".")[2].rstrip("[]")
        return path.endswith("[].value") or field in self.code.attributes_read

    def _class_of(self, value: Any) -> object:
        """Return the coarse class of a scalar: a number's sign, a string itself if the code
        mentions it, or else the value's truth."""
        if type(value) is str:
            return repr(value) if value in self._words else bool(value)
        if type(value) in NUMBERS:
            return (value > 0) - (value < 0)
        return bool(value)

    def _fields_of(self, cls: type) -> list[str]:
        if cls not in self._fields:
            self._fields[cls] = [field.name for field in fields_of(cls)] if is_record(cls) else []
        return self._fields[cls]


def _size_of(value: Any) -> Any:
    """Return the number that a comparison with this value would probably use: the value itself, or
    its length. Return None if there is neither."""
    if type(value) is int:
        return value
    if type(value) in NUMBERS:
        return value if Decimal(value).is_finite() else None
    return len(value) if hasattr(value, "__len__") and type(value) is not str else None


def _distance(size: Any, limit: Any, operand: str | int) -> str:
    """Describe how `size` compares with `limit`, and how far below the limit it is if that is
    close. `operand` is the limit as the code writes it: a name or a constant."""
    if type(size) is int and type(limit) is int:
        is_small_constant = type(operand) is int and limit <= DISTANCE_MAX
        shortfall_max = DISTANCE_MAX if is_small_constant else 1
        if 0 <= limit - size <= shortfall_max:
            return f"is {limit - size} short of {operand}"
    if size > limit:
        return f"> {operand}"
    if size < limit:
        return f"< {operand}"
    return f"== {operand}"
