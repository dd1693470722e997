"""Generates and runs the histories of a simulation. A history is a sequence of steps, such as
commands and pauses. The same seed gives the same histories.

A *random history* has three parts. It begins (beginnings.py) with the steps of the user's fixture,
or with a *way*: the steps with which an earlier history reached a *landmark*, such as a line of the
App (landmarks.py). It goes on with new steps (walk.py). It ends by letting its timers and effects
run.

Two other sorts of history have budgets of their own. A *repetition* is a way in which one step or
one item of a list occurs twice (repetitions.py). A *late history* is a way with an outage that
makes its timers late (lateness.py).

Histories run without the checks of strict mode, which are slow. A history is run again with those
checks if it fails, reaches something new, or sends extreme values (edges.py).

The `Generator` has one method for each sort: `history`, `repetition` and `late_histories`. Each
history has its own `Run`, which takes the steps, and `Walk`, which chooses new ones. The `Guide`
(guidance.py) outlives the histories, and remembers what they have reached. A *choice* is a plain
step, or a `Candidate`: a newly made step from whose outcome the guide learns. `upgrades` says that
a history begins with the previous version of the App, and has an `Upgrade` step.
"""

import sys
from collections import Counter, deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import chain, islice
from math import inf
from random import Random
from typing import Any

from attrs import evolve

from ..fields.text_keys import Key
from . import beginnings, edges, steps
from .app_code import Code, Lines
from .arguments import Arguments
from .guidance import ENTRIES_PER_STEP, USUAL_LENGTH, Candidate, Guide
from .lateness import LateWalk
from .logins import Logins
from .openings import Openings
from .pauses import Pauses
from .renaming import Renaming
from .repetitions import Beginning, repeated_items, repeated_steps
from .run import Run, StrictTrial
from .scenario import Scenario
from .shortening import Shortener
from .shortfalls import Shortfalls
from .steps import Advance, Ask, History, PauseTooBusy, Setup, Step, Upgrade
from .survey import Surveyor
from .values import Strategy, Values
from .walk import Choices, Walk

FROM_NOTHING = 0.05
FROM_FIXTURE = 0.2
"""The shares of the random histories that begin with an empty state, and with the fixture. The
others begin with the way to a landmark."""
TOWARD_A_GOAL = 0.4
"""At most this share of the histories is spent on commands that have never succeeded."""
VARIED = 0.35
COMBINED = 0.25
"""The shares of the beginnings in which the way is changed at random, and in which it is combined
with a second way."""
SAME_WAY_TWICE = 0.4
"""The share of the combined beginnings that take the same way twice."""
PATIENCE = (4, 6, 12, 30)
"""After its beginning, a history ends once this many steps in a row have reached no rare landmark.
Each history draws one of the numbers."""
TRIES_PER_STEP = 2
"""A history ends early if its successful steps take more tries than this, on average."""
ENDING_STEPS_MAX = 20
"""The most steps that a history spends at its end on pending jobs, effects and timers."""
REPETITION_STEPS_MAX = 2_000
"""The most steps that all repetitions together may take. It is enough for a fixture of about thirty
commands."""
QUICK_FIXTURE_ENTRIES_MAX = 200
"""A fixture with at most this many log entries is repeated exactly. In a longer one, pauses skip
the runs of schedules that change nothing."""
LATE_SHARE = 0.3
"""The steps that late histories may take, as a share of the steps that random histories have
taken."""
LATE_START_STEPS = 4
"""The steps that each late history is charged for starting a scenario."""
TIMERS_PER_STEP = 10
"""A late history is charged one step for this many fired timers, which take about as long."""


class Generator:
    """The search of one simulation. It chooses each step from the state that the earlier steps have
    left, and from what earlier histories have reached."""

    def __init__(
        self,
        setup: Setup,
        seed: int,
        strategies: Mapping[Any, Strategy],
        keys: Mapping[type, Sequence[Key]],
        callers: Sequence[str],
    ) -> None:
        self.setup, self.callers, self._seed = setup, callers, seed
        self.values = Values(seed, strategies, keys, callers)
        self.lines = Lines(setup.app, setup.previous)
        code = self._code = Code.of(setup.app, setup.previous)
        self.guide = Guide(setup.app, code)
        self.shortfalls = Shortfalls()
        self._surveyor = Surveyor(code)
        self._fixture: History = setup.fixture
        self._new_run = partial(Run, setup, surveyor=self._surveyor, lines=self.lines)
        self._shortener = Shortener(self._new_run, self.values)
        self._logins = Logins(self._new_run, self.guide, self.values, code)
        self._repetitions = deque[tuple[Beginning, bool]]()
        """The repetitions still to run, each with whether it begins with the previous version."""
        self._repetition_steps = 0
        """The total steps of the repetitions that have been planned."""
        self._openings = Openings()
        self._late_steps = 0
        """The steps that the late histories have spent."""
        self._late_choices = Counter[Hashable]()
        """How often the late histories have aimed an outage at each timer."""
        self._known_steps = 0
        """How many of the current history's first steps repeat a known way. The invariants have
        held after those steps before, so they are not checked again."""

    def history(self, number: int, steps_max: int) -> tuple[list[Step], Scenario, Exception | None]:
        """Generate and run the random history with this number. It ends at the first step that
        raises. Return its steps, its scenario, and the exception if there was one.

        `_steps` chooses the steps. Each is taken, and then reported to the guide and the other
        parts of the search. At the end the history is charged to the budget, and repeated in strict
        mode as far as it has reached something new.

        A history with extreme values contributes no ways, since little else can happen in the
        states that it leaves.
        """
        rng = Random(f"{self._seed} {number}")
        # If there is a previous version of the App, every second history begins with it and
        # upgrades. History 0 repeats the fixture, so it must begin with the fixture's version.
        upgrading_turn = 0 if Upgrade() in self._fixture else 1
        upgrades = self.setup.previous is not None and number % 2 == upgrading_turn
        has_extremes = number % edges.HISTORY_PERIOD == edges.HISTORY_PERIOD - 1
        run = self._new_run(upgrades)
        history = run.history
        arguments = Arguments(run, self.guide, self.values, self._code, rng, has_extremes)
        walk = Walk(run, self.guide, self.values, arguments, Pauses(run, rng), rng)
        self.guide.begin_history()
        self._known_steps = 0
        limit = Lines(self.setup.app, self.setup.previous) if has_extremes else nullcontext()
        for choice in self._steps(walk, number, upgrades, has_extremes, steps_max):
            step = choice.step if isinstance(choice, Candidate) else choice
            if isinstance(choice, Candidate):
                self._known_steps = 0
            is_new = len(history) >= self._known_steps
            try:
                # `run.take` stops only a handler that never ends. An extreme value may keep an
                # invariant busy too, and `limit` stops that.
                with limit if is_new else nullcontext():
                    run.take(step, is_checked=is_new, is_traced=is_new)
            # End the history before this pause, since no test could repeat half a pause.
            except PauseTooBusy:
                self.guide.spend(run)
                self.shortfalls.note_history(run, was_too_busy=True)
                return self._replayed(history[:-1], upgrades, None)
            except Exception as error:  # noqa: BLE001 - every kind is a finding
                return self._replayed(history, upgrades, error)
            if isinstance(choice, Candidate):
                self.guide.learn(choice, run)
            self.guide.record(run, is_kept=not has_extremes)
            if not has_extremes:
                self._logins.note(run)
            runs_new_version = not upgrades or len(run.scenario.apps) > 1
            if not has_extremes and runs_new_version:
                self._openings.note(run)
            if isinstance(step, Ask) and run.scenario.refusal is None:
                arguments.remember(step)
        is_long_fixture = number == 0 and len(self._fixture) > USUAL_LENGTH
        # A long fixture is not charged, since it alone could use up the budget.
        if not is_long_fixture:
            self.guide.spend(run)
            self.shortfalls.note_history(run, was_too_busy=False)
        try:
            self._repeat_strictly(history, upgrades, has_extremes)
        except Exception as error:  # noqa: BLE001 - as above
            return self._replayed(history, upgrades, error)
        # A debugger or a coverage tool is active. The search's own trace function has hidden the
        # handlers from it, so run the history once more without that trace.
        if sys.gettrace() is not None:
            steps.replay(history, self.setup, is_limited=False)
        return history, run.scenario, None

    def repetition(self) -> tuple[list[Step], Exception | None]:
        """Run the next repetition (repetitions.py), if one is planned. It has a guide of its own,
        so that it changes neither the budget nor the choices of the random histories."""
        if not self._repetitions:
            return [], None
        beginning, upgrades = self._repetitions.popleft()
        rng = Random(f"{self._seed} repetition {len(self._repetitions)}")
        walk = self._unguided_walk(upgrades, rng)
        ending = islice(walk.ending(), ENDING_STEPS_MAX)
        return self._take_all(chain(beginning(walk), ending), walk, upgrades)

    def late_histories(self) -> Iterator[tuple[list[Step], Exception | None]]:
        """Run late histories (lateness.py) until they have had their share of the steps so far.
        Yield the steps of each, and its exception if there was one."""
        while self._openings and self._late_steps < LATE_SHARE * self.guide.steps_spent:
            rng = Random(f"{self._seed} late {self._late_steps}")
            way = self._openings.choose(rng)
            upgrades = Upgrade() in way
            walk = self._unguided_walk(upgrades, rng)
            outcome = self._take_all(LateWalk(walk, self._late_choices).steps(way), walk, upgrades)
            scenario = walk.run.scenario
            # Charge the start and the timers, and then the steps as `Guide.spend` counts them.
            self._late_steps += LATE_START_STEPS + scenario.timers_fired // TIMERS_PER_STEP
            self._late_steps += max(len(walk.run.history), len(scenario.log) // ENTRIES_PER_STEP)
            yield outcome

    def _unguided_walk(self, upgrades: bool, rng: Random) -> Walk:
        run, guide = self._new_run(upgrades), Guide(self.setup.app, self._code)
        arguments = Arguments(run, guide, self.values, self._code, rng, has_extremes=False)
        return Walk(run, guide, self.values, arguments, Pauses(run, rng), rng)

    def _take_all(
        self, choices: Choices, walk: Walk, upgrades: bool
    ) -> tuple[list[Step], Exception | None]:
        """Run a history from which the guide learns nothing."""
        run = walk.run
        for choice in choices:
            step = choice.step if isinstance(choice, Candidate) else choice
            try:
                # Some lines run only during a backlog, and should not be reported as untested.
                run.take(step, is_traced=run.scenario.has_backlog)
            except PauseTooBusy:
                break
            except Exception as error:  # noqa: BLE001 - every kind is a finding
                history, _, raised = self._replayed(run.history, upgrades, error)
                return history, raised
            if isinstance(step, Ask):
                walk.arguments.remember(step)
        return run.history, None

    def _plan_repetitions(self, way: History, variants: Iterable[Beginning]) -> None:
        """Queue these variants of a way, for as long as the budget of the repetitions lasts."""
        for beginning in variants:
            if self._repetition_steps + len(way) > REPETITION_STEPS_MAX:
                return
            self._repetition_steps += len(way)
            self._repetitions.append((beginning, Upgrade() in way))

    def _repeat_strictly(self, history: History, upgrades: bool, has_extremes: bool) -> None:
        """Run a history again with the checks of strict mode, up to its last step that reached
        something new. A history with extreme values is run to its end."""
        unchecked = self.guide.unchecked  # The positions of the steps that reached something new.
        if not has_extremes:
            history = history[: max(unchecked, default=-1) + 1]
        if history:
            strict = steps.begin(self.setup, upgrades, StrictTrial)
            for position, step in enumerate(history):
                strict.watch_finalizers(position in unchecked)
                steps.run(step, strict, self.setup)
            strict.check_invariants()

    def _replayed(
        self, history: list[Step], upgrades: bool, error: Exception | None
    ) -> tuple[list[Step], Scenario, Exception | None]:
        """Run a history again as the test that is printed for a failure would. Return the steps
        that were taken, the scenario, and the exception if there was one.

        The replay has all checks, so it may fail a few steps earlier than the search did. If it
        does not fail, the search's own `error` is returned. A failure before the upgrade is a bug
        of the previous version, and is only counted.
        """
        taken: list[Step] = []
        if not upgrades or Upgrade() in history:
            scenario, raised = steps.replay(history, self.setup, lambda step, _: taken.append(step))
            if not upgrades or Upgrade() in taken:
                return taken, scenario, raised or error
        if error is not None:
            self.shortfalls.note_failure_before_upgrade()
        return [], steps.begin(self.setup, False), None

    def with_current_ids(self, history: History, *, skips_refused: bool = False) -> History:
        """Take the steps of a shortened history, and return them with the ids that the earlier
        steps produce now (renaming.py). With `skips_refused`, leave out the refused steps."""
        run = self._new_run(Upgrade() in history)
        taken: list[Step] = []
        renaming = Renaming(run, self.values)
        with suppress(Exception):  # The result ends with the first step that raises.
            for step in history:
                # Add the step first, so that it is part of the result if it raises. Otherwise it is
                # replaced below by the run's copy, which knows the ids that it produced.
                taken.append(renaming.apply(step))
                run.take(taken[-1], is_checked=False, is_traced=False)
                renaming.learn(step, run.history[-1])
                taken.pop()
                if not (skips_refused and run.is_refused()):
                    taken.append(run.history[-1])
        # Leaving out refused steps moves the others in the log, which changes their ids again.
        return self.with_current_ids(taken) if skips_refused else taken

    def _steps(
        self, walk: Walk, number: int, upgrades: bool, has_extremes: bool, steps_max: int
    ) -> Choices:
        """Yield all steps of a random history. Each is chosen once the previous one has been
        taken.

        The beginning is the first of these that applies:

        1. The fixture, for history 0.
        2. A way on which logins.py has found a caller who gets further than the others.
        3. A way that has reached new code, shortened (`_discovery`).
        4. A random choice (`_beginning`).

        Then come up to `count` new steps, with the upgrade among them if that is still due. They
        stop early after `patience` steps without a rare landmark. The ending comes last.
        """
        rng = walk.rng
        run = walk.run
        length_max = steps_max + len(self._fixture)
        if number == 0:
            yield from self._quick_fixture()
            # These copies of the steps know the ids that they produce.
            self._fixture = list(run.history)
            self._plan_repetitions(self._fixture, repeated_items(self._fixture, self.values))
            self._plan_repetitions(self._fixture, repeated_steps(self._fixture))
        elif not has_extremes and not upgrades and (way := self._logins.search()):
            yield from beginnings.follow(walk, way)
        elif not has_extremes and (way := self._discovery(upgrades)):
            self._plan_repetitions(way, repeated_items(way, self.values))
            yield from beginnings.follow(walk, way)
        else:
            yield from _at_most(length_max - 1, self._beginning(walk, upgrades, length_max), run)
        room = max(1, min(steps_max, length_max - len(run.changes)))
        count = rng.randint((room + 1) // 2, room)
        patience = rng.choice(PATIENCE) if run.history else inf
        if has_extremes:  # Extreme values soon leave a state in which little else can happen.
            count = min(count, steps_max // 5 + 1)
        if upgrades and Upgrade() not in run.history:
            before_upgrade = rng.randrange(count)
            yield from _at_most(before_upgrade, walk.steps(), run)
            yield Upgrade()
            count -= before_upgrade + 1
        began = len(run.history)
        for choice in _at_most(count, walk.steps(), run):
            yield choice
            last_progress = max(began, self.guide.landmarks.last_rare_step)
            if len(run.history) - last_progress >= patience:
                break
        yield from islice(walk.ending(), ENDING_STEPS_MAX)

    def _quick_fixture(self) -> History:
        """Return the fixture's steps. In a long fixture, the pauses are changed to skip the idle
        runs of schedules. That moves later steps in the log, so their ids are updated too."""
        if self.setup.fixture_entries_count <= QUICK_FIXTURE_ENTRIES_MAX:
            return self._fixture
        with_ids = self.with_current_ids(self._fixture)
        return self.with_current_ids(
            [
                evolve(step, skips_idle=True) if isinstance(step, Advance) else step
                for step in with_ids
            ]
        )

    def _discovery(self, upgrades: bool) -> History:
        """Take the oldest way that has reached new code, and return it shortened. Return [] if
        there is none, or if it does not begin with the same version of the App as this history."""
        discoveries = self.guide.landmarks.discoveries
        if not discoveries:
            return []
        way, new_lines = discoveries[0]
        if (Upgrade() in way) != upgrades:
            return []
        discoveries.popleft()
        return self._shortener.shorten(way, new_lines)

    def _beginning(self, walk: Walk, upgrades: bool, length_max: int) -> Choices:
        """Choose how a random history begins, and return those steps."""
        rng = walk.rng
        if not upgrades and rng.random() < TOWARD_A_GOAL and (goal := self.guide.choose_goal(rng)):
            if goal.other_ways:
                return beginnings.gather(walk, goal)
            return beginnings.persist(walk, goal)
        if rng.random() < FROM_NOTHING or not (way := self._way(rng, upgrades, length_max)):
            return iter(())
        roll = rng.random()
        if roll < VARIED:
            # `vary` omits and repeats steps only in the second half. If it inserts or redraws a
            # command earlier, `history` resets this count.
            self._known_steps = len(way) // 2
            return beginnings.vary(walk, way)
        # A second way has the commands of the new version. So in a history that upgrades, the first
        # way must include the upgrade.
        if roll < VARIED + COMBINED and (Upgrade() in way) == upgrades:
            second = way
            if upgrades or rng.random() >= SAME_WAY_TWICE:
                second = self._way(rng, False, length_max)
            if second:
                return beginnings.combine(walk, way, second)
        self._known_steps = len(way) - 1
        return beginnings.follow(walk, way)

    def _way(self, rng: Random, upgrades: bool, length_max: int) -> History:
        """Choose a way to begin with: the fixture, a first part of it, or the way to a landmark."""
        fixture = self._fixture
        # The longer the fixture, the less often it is chosen, or it would use up the budget.
        share = FROM_FIXTURE * USUAL_LENGTH / max(USUAL_LENGTH, len(fixture))
        if fixture and (Upgrade() in fixture) == upgrades and rng.random() < share:
            return rng.choice((fixture, fixture[: rng.randint(1, len(fixture))]))
        return self.guide.landmarks.choose(rng, upgrades, length_max)


def _at_most(count: int, choices: Choices, run: Run) -> Choices:
    """Yield choices until `count` of them have been taken without a refusal, or the tries run
    out."""
    for choice in islice(choices, count * TRIES_PER_STEP):
        yield choice
        if not run.is_refused():
            count -= 1
        if not count:
            return
