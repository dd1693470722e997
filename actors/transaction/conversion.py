"""Gives a value its declared type, if it has another, and says what that would lose.

An `int` in a `float` field or a tuple in a list field loses nothing. An instance of a subclass would
lose its class, and with it fields, methods or order: from cluster version 7 on, that is a wrong value.
Smaller differences get a warning.
"""

from collections import deque
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, time
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Annotated, Any, Union, cast, get_args, get_origin

import msgspec

from ..codec.integers import decoder, encode
from ..codec.message_codec import KINDS, MOMENT
from ..codec.records import field_names, is_record
from ..codec.subclasses import describe_subclass, subclasses_in
from ..notices.app_warnings import running_handler, warn
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from ..table import Table

SEQUENCES, SETS, MAPPINGS = (list, tuple, deque), (set, frozenset), (dict, Table)
PLAIN_CONTAINERS = (list, tuple, *SETS, *MAPPINGS)


class Creation:
    """An actor's defaults are adopted outside of the undo log, and yet within its command."""

    actor: type | None = None


creation = Creation()
"""An instance, since each write to a class would empty the interpreter's caches for it."""


def takes_moments(hint: Any) -> bool:
    """Whether a place of this type keeps a datetime in UTC as it is, unless it has `fold=1`."""
    return hint is MOMENT or (get_origin(hint) is Union and MOMENT in get_args(hint))


def _bounded_integers(hint: Any) -> range:
    """If the type is an `int` with bounds: those of its values that fit into 64 bits. Else empty."""
    match get_args(hint) if get_origin(hint) is Annotated else ():
        case [cls, msgspec.Meta(multiple_of=None) as meta] if cls is int:
            bounds: Any = meta
            if any(type(one) is float for one in (bounds.ge, bounds.gt, bounds.le, bounds.lt)):
                return range(0)
            starts = -(1 << 63), bounds.ge, None if bounds.gt is None else bounds.gt + 1
            stops = 1 << 63, bounds.lt, None if bounds.le is None else bounds.le + 1
            start = max(one for one in starts if one is not None)
            return range(start, min(one for one in stops if one is not None))
        case _:
            return range(0)


def converter(hint: Any, is_state: bool = True) -> Callable[[Any], Any]:
    """Returns a value as a snapshot would restore it: the value itself, if the two are the same."""
    decode = cache(lambda: decoder(hint))  # Most types never need one.
    moment, is_for_moments = cast(type[datetime], MOMENT), takes_moments(hint)
    integers = _bounded_integers(hint)

    def is_settled(value: Any) -> bool:
        if type(value) is not moment or value.tzinfo is not UTC:
            return False
        return not (value.fold and RUNNING_ENTRY.rules.datetime_folds_dropped)

    def convert(value: Any) -> Any:
        if (type(value) is int and value in integers) or (is_for_moments and is_settled(value)):
            return value
        try:
            decoded = decode()(encode(value))
        except (msgspec.MsgspecError, TypeError, ValueError, OverflowError) as error:
            kind = type(value).__name__
            raise TypeError(f"{shown(value)}, of type {kind}, does not fit: {error}") from None
        if decoded.__class__ is time and any(getattr(t, "tzinfo", None) for t in (value, decoded)):
            raise TypeError(f"{shown(value)} has a time zone: keep its name in another field")
        if type(decoded) is moment:
            if decoded.tzinfo is None:
                raise TypeError(f"{shown(value)} has no time zone: use context.now, or add tzinfo")
            if is_state and _has_changing_offset(value) and running_handler():
                _warn_of_dropped_zone(value)
            return value if is_settled(value) else decoded.astimezone(UTC)
        if type(value) in KINDS and not _is_float_as_decimal(value, decoded):
            return value if type(decoded) is type(value) else decoded
        if is_state and (creation.actor or running_handler()):  # Else no command is to blame.
            _judge(value, decoded)
        return decoded

    return convert


def _has_changing_offset(value: Any) -> bool:
    """Only a `ZoneInfo` is asked, since another class's method could raise and change the reply."""
    zone: Any = getattr(value, "tzinfo", None)
    return zone.__class__.__module__ == "zoneinfo" and zone.utcoffset(None) is None


def _warn_of_dropped_zone(value: Any) -> None:
    warn(
        "W112",
        f"A datetime in {value.tzinfo} is stored in UTC, so adding days to it moves its local time "
        "when the clocks change",
        "Convert it back to its zone before such arithmetic, and store `value.astimezone(UTC)`",
    )


def _judge(value: Any, decoded: Any) -> None:
    for before, after in changes(value, decoded):
        old, new = before.__class__, after.__class__
        if (loss := loss_of(before, after)) and RUNNING_ENTRY.rules.lossy_values_refused:
            raise TypeError(f"{shown(before)} {loss}")
        elif loss or _behaves_differently(before, after):
            warn(
                "W102",
                f"{shown(before)}, of type {old.__name__}, is stored as the {new.__name__} "
                f"{shown(after)}",
                "Convert it yourself, or declare its type",
                at=creation.actor,
                about=(old, new),
            )


def warn_of_subclasses(message: object, at: object = None) -> None:
    """Tell the author if a message's receiver will get other classes than it holds."""
    for sent, base in subclasses_in(message):
        warn("W103", *describe_subclass(message, sent, base), at=at, about=(sent, base))


def changes(value: Any, decoded: Any) -> Iterator[tuple[Any, Any]]:
    """The parts of a value that decoding has given another class, each with what it has become."""
    waiting = [(value, decoded)]
    while waiting:
        before, after = waiting.pop()
        old, new = before.__class__, after.__class__
        if old is not new:
            yield before, after
        if old in KINDS:
            continue
        if isinstance(before, SEQUENCES) and isinstance(after, SEQUENCES):
            waiting += zip(cast(Any, before), cast(Any, after), strict=False)
        elif isinstance(before, SETS) and isinstance(after, SETS):
            members: Any = (before, after)
            waiting += zip(*(sorted(side, key=encode) for side in members), strict=False)
        elif (parts := _named_parts(before)) and (others := _named_parts(after)):
            if is_record(old) or is_record(new):
                waiting += ((parts[name], others[name]) for name in parts if name in others)
            else:
                waiting += zip(parts.items(), others.items(), strict=False)


def _named_parts(value: Any) -> Any:
    if is_record(value.__class__):
        return {name: getattr(value, name, None) for name in field_names(value.__class__)}
    return cast(Any, value) if isinstance(value, MAPPINGS) else None


def loss_of(before: Any, after: Any) -> str | None:
    """What a value has lost in becoming one of another class, and the remedy; None if nothing."""
    old, new = before.__class__, after.__class__
    stored = f"is a {old.__name__}, and would be stored as a {new.__name__}"
    if is_record(new) and (parts := _named_parts(before)):
        dropped = [str(name) for name in parts if name not in field_names(new)]
        if dropped or issubclass(old, new):
            without = f" without {', '.join(dropped)}" if dropped else ""
            return f"{stored}{without}: declare `{new.__name__} | {old.__name__}`"
    elif has_own_behavior(before):
        return f"{stored}: declare its own type, or convert it with {new.__name__}()"
    return None


def has_own_behavior(value: object) -> bool:
    """Whether it is a container of another class than the plain ones, such as a Counter."""
    is_plain = value.__class__ in PLAIN_CONTAINERS
    return not is_plain and isinstance(value, (*SEQUENCES, *SETS, *MAPPINGS))


def _is_float_as_decimal(before: object, after: object) -> bool:
    """It keeps the rounding errors that a Decimal field is meant to avoid."""
    return type(before) is float and type(after) is Decimal


def _behaves_differently(before: Any, after: Any) -> bool:
    if (
        isinstance(before, Enum)
        or is_record(before.__class__)
        or _is_float_as_decimal(before, after)
    ):
        return True
    if isinstance(before, (*SEQUENCES, *SETS)):
        return isinstance(before, SETS) != isinstance(after, SETS)
    return isinstance(after, str)  # Such as a Decimal, a date or a UUID.
