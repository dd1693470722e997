"""Converts Python values to Arrow arrays, by their declared type.

`leftfold sql` loads the state into Arrow tables, on which DuckDB runs the user's *statement*.
`Needs` (statement.py) says which columns that statement reads, and whether it computes with them or
only lists them. Types are described by `msgspec.inspect`, imported as `info`.

A number stays a number wherever the statement may compute with it. A type that SQL lacks, such as a
union, becomes JSON. A value that is not of its declared type, as a quarantined actor may hold,
becomes NULL. Whatever may make the result wrong is reported as a *flaw*, which fails the statement
unless the user passes --accept-inexact.

A DECIMAL column has one number of decimal places, so 9.5 beside 0.125 is *padded* to 9.500.
stored_places.py explains when that matters, and how it is avoided.

`Converter.array` is the center: it converts all values of one column at once, by their type.
Scalars go to CONVERTERS, or to `_decimals`. For lists, dicts and records, it flattens the parts of
all values into columns of their own, and calls itself for those. Anything else becomes JSON.
"""

import math
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from itertools import accumulate, chain
from types import NoneType
from typing import Any, cast, get_origin
from uuid import UUID

from attrs import define, evolve, field
from msgspec import inspect as info

from ...actors.codec.cells import PlaceOf, unfolded_cells, within
from ...actors.codec.containers import NamedTupleType
from ...actors.codec.field_types import scalar_class
from ...actors.codec.json_values import STATE, encode_json
from ...actors.codec.set_order import in_order
from ...actors.codec.unfolding import key_text
from ...actors.fields.constraints import all_members
from ...actors.table import Table
from .declared_types import JSON, attribute, common_type, simplified
from .names import Names
from .numbers import DIGITS_MAX, Array, exact_decimals, floats, integers, pa, rounded_decimals
from .runner import Column
from .statement import EVERYTHING, Needs
from .stored_places import marked, places_differ

NUMBERS = frozenset((int, float, Decimal))


def strings(values: Sequence[str | None]) -> Array:
    """A VARCHAR column. Lone surrogates, which UTF-8 cannot hold, are escaped."""
    try:
        return pa.array(values, pa.large_string())
    except UnicodeEncodeError:
        escaped = [value and value.encode("utf-8", "backslashreplace") for value in values]
        return pa.array(escaped, pa.large_string())


def json_strings(values: Sequence[bytes | None]) -> Array:
    """A JSON column of encoded values."""
    storage = pa.array(values, pa.large_string())
    return pa.ExtensionArray.from_storage(pa.json_(pa.large_string()), storage)


def _uuids(values: Sequence[UUID | None]) -> Array:
    return pa.array([value and value.bytes for value in values], pa.uuid())


def _datetimes(values: Sequence[datetime | None]) -> Array:
    awareness = {value.tzinfo is not None for value in values if value is not None}
    has_aware, has_naive = True in awareness, False in awareness
    if has_aware and has_naive:  # No timestamp type holds both without guessing a zone.
        return strings([value and value.isoformat() for value in values])
    return pa.array(values, pa.timestamp("us", None if has_naive else "UTC"))


def _timedeltas(values: Sequence[timedelta | None]) -> Array:
    try:
        return pa.array(values, pa.duration("us"))
    except OverflowError, pa.ArrowInvalid:  # Beyond 292,000 years, days are counted apart.
        parts = [
            None
            if value is None
            else (0, value.days, value.seconds * 10**9 + value.microseconds * 1000)
            for value in values
        ]
        return pa.array(parts, pa.month_day_nano_interval())


def _plain(arrow_type: object) -> Callable[[Sequence[Any]], Array]:
    return lambda values: pa.array(values, arrow_type)


CONVERTERS: dict[str, Callable[[Sequence[Any]], Array]] = {
    "bool": _plain(pa.bool_()),
    "int": integers,
    "float": floats,
    "str": strings,
    "bytes": _plain(pa.large_binary()),
    "date": _plain(pa.date32()),
    "datetime": _datetimes,
    "time": _plain(pa.time64("us")),
    "timedelta": _timedeltas,
    "UUID": _uuids,
    "ZoneInfo": lambda zones: strings([zone and zone.key for zone in zones]),
}
"""The converter for each scalar type, by name. Two are missing: a Decimal's column depends on the
statement, and a field of type None becomes JSON.
"""


@define
class Converter:
    """Makes the arrays that a statement needs, and collects what the user should know about them.

    `column`, `of_field` and `of_items` work on copies of the converter that have other settings.
    All copies share the lists `notes`, `padded` and `flaws`.
    """

    needs: Needs = EVERYTHING
    notes: list[str] = field(factory=list[str])
    is_computed: bool = True
    """Whether the statement may do more with these values than list them."""
    keeps_places: bool = False
    """Whether a Decimal should reach the result with its own number of places."""
    padded: list[str] = field(factory=list[str])
    """The columns that should have kept their places, but that the statement computes with."""
    flaws: list[str] = field(factory=list[str])
    """Why the result may be wrong. `notes` are about results that are right."""
    needs_numbers: bool = True
    """Whether the statement may compute with these values without casting them. This refines
    `is_computed`: a statement that casts the values first can just as well be given text."""
    place_of: PlaceOf = lambda position: ""
    """Takes a value's position in the array, and returns the path to that value within its actor,
    such as `orders[3].price`.
    """

    def column(
        self,
        name: str,
        kind: info.Type,
        values: Sequence[Any],
        label: str,
        outer: tuple[type, ...] = (),
    ) -> Array:
        """Convert the values of the table column `name`, as the statement's use of it requires."""
        is_computed = self.needs.computes_with(name)
        needs_numbers = self.needs.needs_as_number(name)
        converter = evolve(self, is_computed=is_computed, needs_numbers=needs_numbers)
        return converter.array(kind, values, label, outer)

    def of_field(self, name: str) -> Converter:
        """Return a converter for one field of these values."""
        return evolve(self, place_of=within(self.place_of, name))

    def of_items(self, containers: Sequence[Any], keys: Sequence[Any] | None = None) -> Converter:
        """Return a converter for the items of all these containers, taken as one flat column. For
        dicts, `keys` has the key of each item. The items of lists are named by their positions.
        """
        starts = _starts(containers)

        def place_of(position: int) -> str:
            holder = bisect_right(starts, position) - 1
            key = position - starts[holder] if keys is None else keys[position]
            return f"{self.place_of(holder)}[{key_text(key)}]"

        return evolve(self, place_of=place_of)

    def names(self) -> Names:
        """A new namespace."""
        return Names(self.needs, self.notes)

    def array(
        self, kind: info.Type, values: Sequence[Any], label: str, outer: tuple[type, ...] = ()
    ) -> Array:
        """Convert values of the declared type `kind` to one Arrow array.

        `label` names the column in notes. `outer` has the classes that enclose these values. A
        class that encloses itself becomes JSON, since a STRUCT cannot be recursive.
        """
        kind = simplified(kind)
        cls = scalar_class(kind)
        if cls is Decimal:
            return self._decimals(self.checked(values, (Decimal,), label), label)
        if cls is not None and cls is not NoneType:
            classes = (float, int) if cls is float else (cls,)
            with suppress(OverflowError):  # Older rules let a float field hold a huge int.
                return CONVERTERS[cls.__name__](self.checked(values, classes, label))
        match kind:
            case info.UnionType() if self.is_computed and _holds_only_numbers(kind):
                return self._mixed_numbers(self.checked(values, (*NUMBERS,), label), label)
            case info.EnumType():
                members = self.checked(values, (kind.cls,), label)
                value_type = common_type(member.value for member in kind.cls)
                return self.array(value_type, attribute(members, "value"), label)
            case info.SetType() | info.FrozenSetType():
                sets = self.checked(values, (set, frozenset), label)
                ordered = [None if value is None else in_order(list(value)) for value in sets]
                return self.array(info.ListType(kind.item_type), ordered, label, outer)
            case info.ListType() | info.VarTupleType():
                lists = self.checked(values, (list, tuple, deque), label)
                flat = list(chain.from_iterable(filter(None, lists)))
                items = self.of_items(lists).array(kind.item_type, flat, label, outer)
                return pa.ListArray.from_arrays(_offsets(lists), items, mask=_nulls(lists))
            case info.DictType():
                dicts = self.checked(values, (dict, Table), label)
                maps = self._maps(kind, dicts, label, outer)
                if maps is not None:  # Otherwise the dicts fall through to JSON.
                    return maps
            case info.DataclassType() if kind.fields and kind.cls not in outer:
                records = self.checked(values, (get_origin(kind.cls) or kind.cls,), label)
                outer = (*outer, kind.cls)
                names = self.names().fields([declared.name for declared in kind.fields], label)
                arrays = [
                    self.of_field(declared.name).array(
                        declared.type,
                        attribute(records, declared.name),
                        f"{label}.{declared.name}",
                        outer,
                    )
                    for declared in kind.fields
                ]
                return pa.StructArray.from_arrays(arrays, names, mask=_nulls(records))
            case _:
                pass
        self.check_unsorted(label.rpartition(".")[2], label)
        # Any other column is JSON text. `unfolded_cells` turns each value into a tree of plain
        # values, guided by its declared type. The kind `JSON` is no such guide, since it may have
        # replaced a type that SQL cannot represent.
        declared = None if kind is JSON else kind
        cells = unfolded_cells(values, declared, self.place_of)
        return json_strings([None if cell is None else encode_json(cell, STATE) for cell in cells])

    def _maps(
        self, kind: info.DictType, dicts: Sequence[Any], label: str, outer: tuple[type, ...]
    ) -> Array | None:
        """Convert dicts to a MAP column. Return None if a key is NULL or NaN, which a MAP cannot
        have.
        """
        flat_keys, flat_values = items_of(dicts)
        # A key with a named tuple in it would become a struct, which cannot be a key in JSON
        # output, so it is stored as JSON.
        key_parts = (member.info for member in all_members(kind.key_type))
        has_named_tuple = any(isinstance(part, NamedTupleType) for part in key_parts)
        key_type = JSON if has_named_tuple else kind.key_type
        # The keys of a MAP must stay distinct, so they are converted as if the statement only
        # listed them, which never rounds them. But listed Decimals that keep their places travel as
        # text. So `keeps_places` is turned off if the statement really does compute with them.
        keeps_places = self.keeps_places and not self.is_computed
        key_converter = evolve(self, is_computed=False, keeps_places=keeps_places)
        keys = key_converter.array(key_type, flat_keys, label, outer)
        value_converter = self.of_items(dicts, flat_keys)
        items = value_converter.array(kind.value_type, flat_values, label, outer)
        if keys.null_count or _has_nan(keys):
            return None
        return pa.MapArray.from_arrays(_offsets(dicts), keys, items, mask=_nulls(dicts))

    def check_unsorted(self, name: str, label: str) -> None:
        """Report a flaw if the statement sorts this JSON column, where 9 comes after 10."""
        if name.lower() in self.needs.sorted:
            self.flaws.append(
                f"{label} is JSON, which SQL sorts as text. Cast what you sort by, as with ::bigint, "
                "::double or ::varchar."
            )

    def check_padded(self, result: Sequence[Column]) -> None:
        """Warn if a result with these columns could put padded Decimals into the state.

        A result with a key column can be fed to `leftfold set`, which writes its values to
        actors. A DECIMAL column pads all values to the same number of places, so 1.5 might be
        stored as 1.500."""
        has_key = any(column.name in ("key", "_key") for column in result)
        if has_key and any("DECIMAL(" in column.type for column in result):
            self.notes += (
                f"This statement sees all values of {label} with the same number of places, and "
                "`leftfold set` would store them so. To keep each value's own, select the column "
                "by its name, straight from its table."
                for label in self.padded
            )

    def _decimals(self, values: Sequence[Decimal | None], label: str) -> Array:
        """Convert Decimals exactly if one DECIMAL holds them all. Otherwise use text if the
        statement does not need them as numbers, or else round them and report a flaw.
        """
        if (exact := exact_decimals(values)) is not None:
            if self.keeps_places and places_differ(values):
                if not self.is_computed:
                    return marked(values)  # They travel as text, and are shown as Decimals.
                self.padded.append(label)
            return exact
        cause = f"{label} holds values that do not fit in one DECIMAL of {DIGITS_MAX} digits"
        if not (self.is_computed and self.needs_numbers):
            self.notes.append(f"{cause}, so they are listed exactly, as text.")
            return strings([None if value is None else str(value) for value in values])
        rounded, type_name = rounded_decimals(values)
        name = label.rpartition(".")[2]
        self.flaws.append(
            f"{cause}, so this statement sees them rounded to {type_name}. To round them on purpose, "
            f"write {name}::{type_name.lower()} wherever it uses them."
        )
        return rounded

    def _mixed_numbers(self, values: Sequence[float | Decimal | None], label: str) -> Array:
        """Convert the values of a union such as `int | float` to the simplest numeric type that
        holds them all.
        """
        types = set(map(type, values))
        if types <= {int, bool, NoneType}:
            return integers(cast(Sequence[int | None], values))
        # A float holds integers exactly only up to 2**53.
        has_long_integer = any(abs(value) > 2**53 for value in values if isinstance(value, int))
        if Decimal not in types and not has_long_integer:
            return floats(values)
        exact = [Decimal(repr(value)) if type(value) is float else value for value in values]
        return self._decimals([None if value is None else Decimal(value) for value in exact], label)

    def checked(
        self, values: Sequence[Any], classes: tuple[type, ...], label: str
    ) -> Sequence[Any]:
        """Return the values, with None replacing any that are not of these classes."""
        wrong = {cls for cls in set(map(type, values)) if not issubclass(cls, (*classes, NoneType))}
        if not wrong:
            return values
        names = ", ".join(sorted(cls.__name__ for cls in wrong))
        self.flaws.append(f"{label} holds values of an undeclared type ({names}); they are NULL.")
        return [None if type(value) in wrong else value for value in values]


def _holds_only_numbers(union: info.UnionType) -> bool:
    return NUMBERS.issuperset(scalar_class(simplified(member)) for member in union.types)


def _has_nan(keys: Array) -> bool:
    """Whether any of these keys is NaN. A dict can have several such keys."""
    return keys.type == pa.float64() and any(map(math.isnan, keys.to_pylist()))


def items_of(dicts: Sequence[Any]) -> tuple[list[Any], list[Any]]:
    """The keys and the values of all these dicts, some of which may be None."""
    present = [mapping for mapping in dicts if mapping]
    keys = list(chain.from_iterable(mapping.keys() for mapping in present))
    return keys, list(chain.from_iterable(mapping.values() for mapping in present))


def _starts(containers: Sequence[Any]) -> list[int]:
    """Return the position of each container's first item among the items of all, and then their
    total.
    """
    return list(accumulate((len(container or ()) for container in containers), initial=0))


def _offsets(containers: Sequence[Any]) -> Array:
    return pa.array(_starts(containers), pa.int32())


def _nulls(values: Sequence[Any]) -> Array:
    return pa.array([value is None for value in values], pa.bool_())
