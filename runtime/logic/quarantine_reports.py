"""Tells operators which actors are quarantined: by which handler, at which entry, and why.

Logic reports to the supervisor at most once a second, and names only the newest few, since a broken
handler may quarantine thousands of actors a second (I10). The count is always exact, also in the
metrics. While logic replays the log it reports nothing; afterwards it reports them all, so each
start repeats the report. `replica.json` holds the last report.
"""

from collections.abc import Callable
from itertools import islice
from typing import Any

from attrs import define, field

from ...actors.codec.json_values import STATE, to_plain
from ...shm import Counter, monotonic_ns
from ..replica.reporting import reporting
lazy from ...actors.machine.machine import Machine

NAMED_MAX = 8
REPORT_NS = 1_000_000_000


@define(eq=False)
class QuarantineReports:
    """Logic's side of the reports."""

    counter: Counter
    report: Callable[[dict[str, Any]], None]
    clock_ns: Callable[[], int] = monotonic_ns
    reported: int = field(default=0, init=False)
    next_ns: int = field(default=0, init=False)

    def poll(self, machine: Machine) -> None:
        """Report the actors that were quarantined since the last report."""
        count = len(machine.state.quarantined)
        if count == self.reported:
            return
        now_ns = self.clock_ns()
        if now_ns < self.next_ns:
            return
        self.next_ns = now_ns + REPORT_NS
        self.counter.set(count)
        new, self.reported = max(0, count - self.reported), count
        with reporting("The report of quarantined actors"):
            self.report({"quarantined": {"count": count, "new": new, "newest": _newest(machine)}})


def _newest(machine: Machine) -> list[dict[str, Any]]:
    quarantined = machine.state.quarantined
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
        for (actor, key), quarantine in islice(reversed(quarantined.items()), NAMED_MAX)
    ]
