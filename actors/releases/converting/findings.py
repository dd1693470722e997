"""The interface between the conversion of the state and a judge's check of one actor type.

Before a new build takes over, a *judge* examines the stored actors for values that the build would
lose or misread. A *preparation* (preparation.py) does that in slices, while commands go on changing
the actors. So each actor is examined on its own, and examining it again replaces the earlier
result. The preparation then ends with the same *findings* as one pass over the final state would.
"""

from collections.abc import Collection, Generator, Iterable
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar

import attrs

from ...fields.hooks import decoding_other_build
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.rules import Rules
from ...schema.field_compatibility import Schema
from ...snapshot.depth import more_depth
from ...table import Table

T = TypeVar("T")
Instances = Table[bytes, Any]


@contextmanager
def converting(
    old_schema: Schema, rules: Rules, *, sorts_sets: bool, makes_utc: bool = False
) -> Generator[None]:
    """Put in force the rules and settings for converting some actors to another build, as the
    writer and the reader do for a whole snapshot."""
    saved_entry = attrs.evolve(RUNNING_ENTRY)
    RUNNING_ENTRY.rules = rules
    RUNNING_ENTRY.sorts_sets = sorts_sets
    RUNNING_ENTRY.makes_utc = makes_utc
    try:
        with more_depth(), decoding_other_build(old_schema):
            yield
    finally:
        RUNNING_ENTRY.become(saved_entry)


class Holders(dict[T, Instances]):
    """A map from each trait, such as a problem, to the keys of the actors that have it. A trait
    without actors is removed."""

    def add(self, key: bytes, traits: Iterable[T]) -> None:
        """Record the traits of an actor."""
        for trait in traits:
            if trait not in self:
                self[trait] = Instances()
            self[trait][key] = None

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove these actors."""
        for trait, holders in list(self.items()):
            for key in keys:
                holders.pop(key, None)
            if not holders:
                del self[trait]


class Findings(Protocol):
    """What a check knows about the actors that it has examined. Each judge has its own class."""

    rewritten: Holders[str]
    """The actors in which an upcaster has changed a field's value, by field. This is filled only if
    a migration follows, which must not ask `former` for such a value."""

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove the results for actors that have changed, or were deleted."""

    @property
    def tables(self) -> list[Instances]:
        """The parts that grow with the number of actors."""
        ...


class Check(Protocol):
    """A judge's check of one actor type, as a preparation runs it."""

    @property
    def findings(self) -> Findings:
        """What the check has found so far."""
        ...

    @property
    def converts(self) -> bool:
        """Whether `examine` also converts the actors, as it does if upcasters or hooks run."""
        ...

    def examine(self, batch: Instances) -> Instances:
        """Examine some actors, and add the results to `findings`. Return the actors to go on with,
        which have the new build's classes if the check `converts`."""
        ...
