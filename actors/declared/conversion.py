"""Converts a value to its declared type, but only if no later command could tell the difference.

    self.price = 3  # In a `float` field. It is stored as 3.0, which equals 3.
    self.owner = str(some_uuid)  # In a `UUID` field. The command fails.

The second value would come back from a snapshot as a UUID, which does not equal the `str`, so a
later comparison or lookup would miss it. An instance of a subclass is a wrong value too, since
it would lose its fields and methods. The one exception is a whole field, where a list, a tuple
and a deque may stand for each other.

To convert a value, this module encodes and decodes it, as a snapshot would. It then walks the
value and the result side by side (`_pairs`), and judges each part whose class has changed.

`converter` makes the function that does this for one type. It refuses three kinds of conversion:

- A *loss* drops fields or behavior, as when a subclass becomes its base class (`loss_of`).
- A *mistake* turns an enum member or a record into an unrelated one (`mistake_of`).
- Any other change is refused if a later command could notice it (`check_unchanged`).

Each refusal is switched on by a rule of the cluster version, since old logs must replay with the
conversions that they were allowed.

`before` is a part of the written value, and `after` is that part after decoding. A *moment* is a
datetime, and `MOMENT` is its class. `KINDS` has the classes of the plain scalars.
"""

from collections import deque
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, time, timedelta
from enum import Enum
from functools import cache
from itertools import chain, repeat
from typing import Annotated, Any, Union, cast, get_args, get_origin

import msgspec
from msgspec import inspect

from .. import _native
from ..checks.notices.app_warnings import running_handler
from ..codec.datetimes import check_zone_is_kept, is_restored_as_it_is
from ..codec.integers import decoder, encode
from ..codec.message_codec import KINDS, MOMENT
from ..codec.records import field_names, generic_origin, is_record
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from ..table import Table
from .definitions import OTHER_VALUE

SEQUENCES, SETS, MAPPINGS = (list, tuple, deque), (set, frozenset), (dict, Table)
PLAIN_CONTAINERS = (list, tuple, *SETS, *MAPPINGS)


class Creation:
    """The actor class whose instance is being created, if any. Its defaults are adopted outside of
    the undo log, but still within a command, which a wrong default must fail."""

    actor: type | None = None


creation = Creation()
"""The only instance. The class is not used directly, since each write to a class would empty the
interpreter's caches for it."""


def takes_moments(hint: Any) -> bool:
    """Return whether this type accepts a datetime in UTC unchanged, unless it has `fold=1`."""
    return hint is MOMENT or (get_origin(hint) is Union and MOMENT in get_args(hint))


def zones_needed(info: inspect.Type) -> tuple[bool, ...]:
    """Return one flag for each datetime in a type, which says whether it must have a time zone.
    Datetimes inside of records are left out."""
    match info:
        case inspect.DateTimeType():
            return (bool(info.tz),)
        case inspect.Metadata():
            return zones_needed(info.type)
        case inspect.CollectionType():
            return zones_needed(info.item_type)
        case inspect.DictType():
            return zones_needed(info.key_type) + zones_needed(info.value_type)
        case inspect.TupleType(item_types=parts) | inspect.UnionType(types=parts):
            return tuple(chain.from_iterable(map(zones_needed, parts)))
        case _:
            return ()


def _bounded_integers(hint: Any) -> range:
    """Return the values of a bounded `int` type that fit into 64 bits. The range is empty for any
    other type."""
    match get_args(hint) if get_origin(hint) is Annotated else ():
        case [cls, msgspec.Meta(multiple_of=None) as meta] if cls is int:
            bounds: Any = meta
            if any(type(bound) is float for bound in (bounds.ge, bounds.gt, bounds.le, bounds.lt)):
                return range(0)
            starts = -(1 << 63), bounds.ge, None if bounds.gt is None else bounds.gt + 1
            stops = 1 << 63, bounds.lt, None if bounds.le is None else bounds.le + 1
            start = max(bound for bound in starts if bound is not None)
            return range(start, min(bound for bound in stops if bound is not None))
        case _:
            return range(0)


def converter(
    hint: Any,
    is_state: bool = True,
    *,
    is_field: bool = True,
    makes_floats: bool = False,
    needs_zone: bool = False,
    location: _native.Shape | None = None,
) -> Callable[[Any], Any]:
    """Make a function that returns a value as a snapshot would restore it, or raises TypeError. The
    function returns the value itself if a snapshot would not change it.

    `is_state` is false for a value that is not stored, such as a reply. Only mistakes are then
    refused. `is_field` is false for an item or a key of a container.

    With `makes_floats`, an integer of any size becomes a float. With `needs_zone`, a naive datetime
    is refused, even in an app that keeps zones. `location` is the shape of the location, which
    lets most values skip the search for a mistaken enum or record (`mistake_of`).
    """
    decode = cache(lambda: decoder(hint))  # Most types never need a decoder.
    datetime_class, takes_datetimes = cast(type[datetime], MOMENT), takes_moments(hint)
    allowed_integers = _bounded_integers(hint)

    def is_storable_datetime(value: Any) -> bool:
        """Return whether the value is a datetime that can be stored as it is."""
        if type(value) is not datetime_class:
            return False
        if value.tzinfo is not UTC:
            is_allowed = RUNNING_ENTRY.keeps_zones and not (needs_zone and value.tzinfo is None)
            return is_allowed and is_restored_as_it_is(value)
        return not (value.fold and RUNNING_ENTRY.rules.datetime_folds_dropped)

    def restored(value: Any) -> Any:
        """Return the value as a snapshot would restore it, without judging the difference."""
        if makes_floats and type(value) is int:
            return float(value)
        try:
            decoded = decode()(encode(value))
        except (msgspec.MsgspecError, TypeError, ValueError, OverflowError) as error:
            kind = type(value).__name__
            raise TypeError(f"{shown(value)}, of type {kind}, does not fit: {error}") from None
        if decoded.__class__ is time and any(
            getattr(side, "tzinfo", None) for side in (value, decoded)
        ):
            raise TypeError(f"{shown(value)} has a time zone: keep its name in another field")
        if type(decoded) is datetime_class and is_storable_datetime(decoded):
            return value if is_storable_datetime(value) else decoded
        if type(decoded) is datetime_class:
            if decoded.tzinfo is None:
                raise TypeError(f"{shown(value)} has no time zone: use context.now, or add tzinfo")
            return value if is_storable_datetime(value) else decoded.astimezone(UTC)
        is_same_scalar = type(value) in KINDS and type(decoded) is type(value)
        return value if is_same_scalar else decoded

    def convert(value: Any) -> Any:
        if type(value) is int and value in allowed_integers:
            return value
        if takes_datetimes and is_storable_datetime(value):
            return value
        stored = restored(value)
        if stored is value:
            return value
        may_be_mistaken = location is None or location.deviations(value) & OTHER_VALUE
        # A refusal fails the running command. Outside of a command, the value is only converted.
        if (is_state or may_be_mistaken) and (creation.actor or running_handler()):
            if is_state:
                _check_stored(value, stored, is_field=is_field)
            if may_be_mistaken:
                _refuse_mistaken(value, stored)
        return stored

    return convert


def _check_stored(value: Any, stored: Any, *, is_field: bool) -> None:
    """Raise TypeError if the running entry's rules do not let `value` be stored as `stored`."""
    if RUNNING_ENTRY.rules.values_unchanged:
        check_unchanged(value, stored, is_field=is_field)
    elif RUNNING_ENTRY.rules.lossy_values_refused:
        _check_lossless(value, stored)


def _refuse_mistaken(value: Any, stored: Any) -> None:
    if not RUNNING_ENTRY.rules.mistaken_values_refused:
        return
    for before, after in changes(value, stored):
        if mistake := mistake_of(before, after):
            raise TypeError(mistake)


def _check_lossless(value: Any, stored: Any) -> None:
    for before, after in changes(value, stored):
        if loss := loss_of(before, after):
            raise TypeError(f"{shown(before)} {loss}")


def check_unchanged(value: Any, stored: Any, *, is_field: bool) -> None:
    """Raise TypeError, with the remedy, if a later command could tell `value` from `stored`."""
    for before, after, is_whole_field in _pairs(value, stored, is_field):
        if before.__class__ is after.__class__:
            if before.__class__ is MOMENT and RUNNING_ENTRY.keeps_zones:
                check_zone_is_kept(before.tzinfo or UTC)
            elif before.__class__ is MOMENT and _is_local(before):
                raise TypeError(
                    f"a datetime in {before.tzinfo} would be stored in UTC, with another hour and "
                    "perhaps another date: store `value.astimezone(UTC)`, and convert it back for "
                    "local times and calendar arithmetic"
                )
        elif loss := loss_of(before, after):
            raise TypeError(f"{shown(before)} {loss}")
        elif not _stands_for(before, after, is_whole_field):
            raise TypeError(
                f"{shown(before)}, of type {before.__class__.__name__}, would be stored as the "
                f"{after.__class__.__name__} {shown(after)}, which does not equal it: convert it "
                "before you use it, or declare its own type"
            )


def _is_local(value: datetime) -> bool:
    """Return whether a datetime's zone ever differs from UTC. A zone with rules reports no offset
    without a date, and so counts as local."""
    try:
        return value.tzinfo is not None and value.tzinfo.utcoffset(None) != timedelta(0)
    except AttributeError, TypeError:
        return True


def _stands_for(before: Any, after: Any, is_whole_field: bool) -> bool:
    """Return whether a value may be stored as `after`, which has another class. The caller compares
    the parts of containers separately."""
    # The containers of one family may stand for each other.
    families = (SEQUENCES if is_whole_field else tuple, SETS, MAPPINGS)
    old_class, new_class = before.__class__, after.__class__
    if any(issubclass(old_class, family) and issubclass(new_class, family) for family in families):
        return True
    if is_record(before.__class__) or is_record(after.__class__):
        return False
    return before == after


def changes(value: Any, decoded: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each part of a value whose class decoding has changed, with its decoded form."""
    for before, after, _ in _pairs(value, decoded, True):
        if before.__class__ is not after.__class__:
            yield before, after


def _pairs(value: Any, decoded: Any, is_field: bool) -> Iterator[tuple[Any, Any, bool]]:
    """Yield each part of a value, its decoded form, and whether the part is a whole field."""
    waiting: list[tuple[Any, Any, bool]] = [(value, decoded, is_field)]
    while waiting:
        pair = waiting.pop()
        yield pair
        before, after, _ = pair
        old_class, new_class = before.__class__, after.__class__
        if old_class in KINDS:
            continue
        if isinstance(before, SEQUENCES) and isinstance(after, SEQUENCES):
            waiting += zip(cast(Any, before), cast(Any, after), repeat(False))
        elif isinstance(before, SETS) and isinstance(after, SETS):
            # Sets have no order, so pair their members in the order of their encodings.
            both_sets: Any = (before, after)
            waiting += zip(*(sorted(side, key=encode) for side in both_sets), repeat(False))
        elif (old_parts := _named_parts(before)) and (new_parts := _named_parts(after)):
            if is_record(old_class) or is_record(new_class):
                waiting += (
                    (old_parts[name], new_parts[name], True)
                    for name in old_parts
                    if name in new_parts
                )
            else:
                waiting += zip(old_parts.items(), new_parts.items(), repeat(False))


def _named_parts(value: Any) -> Any:
    """Return a mapping with the fields of a record or the entries of a dict, or None for any
    other value."""
    if is_record(value.__class__):
        return {name: getattr(value, name, None) for name in field_names(value.__class__)}
    return cast(Any, value) if isinstance(value, MAPPINGS) else None


def loss_of(before: Any, after: Any) -> str | None:
    """Describe what a value has lost by conversion to another class, with the remedy. Returns None
    if it has lost nothing."""
    old_class, new_class = before.__class__, after.__class__
    stored = f"is a {old_class.__name__}, and would be stored as a {new_class.__name__}"
    if is_record(new_class) and (parts := _named_parts(before)):
        dropped = [str(name) for name in parts if name not in field_names(new_class)]
        if dropped or issubclass(old_class, new_class):
            without = f" without {', '.join(dropped)}" if dropped else ""
            return f"{stored}{without}: declare `{new_class.__name__} | {old_class.__name__}`"
    elif has_own_behavior(before):
        return f"{stored}: declare its own type, or convert it with {new_class.__name__}()"
    return None


def mistake_of(before: object, after: object) -> str | None:
    """Describe how an enum member or a record has become an unrelated one, with the remedy, or
    return None. A class or a member of the same name is no mistake, and neither is a record that
    keeps only some of another's fields."""
    old_class, new_class = type(before), type(after)
    if isinstance(before, Enum) and isinstance(after, Enum) and not is_namesake(before, after):
        members = (
            f"{old_class.__name__}.{before.name} would become {new_class.__name__}.{after.name}"
        )
        return f"{members}: use a member of {new_class.__name__}"
    are_records = (
        is_record(old_class) and is_record(new_class) and _native.ActorBase not in old_class.__mro__
    )
    is_related = (
        old_class.__name__ == new_class.__name__
        or (generic_origin(new_class) or new_class) in old_class.__mro__
    )
    if (
        are_records
        and not is_related
        and set(field_names(old_class)) == set(field_names(new_class))
    ):
        new_name = new_class.__name__
        return f"a {old_class.__name__} would become a {new_name}: make a {new_name} of it"
    return None


def is_namesake(member: Enum, other: Enum) -> bool:
    """Return whether two members of different enums may stand for each other, because they have
    the same name, counting aliases, or their enums do."""
    if type(member).__name__ == type(other).__name__:
        return True
    name, other_name = member.name or "", other.name or ""
    is_alias = type(other).__members__.get(name) is other
    return name == other_name or is_alias or type(member).__members__.get(other_name) is member


def has_own_behavior(value: object) -> bool:
    """Return whether a value is a container of a special class, such as a Counter."""
    is_plain = value.__class__ in PLAIN_CONTAINERS
    return not is_plain and isinstance(value, (*SEQUENCES, *SETS, *MAPPINGS))
