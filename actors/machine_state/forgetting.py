"""The replicated state of `--forget-after`: the period, and how far the state has been cleared.

Data that an app has deleted must be gone when the period has passed. Until then, *copies* of it may
remain in events, stored replies and failed timers.

A *sweep* is a TIME entry whose body is a `Sweep`. The leader writes one every few minutes while
there is a period, and machine/sweeps.py applies it. Stored replies carry an index but no time, so
the state keeps *marks*, which relate the two. Marks also say what a snapshot may still hold.
"""

from attrs import Factory, define, frozen
from msgspec import UNSET, UnsetType

MARKS_PER_PERIOD = 32


@frozen
class Mark:
    """An entry, and its time."""

    index: int = 0
    time_ns: int = 0
    clock_ns: int = 0
    """The entry's time on the session clock."""
    oldest_ns: int = 0
    """The state from this entry on holds nothing that was deleted before this log time."""
    set_aside: dict[str, int] = Factory(dict[str, int])
    """The number of each source's latest dead letter, unless its reason had expired."""


@define
class Forgetting:
    """The replicated state of forgetting. All of it is empty while there is no period."""

    period_ns: int = 0
    swept: Mark = Mark()
    """The last sweep."""
    expired: Mark = Mark()
    """The replies up to this entry are gone."""
    marks: list[Mark] = Factory(list[Mark])
    """The marks of the last period, oldest first."""
    exporter: str = ""
    """The hold that kept the oldest copy at the last sweep, if one did."""
    parked_timer: int = 0
    """The parked timer or the job that kept the oldest copy, if one did. No id belongs to both."""
    absent: dict[int, int] = Factory(dict[int, int])
    """The date of the oldest copy on each absent member."""
    dropped_item: int | UnsetType = UNSET
    """The id of the dropped timer or result that kept the oldest copy, if one did."""
    given_up_effect: int | UnsetType = UNSET
    """The timer id of the given-up effect that kept the oldest copy, if one did. The effect's key
    may be personal data, so it is not stored."""

    def oldest_ns_in(self, index: int) -> int:
        """The date of the oldest copy in a snapshot of this entry."""
        earlier = (mark for mark in reversed(self.marks) if mark.index <= index)
        return next(earlier, self.marks[0]).oldest_ns
