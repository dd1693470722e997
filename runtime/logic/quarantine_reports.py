"""Tells operators which actors are quarantined: by which handler, at which entry, and why.

The logic process reports to the supervisor at most once a second, and names only the newest few,
since a broken handler may quarantine thousands of actors a second. The count is always exact, also
in the metrics. While logic replays the log it reports nothing; afterwards it reports them all, so
each start repeats the report. `replica.json` holds the last report, so a report is also sent when
only the newest quarantines have changed, as when one's error code changes from A108 to A107.
"""

from collections.abc import Callable
from itertools import islice
from typing import Any

from attrs import define, field

from ...actors.codec.json_values import STATE, to_plain
from ...actors.machine_state.state import Quarantine
from ...shm import Counter, monotonic_ns
from ..replica.reporting import reporting
lazy from ...actors.machine.machine import Machine

Owner = tuple[int, bytes]
"""An actor's type id and key."""
NAMED_MAX = 8
REPORT_NS = 1_000_000_000


@define(eq=False)
class QuarantineReports:
    """Sends these reports from the logic process."""

    counter: Counter
    report: Callable[[dict[str, Any]], None]
    clock_ns: Callable[[], int] = monotonic_ns
    reported: int = field(default=0, init=False)
    """The count in the last report."""
    named: list[tuple[Owner, Quarantine]] = field(
        factory=list[tuple[Owner, Quarantine]], init=False
    )
    """The quarantines that the last report has named."""
    next_ns: int = field(default=0, init=False)

    def poll(self, machine: Machine) -> None:
        """Report the actors whose quarantine has begun, changed or ended since the last report."""
        quarantined = machine.state.quarantined
        if not quarantined and not self.reported:
            return
        now_ns = self.clock_ns()
        if now_ns < self.next_ns:
            return
        count, named = len(quarantined), [*islice(reversed(quarantined.items()), NAMED_MAX)]
        if (count, named) == (self.reported, self.named):
            return
        self.next_ns = now_ns + REPORT_NS
        self.counter.set(count)
        # The count alone would miss new quarantines if as many have ended meanwhile.
        new = max(0, count - self.reported, self._count_later(named))
        ended = self.reported + new - count
        self.reported, self.named = count, named
        with reporting("The report of quarantined actors"):
            newest = _described(named, machine)
            fields = {"count": count, "new": new, "ended": ended, "newest": newest}
            self.report({"quarantined": fields})

    def _count_later(self, named: list[tuple[Owner, Quarantine]]) -> int:
        """Count the quarantines in `named` that began after all those of the last report."""
        last_reported = max(
            ((quarantine.index, quarantine.ordinal) for _, quarantine in self.named), default=(0, 0)
        )
        return sum(
            (quarantine.index, quarantine.ordinal) > last_reported for _, quarantine in named
        )


def _described(named: list[tuple[Owner, Quarantine]], machine: Machine) -> list[dict[str, Any]]:
    return [
        {
            "actor": machine.app.actor_types[actor].name,
            "key": to_plain(machine.app.decode_key(actor, key), STATE),
            "handler": quarantine.handler,
            "index": quarantine.index,
            "ordinal": quarantine.ordinal,
            "code": quarantine.code,
            "error": quarantine.error + machine.refused_line(quarantine.index, quarantine.ordinal),
        }
        for (actor, key), quarantine in named
    ]
