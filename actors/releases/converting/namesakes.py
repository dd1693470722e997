"""Matches the members of enums and the fields of NamedTuples between two builds, by name.

Both are stored by number or by position, which may mean something else to the new build. If
`Color.RED` was 1 and is now 2, a migration that reads a stored `RED` must get the new `RED`, and
not whichever member now has the value 1. A *namesake* is that counterpart, and `heir` is the new
build's class.
"""

from collections.abc import Iterator
from enum import Enum, Flag
from typing import Any

from ...codec.former_names import former_names_of


def namesake(member: Enum, heir: Any) -> Enum | None:
    """Return the member of the enum `heir` that has this member's name or one of its aliases, or
    None. A string value spells out its meaning, so a member with the same string also counts if its
    name is new."""
    old: Any = type(member)
    for name in _names_of(member):
        if name in heir.__members__:
            return heir[name]
    if isinstance(member, Flag) and issubclass(heir, Flag) and len(member) != 1:
        parts: list[Any] = [namesake(part, heir) for part in member]
        return None if None in parts else heir(sum({part.value for part in parts}))
    holder = _declared_with(member.value, heir)
    is_renamed = holder is not None and old.__members__.keys().isdisjoint(_names_of(holder))
    return holder if is_renamed and type(member.value) is str else None


def holder_of(value: object, enum: Any) -> Enum | None:
    """Return the member that an enum would read this value as, or None."""
    try:
        return enum(value)
    except ValueError:
        return None


def would_misread(member: Enum, enum: Any) -> bool:
    """Return whether an enum has a namesake of this member, but reads its value as another
    member."""
    right = namesake(member, enum)
    return right is not None and _declared_with(member.value, enum) not in (None, right)


def new_field_names(old: Any, heir: Any) -> list[str | None]:
    """Return, for each field of a NamedTuple, the field of `heir` that takes its value, or None."""
    heirs = {
        former: name
        for name in heir._fields
        for former in (name, *former_names_of(heir).get(name, ()))
    }
    return [heirs.get(name) for name in old._fields]


def would_misplace(old: Any, other: Any) -> bool:
    """Return whether another NamedTuple has a field of this one at another position."""
    names = enumerate(new_field_names(old, other))
    return any(name is not None and other._fields.index(name) != at for at, name in names)


def _declared_with(value: object, enum: Any) -> Enum | None:
    """Return the member that is declared with this value, or None. Unlike `holder_of`, this runs no
    `_missing_`."""
    return next((each for each in enum.__members__.values() if each.value == value), None)


def _names_of(member: Enum) -> Iterator[str]:
    """Yield a member's name, and then its aliases."""
    return (name for name, each in type(member).__members__.items() if each is member)
