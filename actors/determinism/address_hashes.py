"""Lets a test find results that depend on the order of a set whose members are hashed by address.

In an app that declares no set, sets keep Python's own order. That is the same on all replicas, unless
a member's hash is an address. A replay within one process would see the same addresses, so
`Folded.check_replay` reverses such sets instead, and sees whether any result changes.
"""

from collections.abc import Iterable
from typing import Any, ClassVar, cast

from .. import _native
from ..checks.notices.app_warnings import running_line
from ..codec.records import field_names, is_record
from ..codec.set_order import in_order


class ReversedSets:
    """A block in which new machines iterate in reverse over the sets that are hashed by address. If
    an assertion fails there, its message names the last line that read such a set."""

    is_active: ClassVar[bool] = False
    suspect: ClassVar[str] = ""
    """A description of the last line that has read a set whose order was reversed."""

    def __enter__(self) -> None:
        _native.intercept_set_iteration(in_order)
        _native.intercept_unsorted_sets(_other_order)
        ReversedSets.is_active, ReversedSets.suspect = True, ""

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        ReversedSets.is_active = False
        if isinstance(error, AssertionError) and self.suspect:
            error.args = (f"{error}; {self.suspect}",)


def call_mode() -> int:
    """Return the flag that a new machine adds to its call mode, so that its handlers see the
    reversed order."""
    return _native.REVERSED_SETS if ReversedSets.is_active else 0


def _other_order(members: list[Any]) -> list[Any] | None:
    """Return a set's members in reverse, or None if their order is the same in every process."""
    kind = _first_hashed_by_address(members)
    if not kind or len(members) < 2:
        return None
    ReversedSets.suspect = (
        f"{running_line()} reads a set that holds {kind}, whose hash is an address, so its order "
        "differs in each process: sort it, or remove duplicates with dict.fromkeys"
    )
    return members[::-1]


def _first_hashed_by_address(values: Iterable[Any]) -> str:
    """Describe the first thing within these values whose hash is an address, or return ""."""
    for value in values:
        cls = cast(type[Any], type(value))
        if value is None:
            kind = ""
        elif cls.__hash__ is object.__hash__:
            kind = f"a {cls.__name__} object"
        elif is_record(cls):
            kind = _first_hashed_by_address(getattr(value, name, 0) for name in field_names(cls))
        else:
            kind = _first_hashed_by_address(value if issubclass(cls, tuple | frozenset) else ())
        if kind:
            return kind
    return ""
