"""Prepares the state for another build between entries, when consensus asks for that, and frees
what a switch leaves behind (actors/machine/upgrade/preparation.py).

A slice takes a few milliseconds, and one runs after each run of entries. If commands change actors
faster than that, the slices grow. If the backlog still does not end, the replica calls itself ready
anyway, and does the rest at the switch.

A slice runs the new build's upcasters, and has no entry that an operator could skip. So the supervisor
interrupts one that is stuck (runtime/supervisor/stalls.py). None is then run until the
replica is restarted, and the old build goes on serving.
"""

from attrs import define, evolve, field

from ...actors.machine.machine import Machine
from ...actors.machine.upgrade.build_change import Indexes
from ...actors.machine.upgrade.preparation import Leftovers, Preparation
from ...actors.machine_state.state import State
from ...actors.protocol.build_record import BuildRecord
from ..errors import OperatorError
from ..protocol.preparation import Goal, Progress, Stage
from ..replica.running_command import IDLE, ORDINAL, PREPARING, RUNNING
from .query_guard import QueryInterrupted

SLICE_ACTORS, SLICE_ACTORS_MAX = 500, 8_000
PASSES_MAX = 5
"""How much work a preparation may do before it counts as ready, as a multiple of its first backlog."""


@define(eq=False)
class Preparer:
    """See the module docstring."""

    offered: BuildRecord
    words: memoryview
    """Those of the running command."""
    is_stopped: bool = False
    """Whether a slice was interrupted, or has ended an earlier logic process."""
    _goal: Goal = field(default=Goal.ROLLOUT, init=False)
    _slices: int = field(default=0, init=False)
    _preparation: Preparation | None = field(default=None, init=False)
    _leftovers: Leftovers = field(factory=Leftovers, init=False)
    _backlog: int = field(default=0, init=False)
    """After the last slice."""
    _allowance: int = field(default=0, init=False)
    _is_ready: bool = field(default=False, init=False)
    _may_retry: bool = field(default=False, init=False)

    def answer(self, machine: Machine, rules: int, goal: Goal) -> Progress:
        """Begin to prepare for this cluster version, or go on; with 0, stop."""
        build = machine.state.previous_build
        if goal is not Goal.BACK:
            build = evolve(self.offered, rules=rules).encode()
        if machine.preparation and (machine.preparation.build, self._goal) != (build, goal):
            machine.stop_preparing()
        self._goal = goal
        self._drop_if_ended(machine)
        if self.is_stopped:
            return Progress(Stage.STOPPED)
        if rules and self._preparation is None and (begun := self._begin(machine, build)):
            self._preparation, self._backlog, self._is_ready = begun, begun.backlog, False
            self._allowance = PASSES_MAX * max(begun.backlog, SLICE_ACTORS_MAX)
        preparation, self._may_retry = self._preparation, True
        if preparation is None:
            return Progress(Stage.READY, 100)
        if preparation.failure:
            if goal is not Goal.ROLLOUT:  # The next request must not get this old verdict.
                machine.stop_preparing()
                self._drop_if_ended(machine)
            return Progress(Stage.FAILED, failure=preparation.failure)
        if self._is_ready:
            return Progress(Stage.READY, 100)
        count = max(1, machine.state.actors_count)
        return Progress(Stage.PREPARING, max(0, min(99, 100 - 100 * preparation.backlog // count)))

    def _begin(self, machine: Machine, build: bytes) -> Preparation | None:
        """An operator's entry gets its verdict on lost values at the switch, from the copy's counts,
        so that it names lost timers too."""
        try:
            return machine.begin_preparing(build, may_drop=self._goal is not Goal.ROLLOUT)
        except OperatorError:  # The previous build cannot be imported here; the entry reports that.
            return None

    def retire(self, state: State, indexes: Indexes | None) -> None:
        """Another build has taken over from this state."""
        for id, instances in state.actors.items():
            self._leftovers.add(instances, (indexes or {}).get(id, {}).values())

    @property
    def has_work(self) -> bool:
        """Whether `work` has something to do."""
        return bool(self._leftovers) or self._is_due

    @property
    def _is_due(self) -> bool:
        if (preparation := self._preparation) is None:
            return False
        if preparation.failure:
            return self._may_retry
        return not self._is_ready or preparation.backlog >= SLICE_ACTORS

    def work(self, machine: Machine) -> bool:
        """Do one slice, if one is due."""
        self._drop_if_ended(machine)
        if self._leftovers:
            self._leftovers.free(SLICE_ACTORS)
            return True
        if (preparation := self._preparation) is None or not self._is_due:
            return False
        growth = max(0, preparation.backlog - self._backlog)
        budget = min(SLICE_ACTORS + growth, SLICE_ACTORS_MAX)
        self._run_slice(machine, budget)
        machine.collect_garbage(1)  # Otherwise one collection would meet all the new objects.
        self._backlog, self._may_retry = preparation.backlog, False
        if not preparation.failure:
            # The first pass always ends, however large its actors are.
            self._allowance -= min(growth, budget)
            self._is_ready |= not self._backlog or self._allowance <= 0
        return True

    def _run_slice(self, machine: Machine, budget: int) -> None:
        self.words[ORDINAL] = self._slices = self._slices + 1
        self.words[RUNNING] = PREPARING
        try:
            machine.prepare_slice(budget)
        except QueryInterrupted:
            self.is_stopped = True
            machine.stop_preparing()
        self.words[RUNNING] = IDLE  # Not after another exception: the supervisor must see it.

    def _drop_if_ended(self, machine: Machine) -> None:
        """A switch, a quarantine or a restored snapshot ends a preparation."""
        preparation = self._preparation
        if preparation is None or preparation is machine.preparation:
            return
        self._preparation = None
        for id, copy in preparation.copies.items():
            if copy.instances is not machine.state.actors.get(id):
                self._leftovers.add(copy.instances, copy.indexes.values())
