"""Runs a query so that it cannot stop the replica.

Each query is copied to where the supervisor sees it. If it exceeds its budget, the supervisor sends
SIGUSR2, which interrupts the application's code; the query is then answered with an error. A query
that has crashed an earlier logic process is refused. Queries are not in the log, so neither changes
replicated state.
"""

import signal
from collections.abc import Collection
from types import FrameType

from attrs import define

from ...actors.machine.machine import Machine
from ..replica.running_command import (
    IDLE,
    OVERDUE,
    QUERYING,
    RUNNING,
    RunningCommand,
    failed_answer,
    fingerprint,
)
from .code_hash import OWN, SHIPPED

CRASHED = "this query has crashed the replica's logic process, and is not run again"
_SHIPPED = tuple(SHIPPED)


class QueryInterrupted(KeyboardInterrupt):
    """Raised inside a query that has exceeded its budget. `except Exception` does not catch it."""


@define(eq=False)
class QueryGuard:
    """Stands between logic and `Machine.query`."""

    running: RunningCommand
    budget_ms: int = 0
    crashed: Collection[str] = ()
    """The fingerprints of the queries that have crashed logic."""

    def install(self) -> None:
        """Handle the supervisor's signal."""
        signal.signal(signal.SIGUSR2, self._interrupt)

    def answer(self, machine: Machine, query: memoryview) -> bytes:
        """The ANSWER slot for a QUERY slot."""
        index, running = machine.state.index, self.running
        if self.crashed and fingerprint(query) in self.crashed:
            return failed_answer(query, index, CRASHED)
        running.query[: len(query)] = query
        running.words[RUNNING] = QUERYING
        try:
            answer = machine.query(query, index)
        except QueryInterrupted:
            why = f"the query was interrupted after {self.budget_ms} ms (--query-budget-ms)"
            answer = failed_answer(query, index, why)
        running.words[RUNNING] = IDLE  # Not after another exception: the supervisor must see it.
        return answer

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        """leftfold's own code is never interrupted, since it may be rolling a write back. The
        supervisor repeats the signal."""
        running = self.running
        if frame is None or not 0 != running.query_number() == running.words[OVERDUE]:
            return
        module = str(frame.f_globals.get("__name__"))
        if module.partition(".")[0] != OWN or module.startswith(_SHIPPED):
            raise QueryInterrupted
