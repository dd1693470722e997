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
    old_enum: Any = type(member)
    for name in _names_of(member):
        if name in heir.__members__:
            return heir[name]
    if isinstance(member, Flag) and issubclass(heir, Flag) and len(member) != 1:
        # A combination of flags is matched flag by flag.
        flags: list[Any] = [namesake(flag, heir) for flag in member]
        return None if None in flags else heir(sum({flag.value for flag in flags}))
    same_value = _declared_with(member.value, heir)
    is_renamed = same_value is not None and old_enum.__members__.keys().isdisjoint(
        _names_of(same_value)
    )
    return same_value if is_renamed and type(member.value) is str else None


def holder_of(value: object, enum: Any) -> Enum | None:
    """Return the member that an enum would read this value as, or None."""
    try:
        return enum(value)
    except ValueError:
        return None


def would_misread(member: Enum, enum: Any) -> bool:
    """Return whether an enum has a namesake of this member, but reads its value as another
    member."""
    same_name = namesake(member, enum)
    return same_name is not None and _declared_with(member.value, enum) not in (None, same_name)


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
    for position, name in enumerate(new_field_names(old, other)):
        if name is not None and other._fields.index(name) != position:
            return True
    return False


def _declared_with(value: object, enum: Any) -> Enum | None:
    """Return the member that is declared with this value, or None. Unlike `holder_of`, this runs no
    `_missing_`."""
    return next((each for each in enum.__members__.values() if each.value == value), None)


def _names_of(member: Enum) -> Iterator[str]:
    """Yield a member's name, and then its aliases."""
    return (name for name, each in type(member).__members__.items() if each is member)
