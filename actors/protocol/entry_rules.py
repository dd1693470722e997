"""The rules of the entry that is being applied, for code that cannot be given them as an argument.

Factories of defaults, msgspec's hooks and intercepted built-in functions are called by code that
knows nothing of a machine. One thread runs all handlers of a process, so they read `RUNNING_ENTRY`.
A machine sets it before each entry, which lets several machines take turns in one process.

The rules themselves are in rules.py. The other attributes here follow from them and from the App.
"""

from collections.abc import Generator
from contextlib import contextmanager

from attrs import define, evolve, field

from .rules import NEWEST, Rules
from .zone_files import ZoneFiles


@define
class EntryRules:
    """The rules under which an entry is applied. The defaults suit a client, which has no
    machine."""

    rules: Rules = Rules(NEWEST)  # noqa: RUF009 (it is frozen)
    sorts_sets: bool = False
    """Whether sets are encoded in sorted order, which only an app that declares one needs."""
    encodes_deques: bool = True
    """Whether a deque is encoded as a list. Under older rules, an undeclared deque fails its
    command."""
    encodes_object_keys: bool = True
    """Whether the rule `object_keys_encoded` applies."""
    makes_utc: bool = False
    """Whether the App has asked for datetimes in UTC, under rules that would keep their zones."""
    zone_files: ZoneFiles | None = None
    """The time zone rules that each `ZoneInfo` follows, or None for the system's."""

    @property
    def keeps_zones(self) -> bool:
        """Whether a datetime keeps its time zone, and is not converted to UTC."""
        return self.rules.zones_kept and not self.makes_utc

    def become(self, other: EntryRules) -> None:
        """Copy all of another instance's values into this one, which other modules have
        imported."""
        self.rules, self.sorts_sets = other.rules, other.sorts_sets
        self.encodes_deques = other.encodes_deques
        self.encodes_object_keys = other.encodes_object_keys
        self.makes_utc = other.makes_utc
        self.zone_files = other.zone_files


RUNNING_ENTRY = EntryRules()


@define(eq=False)
class Turn:
    """A `with` block for one machine's turn. It puts these rules in force, and afterwards restores
    the rules that it found.

    The time zone rules are not restored. A datetime's hash depends on them, so a dict key from
    within the block might otherwise not be found afterwards.
    """

    _rules: EntryRules
    _found: EntryRules = field(init=False)

    def __enter__(self) -> None:
        self._found = evolve(RUNNING_ENTRY)
        RUNNING_ENTRY.become(self._rules)

    def __exit__(self, *_: object) -> None:
        self._found.zone_files = RUNNING_ENTRY.zone_files
        RUNNING_ENTRY.become(self._found)


def restoring_rules() -> Turn:
    """Return a block that restores the current rules at its end. Use it around code that creates
    machines, since each new machine puts its own rules in force."""
    return Turn(RUNNING_ENTRY)


@contextmanager
def making_utc(makes_utc: bool) -> Generator[None]:
    """Set `makes_utc` within this block, for the checks of an App that no machine runs yet."""
    before, RUNNING_ENTRY.makes_utc = RUNNING_ENTRY.makes_utc, makes_utc
    try:
        yield
    finally:
        RUNNING_ENTRY.makes_utc = before
