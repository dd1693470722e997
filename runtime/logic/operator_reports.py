"""Gathers the reports that the logic process sends to operators between entries.

*Logic* is the process that applies the log's entries to the actors. A *hold* makes the cluster keep
events until an exporter has read them. The cluster drops a hold that has reached a limit.
"""

from collections.abc import Callable
from typing import Any

from ...actors.machine.machine import Machine
from ...shm import Counters
from .backlogs import BacklogReports
from .failure_reports import FailureReports
from .quarantine_reports import QuarantineReports
from .web_servers import WebServers


class OperatorReports:
    """Reports quarantined actors, failed handlers, backlogs, web servers and dropped holds."""

    def __init__(
        self,
        counters: Counters,
        report: Callable[[dict[str, Any]], None],
        clock_ns: Callable[[], int],
    ) -> None:
        self.quarantines = QuarantineReports(counters.counters["quarantined"], report)
        self.failures = FailureReports(
            report, on_near_limit=counters.counters["limits_half_used"].add
        )
        self.backlogs = BacklogReports(report, clock_ns)
        self.web_servers = WebServers(counters, clock_ns)
        self._report = report

    def poll(self, machine: Machine) -> None:
        """Send the reports that are due."""
        self.quarantines.poll(machine)
        self.failures.poll(machine)
        self.backlogs.poll(machine)
        self.web_servers.poll(machine.web_loads)
        while machine.dropped_holds:
            name, reason = machine.dropped_holds.popitem()
            message = f"The hold {name!r} is dropped, since {reason}: its export may lose events."
            self._report({"warning": message})

    def is_pending(self, machine: Machine) -> bool:
        """Whether a failure or a quarantine has yet to be reported."""
        if self.failures.is_pending(machine):
            return True
        return len(machine.state.quarantined) != self.quarantines.reported

    def end_replay(self, machine: Machine) -> None:
        """Forget what happened during the replay, since it was reported before the restart."""
        machine.dropped_holds.clear()
        self.backlogs.ignore(machine)
