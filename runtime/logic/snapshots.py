"""Starts and collects the children that write snapshots (snapshot_child.py), and tells consensus what
snapshots and entries cost (runtime/replica/recovery_costs.py).

The child of a regular snapshot goes on to check the invariants, which can take minutes. Interim
snapshots, which only shorten a restart (runtime/consensus/compaction/snapshot_schedule.py), have a
child of their own, so they neither wait for that check nor end it.
"""

from collections.abc import Callable, Iterator
from typing import Any

from attrs import define, field

from ...actors.machine.machine import Machine
from ...shm import Counters, monotonic_ns
from ..protocol import slots
from ..replica.recovery_costs import (
    APPLIED_AT_FORK_NS,
    APPLIED_NS,
    COPYING_NS,
    LOAD_NS,
    SNAPSHOT_CPU_NS,
    no_costs,
)
from ..replica.reporting import reporting
from .snapshot_child import EXIT_NOT_ENCODABLE, SnapshotChild


@define(eq=False)
class Snapshots:
    """Logic's side of taking snapshots."""

    regular: SnapshotChild
    interim: SnapshotChild
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    _newest: SnapshotChild = field(init=False)
    """Whichever of the two children was started last."""
    _is_cost_noted: bool = field(default=False, init=False)
    """Whether `_costs` already has the costs of that child's snapshot."""
    _costs: memoryview = field(init=False)
    """The words in shared memory from which consensus reads the costs."""

    def __attrs_post_init__(self) -> None:
        self._newest, self._costs = self.regular, self.counters.words["recovery_costs"]
        self._costs[:] = no_costs()

    @property
    def has_children(self) -> bool:
        """Whether a child is yet to be collected."""
        return bool(self.regular.pid or self.interim.pid)

    def applied(self, took_ns: int) -> None:
        """Note the time that some entries took."""
        self._costs[APPLIED_NS] += took_ns

    def loaded(self, took_ns: int) -> None:
        """Note the time that it took to replace the state by a snapshot."""
        self._costs[LOAD_NS] = took_ns
        self._costs[APPLIED_NS] = self._costs[APPLIED_AT_FORK_NS] = 0

    def make_way(self, request: slots.TakeSnapshot) -> None:
        """Kill the children that are in this snapshot's way. The caller must then `collect` them.

        Consensus asks only after the last snapshot has finished. But on busy cores, that snapshot's
        low-priority child may not have exited yet.
        """
        # The regular child has a `cpu_ns` once it has sent its snapshot. From then on it only
        # checks invariants, which it can go on doing while an interim snapshot is written.
        regular_may_stay = request.reason == slots.INTERIM and self.regular.cpu_ns is not None
        in_the_way = (self.interim,) if regular_may_stay else (self.interim, self.regular)
        for child in in_the_way:
            if child.pid:
                child.process.kill()

    def begin(
        self, machine: Machine, request: slots.TakeSnapshot, tell_journal: Callable[[bytes], None]
    ) -> str | None:
        """Fork the child, or return why there will be no snapshot."""
        self._newest = self.interim if request.reason == slots.INTERIM else self.regular
        self._costs[APPLIED_AT_FORK_NS] = self._costs[APPLIED_NS]
        self._is_cost_noted = False
        began_ns = monotonic_ns()
        reason = self._newest.begin(machine, request, tell_journal)
        if reason is None:
            self.counters.histograms["fork_ns"].record(monotonic_ns() - began_ns)
            self.counters.counters["snapshots"].add()
            self.counters.counters["snapshot_begun_index"].set(request.index)
        return reason

    def collect(self, tell_journal: Callable[[bytes], None]) -> Iterator[tuple[int, bytes, str]]:
        """Report the children that have ended, and yield each actor that a child could not encode:
        its type, its key and the offending value."""
        for child in (self.regular, self.interim):
            if (status := child.ended()) is not None:
                tell_journal(slots.pack_snapshot_ended(child.index, status))
                with reporting("The report on the invariants"):
                    child.invariants.collect(child.index, self.counters.counters, self.report)
                if status == EXIT_NOT_ENCODABLE:
                    yield child.refused
        if not self._is_cost_noted and (cpu_ns := self._newest.cpu_ns) is not None:
            self._costs[SNAPSHOT_CPU_NS] = cpu_ns
            self._costs[COPYING_NS] = self._newest.process.copying_ns()
            self._is_cost_noted = True
