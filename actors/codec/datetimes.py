"""Encodes datetimes so that they keep their local hour and date. A timestamp of msgpack holds only
the instant.

A datetime in UTC is a timestamp, and a naive one is text, as msgspec writes them. Any other
datetime is *local*, and has one of three *forms*, depending on who reads it:

`exactly`, in the state, in timers and between actors
    An extension of type 2, with the wall clock, `fold` and the zone's name. So stored bytes do not depend
    on the rules of a zone, and 09:00 stays 09:00 when those change.
`with_offset`, in replies, events and effects
    RFC 3339 text, which every client and page reads.
`as_marked_timestamp`, in requests
    A sender does not know whether the app takes datetimes as sent or in UTC. So it sends a timestamp that
    has the offset in its nanoseconds, where a datetime has no digits. The mark is a length that is written
    in 16 bits, although 8 would do. A decoder that does not look for it gets the instant in UTC.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from struct import Struct
from typing import Any, cast
from zoneinfo import ZoneInfo

import msgspec

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.zone_files import INSTALLED_ZONES
from ..table import Table
from .records import field_names, is_record

Form = Callable[[datetime], bytes]
"""Encodes a local datetime."""

MOMENTS: tuple[type[datetime]] = (datetime,)
"""The class is kept in a tuple, because freezegun patches module-level names."""
EXTENSION = 2
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)
SECOND = timedelta(seconds=1)
MINUTE = timedelta(minutes=1)
MARK = b"\xc8\x00\x0c\xff"
MARKED = Struct(">4sIq")
"""The mark, the nanoseconds and the seconds."""
OFFSET_STEP = timedelta(minutes=5)
OFFSET_STEPS = range(-250, 250)
"""The offsets that a marked timestamp can hold, in steps. An offset's position in this range is
added to the nanoseconds. With more positions, a decoder would round the microseconds up."""

BEYOND_RFC_3339 = re.compile(
    r"(?P<time>[^\[]{10,50})\[(?P<zone>.{1,80})\]|.{19,26}[+-]\d\d:\d\d:[\d.]{2,9}"
)
"""A time with the name of a zone, or with seconds in its offset."""

ZoneParts = str | int | tuple[int, str] | None
"""A zone as it is stored: its name, its offset in microseconds, or that offset with a name. None
stands for a naive datetime."""
_Parts = tuple[int, int, int, int, int, int, int, ZoneParts, int]
"""The content of the extension: year, month, day, hour, minute, second, microsecond, zone and
fold."""
_encode = msgspec.msgpack.Encoder().encode
_decode_extension = msgspec.msgpack.Decoder(msgspec.msgpack.Ext).decode
_decode_parts = msgspec.msgpack.Decoder(_Parts).decode


# Zones


def zone_names() -> frozenset[str]:
    """Return the names of the time zones that every replica knows."""
    return (RUNNING_ENTRY.zone_files or INSTALLED_ZONES).names


def zone_parts(zone: Any) -> ZoneParts:
    """Return the name of a zone. For a fixed offset, return that in microseconds, together with its
    name if it was given one."""
    if zone is None:
        return None
    if type(zone) is timezone:
        # This gives the offset, followed by the name only if the zone was created with one.
        offset, *name = cast(Any, zone).__getinitargs__()
        return (offset // MICROSECOND, *name) if name else offset // MICROSECOND
    if type(zone) is ZoneInfo and zone.key in zone_names():
        return zone.key
    raise TypeError(
        f"a time zone of the class {type(zone).__qualname__} cannot be stored without its name: "
        'use ZoneInfo("Europe/Berlin") or datetime.timezone'
    )


def zone_from(parts: Any) -> tzinfo | None:
    """Return the zone that the result of `zone_parts` describes."""
    if parts is None:
        return None
    if type(parts) is str:
        return zone_named(parts)
    if type(parts) is tuple:
        offset, name = cast("tuple[int, str]", parts)
        return timezone(offset * MICROSECOND, name)
    return timezone(parts * MICROSECOND) if parts else UTC


def zone_named(name: object) -> ZoneInfo:
    """Return the zone with this name. Raises ValueError for a name that some replica may not
    know."""
    if type(name) is not str or name not in zone_names():
        raise ValueError('Expected the name of a time zone, such as "Europe/Berlin"')
    return ZoneInfo(name)


def check_zone_is_kept(zone: tzinfo) -> None:
    """Raise TypeError for a zone that would lose its rules when stored, because only its offset at
    one moment could be kept. That is a zone whose offset varies, and that has no known name."""
    try:
        is_fixed = zone.utcoffset(None) is not None
    except AttributeError, TypeError:
        is_fixed = False
    if not is_fixed:
        zone_parts(zone)  # This raises unless the zone has a known name.


def is_restored_as_it_is(moment: datetime) -> bool:
    """Tell whether a restore gives back a datetime that is not in UTC unchanged. Zones are compared
    by identity, so the zone must be the very same object."""
    zone = moment.tzinfo
    if type(zone) is ZoneInfo:
        return zone.key in zone_names() and zone is ZoneInfo(zone.key or "")
    return type(zone) is timezone or (zone is None and not moment.fold)


def at_fixed_offset(moment: datetime) -> datetime:
    """Return the same instant with a fixed offset, so that it compares as an instant. In a zone,
    the two times of a repeated hour are equal, and neither equals any time in another zone. A naive
    datetime is taken as UTC, which is a replica's local time."""
    return moment.replace(tzinfo=timezone(moment.utcoffset() or timedelta(0)), fold=0)


def rank_in_set(moment: datetime) -> tuple[Any, ...]:
    """Return a sort key that orders any two datetimes that are not equal. A naive datetime cannot
    be compared with an aware one, so its key begins with another name."""
    if moment.tzinfo is UTC:
        return "datetime", moment
    if moment.tzinfo is None:
        return "datetime~", moment
    return "datetime", at_fixed_offset(moment), str(moment.tzinfo), moment.isoformat()


def text_with_zone(moment: datetime) -> str:
    """Write a datetime as RFC 9557 does: 2030-07-01T10:00:00+02:00[Europe/Berlin]."""
    name = getattr(moment.tzinfo, "key", None)
    text = moment.isoformat() if is_local(moment) else rfc_3339(moment)
    return f"{text}[{name}]" if name else text


def read_text_with_zone(text: str) -> datetime | None:
    """Parse the result of `text_with_zone`. Return None for text that needs no help, since msgspec
    can read it."""
    if not (match := BEYOND_RFC_3339.fullmatch(text)):
        return None
    try:
        moment = MOMENTS[0].fromisoformat(match["time"] or text)
        if match["zone"] is None:
            return moment
        zone = zone_named(match["zone"])
    except ValueError as error:
        raise msgspec.ValidationError(str(error)) from None
    # When clocks go back, a local time occurs twice. Choose the occurrence with the text's offset.
    for fold in 0, 1:
        local = moment.replace(tzinfo=zone, fold=fold)
        if moment.tzinfo is None or local.utcoffset() == moment.utcoffset():
            return local
    raise msgspec.ValidationError(f"{zone} does not have this offset at that time: leave it out")


# The forms


def is_local(moment: datetime) -> bool:
    """Return whether a datetime is neither naive nor in UTC, and so needs one of the forms."""
    return moment.tzinfo is not UTC and moment.utcoffset() is not None


def exactly(moment: datetime) -> bytes:
    """Encode a datetime with its wall clock and its zone. Of another library's zone, only the
    offset is kept."""
    try:
        zone = zone_parts(moment.tzinfo)
    except TypeError:
        moment = at_fixed_offset(moment)
        zone = zone_parts(moment.tzinfo)
    # An unnamed offset of zero is UTC, and so becomes an ordinary timestamp.
    if zone == 0:
        return _encode(MOMENTS[0].combine(moment, moment.timetz()))
    day = moment.year, moment.month, moment.day
    clock = moment.hour, moment.minute, moment.second, moment.microsecond
    return _encode(msgspec.msgpack.Ext(EXTENSION, _encode((*day, *clock, zone, moment.fold))))


def with_offset(moment: datetime) -> bytes:
    """Encode a datetime as RFC 3339 text, which keeps the instant but not the zone's name."""
    return _encode(rfc_3339(moment))


def with_offset_as_decoded(moment: datetime) -> bytes:
    """Write what `with_offset` gives once it is decoded and encoded again, as an event or an effect
    is. An offset of zero is read as UTC, and so becomes a timestamp."""
    text = rfc_3339(moment)
    return _encode(MOMENTS[0].fromisoformat(text) if text.endswith("Z") else text)


def rfc_3339(moment: datetime) -> str:
    """Write a datetime as RFC 3339 text. That format has no seconds in an offset, which zones had
    before they were standardized. Such an offset is rounded up, so that midnight keeps its date."""
    offset = moment.utcoffset()
    if offset is not None:
        to_next_minute = -offset % MINUTE
        if to_next_minute:
            moment = (moment + to_next_minute).replace(tzinfo=timezone(offset + to_next_minute))
    return msgspec.to_builtins(moment)


def as_marked_timestamp(moment: datetime) -> bytes:
    """Encode a datetime as a timestamp with its offset in the nanoseconds. An offset that no zone
    has today needs the extension instead, which older cluster versions refuse."""
    steps, rest = divmod(moment.utcoffset() or timedelta(0), OFFSET_STEP)
    # An offset of zero needs no mark: `exactly` writes it as an ordinary timestamp.
    if rest or steps not in OFFSET_STEPS or steps == 0:
        return exactly(at_fixed_offset(moment))
    nanoseconds = 1_000 * moment.microsecond + OFFSET_STEPS.index(steps)
    return MARKED.pack(MARK, nanoseconds, (moment - EPOCH) // SECOND)


# Reading


def read_exactly(data: memoryview) -> datetime:
    """Read the content of the extension, which is untrusted input."""
    try:
        *numbers, zone, fold = _decode_parts(data)
        return cast(Any, MOMENTS[0])(*numbers, zone_from(zone), fold=fold)
    except (ValueError, OverflowError) as error:
        raise msgspec.ValidationError(f"Invalid datetime: {error}") from None


def unmarked(body: bytes, starts: list[int], form: Form) -> bytes:
    """Return the body with the marked timestamps at the offsets `starts` rewritten in another
    form."""
    result = bytearray()
    end = 0
    for start in starts:
        result += body[end:start]
        result += form(_read_marked(body, start))
        end = start + MARKED.size
    result += body[end:]
    return bytes(result)


def read_local(data: bytes) -> datetime | None:
    """Read a marked timestamp or the extension, for C. Return None for anything else."""
    if data.startswith(MARK):
        return _read_marked(data, 0)
    extension = _decode_extension(data)
    moment = read_exactly(memoryview(extension.data)) if extension.code == EXTENSION else None
    return moment if moment and moment.tzinfo else None


def _read_marked(body: bytes, start: int) -> datetime:
    _, nanoseconds, seconds = MARKED.unpack_from(body, start)
    microseconds, position = divmod(int(nanoseconds), 1_000)
    try:
        offset = OFFSET_STEPS[position] * OFFSET_STEP
        clock = EPOCH + (timedelta(0, seconds, microseconds) + offset)
    except IndexError, OverflowError:
        raise msgspec.ValidationError("Invalid datetime: it is out of range") from None
    return clock.replace(tzinfo=timezone(offset))


def outside_utc(root: object) -> Iterator[datetime]:
    """Yield the local and the naive datetimes in a value's containers and fields."""
    waiting: list[Any] = [root] if _native.may_hold_local_time(root) else []
    seen = set[int]()
    while waiting:
        value = waiting.pop()
        cls = value.__class__
        if issubclass(cls, MOMENTS):
            if value.tzinfo is not UTC:
                yield value
        elif id(value) not in seen:
            seen.add(id(value))
            waiting += values_in(value)


def values_in(value: Any) -> list[Any]:
    """Return a record's fields, or a container's keys and items."""
    cls = value.__class__
    if issubclass(cls, dict | Table):
        return [*value.keys(), *value.values()]
    if issubclass(cls, list | tuple | set | frozenset | deque):
        return [*value]
    return [getattr(value, name, None) for name in field_names(cls)] if is_record(cls) else []
