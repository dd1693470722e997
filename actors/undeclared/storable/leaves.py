"""Stores the *leaves*: values that cannot change, and that hold nothing which can.

Dates, Decimals and enum members are examples. They need no tracking, and are stored by their
value. Each class has a *row* in the table that `leaves` returns. The row is a `Leaf`, and says
how to take a value apart and how to rebuild it:

    row.parts(date(2030, 5, 17))  # (2030, 5, 17)
    row.build(date, (2030, 5, 17))  # date(2030, 5, 17)

The parts are scalars, classes, other leaves and tuples. Snapshots hold them, so a row must never
change. A row also serves the app's subclasses of its class, which is why `build` takes the
class.

`leaf_of` finds the row for a class. It also covers the classes that are not in the table: enums,
and the values of pathlib, pydantic and NumPy. The private functions come in pairs, of which one
takes a value apart and the other builds it.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

import enum
import operator
import sys
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from functools import cache
from types import GenericAlias, NoneType
from typing import Any, NamedTuple, TypeVar, Union
from uuid import UUID
from zoneinfo import ZoneInfo
lazy import ipaddress
lazy import logging
lazy import re
lazy from fractions import Fraction
lazy from pathlib import PurePosixPath

from ...codec.datetimes import zone_from, zone_parts
from ...codec.extensions import is_url


class Leaf(NamedTuple):
    """How the values of one class are stored."""

    parts: Callable[[Any], Any]
    """Takes a value apart. Raises TypeError for a value that cannot be stored."""
    build: Callable[[Any, Any], Any]
    """Rebuilds a value from its class and its parts."""
    is_total: bool = True
    """Whether `parts` accepts every value of the class, and so never raises."""
    is_global: bool = False
    """Whether the whole process shares each value, as it does an enum's member or a logger. The
    attributes of such a value are no part of the state."""


def _is_parsed_zone(cls: type) -> bool:
    """Return whether this is the class of the fixed offsets that pydantic parses."""
    return cls.__name__ == "TzInfo" and cls.__module__.startswith("pydantic_core")


def _time_parts(at: time | datetime) -> tuple[Any, ...]:
    zone = at.tzinfo if _is_parsed_zone(type(at.tzinfo)) else zone_parts(at.tzinfo)
    return at.hour, at.minute, at.second, at.microsecond, zone, at.fold


def _datetime_parts(at: datetime) -> tuple[Any, ...]:
    return at.year, at.month, at.day, *_time_parts(at)


def _clock_row(base: Any, parts: Callable[[Any], Any]) -> Leaf:
    """Make the row of `time` or `datetime`, whose last two parts are the zone and the fold."""

    def build(cls: type, parts: tuple[Any, ...]) -> Any:
        *numbers, zone, fold = parts
        zone = zone if isinstance(zone, tzinfo) else zone_from(zone)
        return base.__new__(cls, *numbers, zone, fold=fold)

    return Leaf(parts, build, is_total=False)


def _build_uuid(cls: type[UUID], data: bytes) -> UUID:
    made = object.__new__(cls)
    UUID.__init__(made, bytes=data)
    return made


def _member_parts(member: enum.Enum) -> tuple[str, int | str | None]:
    """Return an enum member's name and value. The value finds the member after a release has
    renamed it."""
    value = member._value_
    if type(member).__members__.get(member._name_) is not member:
        raise TypeError(f"{type(member).__qualname__} does not list this member: store its value")
    if isinstance(value, list | dict | set):
        raise TypeError(f"a {type(member).__qualname__} has a value that can change: use a tuple")
    return member._name_, value if type(value) in (int, str) else None


def _build_member(cls: type[enum.Enum], parts: tuple[str, int | str | None]) -> enum.Enum:
    name, value = parts
    if name in cls.__members__:
        return cls[name]
    # Only a str identifies a renamed member, since a number may have passed to another member.
    heir = cls._value2member_map_.get(value) if type(value) is str else None
    if heir is None:
        raise LookupError(f"{cls.__qualname__}.{name}")
    return heir


def _flag_parts(flags: enum.Flag) -> tuple[Any, ...]:
    """Return the bits of a flag that belong to no member, followed by the names of its members."""
    members = [member for member in flags if member]
    unnamed_bits = flags._value_ - sum(member._value_ for member in members)
    return unnamed_bits, *(member._name_ for member in members)


def _build_flags(cls: type[enum.Flag], parts: tuple[Any, ...]) -> enum.Flag:
    unnamed_bits, *names = parts
    return cls(unnamed_bits + sum(_build_member(cls, (name, None))._value_ for name in names))


def _getter_parts(getter: Any) -> tuple[Any, ...]:
    arguments = getter.__reduce__()[1]
    if not all(type(each) in (int, str) for each in arguments):
        raise TypeError(f"a stored {type(getter).__name__} takes only names and numbers")
    return arguments


def _hint_parts(hint: Any) -> tuple[Any, ...]:
    """Take a type hint apart, such as the one that `Stack[int]()` keeps in `__orig_class__`. A
    union is sorted: Python caches hints by equality, so its order depends on the process."""
    arguments = [None if each is NoneType else each for each in hint.__args__]
    if hint.__origin__ is Union:
        return None, *sorted(arguments, key=repr)
    return hint.__origin__, *arguments


def _build_hint(_: type, parts: tuple[Any, ...]) -> Any:
    origin: Any = Union if parts[0] is None else parts[0]
    return origin[parts[1:]]


def _build_type_variable(_: type, parts: tuple[str, bool]) -> Any:
    make: Any = TypeVar
    return make(parts[0], infer_variance=parts[1])


class _Generic[T]:
    """Exists only so that `type(_Generic[int])` gives the private class of such type hints."""


def _one_part_row(base: Any, parts: Callable[[Any], Any]) -> Leaf:
    """Make the row of a class whose `__new__` takes the one part."""
    return Leaf(parts, base.__new__)


def _attributes_row(base: Any, *names: str) -> Leaf:
    """Make the row of a class whose `__new__` takes the values of these attributes."""
    return Leaf(operator.attrgetter(*names), lambda cls, parts: base.__new__(cls, *parts))


def _pattern_parts(pattern: Any) -> tuple[Any, int]:
    text = pattern.pattern
    return _text(text) if isinstance(text, str) else text, pattern.flags


def _logger_name(logger: logging.Logger) -> str:
    if logging.getLogger(logger.name) is not logger:
        raise TypeError("a logger is stored by its name: get it with logging.getLogger")
    return _text(logger.name)


def _build_by_call(cls: Any, parts: Any) -> Any:
    return cls(parts)


@cache
def leaves() -> dict[type, Leaf]:
    """Return the row of each leaf class. Few apps need the table, so its modules are imported
    late."""
    zone = Leaf(zone_parts, lambda _, parts: zone_from(parts), is_total=False)
    getter = Leaf(_getter_parts, lambda cls, parts: cls(*parts), is_total=False)
    logger = Leaf(
        _logger_name, lambda _, name: logging.getLogger(name), is_total=False, is_global=True
    )
    hints: Any = type(_Generic[int]), GenericAlias, Union
    addresses = ipaddress.IPv4Address, ipaddress.IPv6Address
    networks = ipaddress.IPv4Network, ipaddress.IPv6Network
    interfaces = ipaddress.IPv4Interface, ipaddress.IPv6Interface
    return {
        # A plain int, float, str or bytes is a scalar, and needs no row. These four rows serve
        # subclasses, and ints beyond 64 bits.
        int: Leaf(hex, lambda cls, text: int.__new__(cls, text, 16)),
        float: _one_part_row(float, float.__float__),
        str: Leaf(_text, str.__new__, is_total=False),
        bytes: _one_part_row(bytes, bytes.__bytes__),
        complex: _attributes_row(complex, "real", "imag"),
        Decimal: _one_part_row(Decimal, Decimal.__str__),
        Fraction: _attributes_row(Fraction, "numerator", "denominator"),
        UUID: Leaf(operator.attrgetter("bytes"), _build_uuid),
        datetime: _clock_row(datetime, _datetime_parts),
        time: _clock_row(time, _time_parts),
        date: _attributes_row(date, "year", "month", "day"),
        timedelta: _attributes_row(timedelta, "days", "seconds", "microseconds"),
        timezone: zone,
        ZoneInfo: zone,
        range: _attributes_row(range, "start", "stop", "step"),
        re.Pattern: Leaf(_pattern_parts, lambda _, parts: re.compile(*parts), is_total=False),
        logging.Logger: logger,
        logging.RootLogger: logger,
        operator.attrgetter: getter,
        operator.itemgetter: getter,
        TypeVar: Leaf(
            operator.attrgetter("__name__", "__infer_variance__"),
            _build_type_variable,
            is_global=True,
        ),
        **dict.fromkeys(hints, Leaf(_hint_parts, _build_hint, is_total=False, is_global=True)),
        **dict.fromkeys((*addresses, *networks, *interfaces), Leaf(str, _build_by_call)),
        PurePosixPath: Leaf(lambda path: _text(str(path)), _build_by_call, is_total=False),
    }


def _text(text: str) -> str:
    """Return a plain `str` with this text. Raises TypeError if UTF-8 cannot encode it."""
    try:
        str.encode(text)
    except UnicodeError:
        raise TypeError(
            "a str with a lone surrogate cannot be stored: encode it, or replace that"
        ) from None
    return str.__str__(text)


def _pydantic_leaf(cls: type) -> Leaf | None:
    """Return the row of a pydantic class, or None. These rows are not in `leaves`, since an app may
    import pydantic at any time, or never."""
    if _is_parsed_zone(cls):
        return Leaf(lambda zone: int(zone.utcoffset(None).total_seconds()), _build_by_call)
    if (cls.__module__, cls.__name__) == ("pydantic.types", "SecretStr"):
        return Leaf(lambda secret: _text(secret.get_secret_value()), _build_by_call, is_total=False)
    return (
        Leaf(str, _build_by_call) if cls.__module__ == "pydantic.networks" and is_url(cls) else None
    )


def _numpy_parts(scalar: Any) -> tuple[str, bytes]:
    return scalar.dtype.str, scalar.tobytes()


def _build_numpy_scalar(cls: Any, parts: tuple[str, bytes]) -> Any:
    dtype, data = parts
    scalar = sys.modules["numpy"].frombuffer(data, dtype)[0]
    return scalar if type(scalar) is cls else cls(scalar)


def later_leaf(cls: type) -> Leaf | None:
    """Return the row of a path or of a NumPy scalar, or None. These classes were added later
    than the others, so storing them needs the rule `more_kinds_stored`."""
    if cls.__module__ == "pathlib" and cls.__name__ in ("PosixPath", "WindowsPath"):
        return Leaf(lambda path: _text(str(path)), _build_by_call, is_total=False)
    if cls.__module__ != "numpy" or not issubclass(cls, sys.modules["numpy"].generic):
        return None
    if issubclass(cls, str | bytes):
        return Leaf(
            _text if issubclass(cls, str) else bytes.__bytes__, _build_by_call, is_total=False
        )
    # The bytes of a long double depend on the machine.
    is_portable = "longdouble" not in cls.__name__ and cls.__name__ != "void"
    return Leaf(_numpy_parts, _build_numpy_scalar, is_total=False) if is_portable else None


def has_own_row(cls: type) -> bool:
    """Return whether a class is a leaf itself, and not only a subclass of one."""
    return cls in leaves() or (_pydantic_leaf(cls) or later_leaf(cls)) is not None


def base_of(cls: type) -> type:
    """Return the class whose row serves this leaf."""
    if issubclass(cls, enum.Enum):
        return enum.Flag if issubclass(cls, enum.Flag) else enum.Enum
    return next((base for base in cls.__mro__ if base in leaves()), cls)


def leaf_of(cls: type) -> Leaf | None:
    """Return the row of a class or of its nearest base that has one, or None if the class is not
    a leaf."""
    if issubclass(cls, enum.Flag):
        return Leaf(_flag_parts, _build_flags, is_global=True)
    if issubclass(cls, enum.Enum):
        return Leaf(_member_parts, _build_member, is_total=False, is_global=True)
    return later_leaf(cls) or leaves().get(base_of(cls)) or _pydantic_leaf(cls)
