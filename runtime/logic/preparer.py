"""Prepares the state for another build between entries, when consensus asks for that, and frees
what a switch leaves behind (actors/releases/converting/preparation.py).

To *prepare* is to convert a copy of the actors for the other build, so that the switch to that
build causes no long pause. The work is done in *slices* of a few milliseconds, one after each run
of entries. If commands change actors faster than that, the slices grow. If the backlog of actors to
convert still does not end, the replica calls itself ready anyway, and does the rest at the switch.

A slice runs the new build's upcasters, and has no entry that an operator could skip. So the
supervisor interrupts a slice that is stuck (runtime/supervisor/stalls.py). No further slice is then
run until the replica is restarted, and the old build goes on serving.

The logic process calls a `Preparer` for four things:

    objection   look for mistakes in the offered build, before a leader proposes it
    answer      start, continue or stop a preparation as consensus asks, and report its progress
    work        run one slice: free old actors if there are any, or else convert actors
    retire      hand over the old state after a switch, to be freed in slices

The *offered* build is the version of the app that this replica was started with. A request's *goal*
says who wants the switch: ROLLOUT is the leader's own move to the offered build, BACK is an
operator's return to the previous build, and any other goal is an operator's request for the offered
build.
"""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from enum import Enum, auto

from attrs import define, evolve, field

from ...actors.machine.machine import Machine
from ...actors.machine_state.state import State
from ...actors.protocol.build_record import BuildRecord
from ...actors.releases.converting.build_change import Indexes
from ...actors.releases.converting.leftovers import Leftovers
from ...actors.releases.converting.preparation import Preparation, is_large
from ...actors.releases.predicting.screening import mistakes_in, with_other_reasons
from ..errors import OperatorError
from ..protocol.build_names import Build
from ..protocol.preparation import Goal, Progress, Stage
from ..replica.running_command import IDLE, ORDINAL, PREPARING, RUNNING
from .build_objections import RESTORED, LocalFiles
from .query_guard import QueryInterrupted

SLICE_ACTORS = 500
"""The size of a slice on an idle replica, unless its time runs out first."""
SLICE_NS = 5_000_000
"""The time for a slice of that size: about what a client waits for a sync of the disk."""
SLICE_ACTORS_MAX = 8_000
"""How far a slice may grow to keep up with commands. Clients wait while it runs."""
PASSES_MAX = 5
"""How much work a preparation may do before it counts as ready, as a multiple of its first backlog."""


class Phase(Enum):
    """What the preparer is doing.

        from                     when                                    to
        IDLE                     consensus asks, and the state is large  CONVERTING
        CONVERTING               the backlog or the allowance ends       KEEPING_UP
        CONVERTING, KEEPING_UP   the machine ends the preparation        IDLE
        CONVERTING, KEEPING_UP   the supervisor interrupts a slice       STOPPED

    After a slice has failed, the next request gets the reason, and ends the preparation.
    """

    IDLE = auto()
    CONVERTING = auto()
    KEEPING_UP = auto()
    """The replica is ready, and converts the changed actors whenever they fill a slice."""
    STOPPED = auto()
    """A slice was interrupted, or has ended an earlier logic process. This phase is final."""


@define(eq=False)
class Attempt:
    """One preparation, with the figures that pace its slices."""

    preparation: Preparation
    goal: Goal
    first_backlog: int
    backlog: int
    """How many actors were left to convert after the last slice."""
    allowance: int
    """How many more changed actors may be converted before the replica counts as ready anyway."""
    slice_actors: int
    """How many actors fill a slice. It is lower than SLICE_ACTORS if they are slow to convert."""


@define(eq=False)
class Preparer:
    """Decides when logic runs a slice of a preparation, and how large that is."""

    offered: BuildRecord
    running_words: memoryview
    """The shared words in which the supervisor sees what logic is running."""
    clock_ns: Callable[[], int]
    phase: Phase = Phase.IDLE
    files: LocalFiles | None = None
    on_dropped_cycles: Callable[[], None] = field(default=lambda: None, init=False)
    """Called when the preparer has let go of an actor whose cycles are too many for a slice."""
    _refusal: Progress | None = field(default=None, init=False)
    """Why the offered build could not be rolled out. As after an entry that refuses a build, it then
    waits for an operator, even if commands correct the data."""
    _attempt: Attempt | None = field(default=None, init=False)
    """There is an attempt exactly while the phase is CONVERTING or KEEPING_UP."""
    _slices: int = field(default=0, init=False)
    """Numbers the slices, so that the supervisor can tell a stuck one from a series of them."""
    _leftovers: Leftovers = field(factory=Leftovers, init=False)
    """The actors of former states and abandoned copies, which have yet to be freed."""
    _screened_against: bytes = field(default=b"", init=False)
    """The active build for which `_objection` was computed. To *screen* a build is to look for
    mistakes in its upcasters and migrations."""
    _objection: str = field(default="", init=False)

    def objection(self, machine: Machine) -> str:
        """Return why a leader should not propose the offered build, or "" if there is no reason."""
        if self.files and self.files.keeps_restored_build(machine, self.offered):
            return RESTORED
        is_other_code = machine.build is not None and not self.offered.is_called(machine.build.name)
        if not is_other_code or not Build.read(self.offered.names).needs_screening:
            return ""
        if self._screened_against != machine.state.build:
            self._screened_against = machine.state.build
            # This objection stands unless the screening below runs to its end.
            self._objection = "one of its upcasters hangs or crashes"
            if self.phase is not Phase.STOPPED:
                saved = self.files and self.files.saved_schema()
                with self._supervised(machine):
                    mistakes = mistakes_in(machine, self.offered, saved)
                    # This objection stands if the rest of the check is interrupted.
                    self._objection = "; ".join(mistakes)
                    if mistakes:
                        self._objection = self._with_all_reasons(machine, mistakes)
        return self._objection

    def _with_all_reasons(self, machine: Machine, mistakes: list[str]) -> str:
        """Return the objection for these mistakes, along with any other reasons to refuse the
        build.

        Clients wait during the search for other reasons, so it is skipped if the state is large.
        """
        if is_large(machine.app, machine.state):
            return "; ".join([*mistakes, "`leftfold upgrade --check` lists any other reasons"])
        return with_other_reasons(machine, self.offered, mistakes, self._begin_slice)

    def answer(self, machine: Machine, rules: int, goal: Goal) -> Progress:
        """Begin or continue to prepare for the cluster version `rules`, and return the progress. A
        version of 0 stops the preparation."""
        if goal is Goal.BACK:
            build = machine.state.previous_build
        else:
            build = evolve(self.offered, rules=rules).encode()
        attempt = self._attempt
        # End a preparation that was begun for a different request.
        if attempt and (attempt.preparation.build != build or attempt.goal is not goal):
            machine.stop_preparing()
        self._drop_if_ended(machine)
        if goal is Goal.ROLLOUT and self._refusal is not None:
            return self._refusal
        if rules and self.phase is Phase.IDLE:
            self._begin(machine, build, goal)

        progress = self._progress(machine)
        if progress.stage is Stage.FAILED:
            machine.stop_preparing()
            self._drop_if_ended(machine)
            if goal is Goal.ROLLOUT:
                self._refusal = progress
        return progress

    def _begin(self, machine: Machine, build: bytes, goal: Goal) -> None:
        # For an operator's `--back` or `--now`, dropped values do not fail the preparation. The
        # entry that switches builds decides on them, so that its refusal can name lost timers too.
        may_drop = goal is not Goal.ROLLOUT
        try:
            preparation = machine.begin_preparing(build, may_drop=may_drop)
        except OperatorError:  # The previous build cannot be imported here; the entry reports that.
            return
        if preparation is not None:
            backlog = preparation.backlog
            allowance = PASSES_MAX * max(backlog, SLICE_ACTORS_MAX)
            self._attempt = Attempt(preparation, goal, backlog, backlog, allowance, SLICE_ACTORS)
            self.phase = Phase.CONVERTING

    def _progress(self, machine: Machine) -> Progress:
        if self.phase is Phase.STOPPED:
            return Progress(Stage.STOPPED)
        if self.phase is Phase.IDLE:  # There is nothing to prepare.
            return Progress(Stage.READY, 100)
        assert self._attempt is not None
        preparation = self._attempt.preparation
        if preparation.failure:
            return Progress(Stage.FAILED, failure=preparation.failure)
        if self.phase is Phase.KEEPING_UP:
            return Progress(Stage.READY, 100)
        total = max(1, machine.state.actors_count, self._attempt.first_backlog)
        percent_left = 100 * preparation.backlog // total
        # The forecast is reported only once, since the operator may correct the data before the
        # next attempt.
        forecast, preparation.forecast = preparation.forecast, ""
        # The backlog may count an actor twice, and 100 % is reserved for a replica that is ready.
        return Progress(Stage.PREPARING, max(0, min(99, 100 - percent_left)), forecast=forecast)

    def retire(self, state: State, indexes: Indexes | None) -> None:
        """Free this state in slices, now that another build has taken over from it."""
        self._refusal = None
        for id, instances in state.actors.items():
            self._leftovers.add(instances, (indexes or {}).get(id, {}).values())

    @property
    def has_work(self) -> bool:
        """Whether `work` has something to do."""
        return bool(self._leftovers) or self._is_due

    @property
    def holds_copy(self) -> bool:
        """Whether the process holds actors besides the state's own."""
        return bool(self._leftovers) or self._attempt is not None

    @property
    def _is_due(self) -> bool:
        """Whether a slice of conversion should run: always until the replica is ready, and after
        that only when enough actors have changed to fill a slice."""
        attempt = self._attempt
        if attempt is None or attempt.preparation.failure:
            return False
        return self.phase is Phase.CONVERTING or attempt.preparation.backlog >= attempt.slice_actors

    def work(self, machine: Machine) -> bool:
        """Do one slice, if one is due, and return whether it was."""
        self._drop_if_ended(machine)
        if self._leftovers:
            has_dropped_cycles = self._leftovers.free(SLICE_ACTORS)
            if has_dropped_cycles:
                self.on_dropped_cycles()
            machine.collect_garbage(0)
            return True
        if self._attempt is None or not self._is_due:
            return False
        self._convert(machine, self._attempt)
        return True

    def _convert(self, machine: Machine, attempt: Attempt) -> None:
        """Run a slice that is large enough to gain on the commands."""
        preparation = attempt.preparation
        # `growth` is what commands have added to the backlog since the last slice. This slice gets
        # room for that on top of its usual size, and more time in proportion.
        growth = max(0, preparation.backlog - attempt.backlog)
        budget = min(SLICE_ACTORS + growth, SLICE_ACTORS_MAX)
        deadline_ns = self.clock_ns() + SLICE_NS * budget // SLICE_ACTORS
        backlog_before = preparation.backlog
        with self._supervised(machine):
            machine.prepare_slice(budget, lambda: self.clock_ns() >= deadline_ns)
        if self.clock_ns() >= deadline_ns:
            # The time ran out, so fewer of these actors are enough to fill a slice.
            converted = backlog_before - preparation.backlog
            attempt.slice_actors = max(1, min(converted, SLICE_ACTORS))
        machine.collect_garbage(1)  # Otherwise one collection would meet all the new objects.
        attempt.backlog = preparation.backlog
        if self.phase is Phase.CONVERTING and not preparation.failure:
            # Only growth is charged, so the first pass always ends, however large its actors are.
            attempt.allowance -= min(growth, budget)
            if attempt.backlog == 0 or attempt.allowance <= 0:
                self.phase = Phase.KEEPING_UP

    @contextmanager
    def _supervised(self, machine: Machine) -> Generator[None]:
        """Run the new build's code within this block, where the supervisor may interrupt it."""
        self._begin_slice()
        self.running_words[RUNNING] = PREPARING
        try:
            yield
        except QueryInterrupted:
            machine.stop_preparing()
            self._drop_if_ended(machine)
            self.phase = Phase.STOPPED
        # Any other exception skips this line, so that the supervisor sees what ended the process.
        self.running_words[RUNNING] = IDLE

    def _begin_slice(self) -> None:
        self._slices += 1
        self.running_words[ORDINAL] = self._slices

    def _drop_if_ended(self, machine: Machine) -> None:
        """Become idle if a switch, a quarantine or a restored snapshot has ended the preparation."""
        attempt = self._attempt
        if attempt is None or attempt.preparation is machine.preparation:
            return
        self._attempt = None
        self.phase = Phase.IDLE
        # Hand what the preparation has built to `_leftovers`, which frees it in slices. If a switch
        # has made a copy part of the state, that copy stays.
        for id, copy in attempt.preparation.copies.items():
            copy.early_copies.clear()
            if copy.instances is not machine.state.actors.get(id):
                self._leftovers.add(copy.instances, copy.indexes.values())
            if copy.checker is not None:
                for table in copy.checker.findings.tables:
                    self._leftovers.add(table, ())
