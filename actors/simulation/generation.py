"""Random histories for an App. The same seed gives the same histories.

A history begins where guidance.py says, and ends by letting its timers and effects run. In between,
each step is drawn from a few candidates, by their promise. Histories run without the checks of strict
mode; one that fails, reaches something new or has extreme values is repeated with them.
"""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from datetime import UTC, date, datetime, time, timedelta
from itertools import islice
from random import Random
from typing import Any

import attrs

from ..app import App
from ..effect import GaveUp
from ..fields.text_keys import Key
from ..limits import SECOND_NS
from ..machine.jobs.waits import Waits
from ..machine_state.pending_effects import decode_effect
from ..machine_state.timers import Timer
from ..schema.routes import Route, reply_types
from . import edges, steps
from .app_code import Code, Lines
from .arguments import Arguments
from .guidance import Candidate, Guide, is_external, name_of
from .run import Run, StrictTrial, ids_in
from .scenario import Scenario
from .steps import Advance, Ask, Finish, History, Restart, ReturnPost, RunJobs, Setup, Step, Upgrade
from .survey import Surveyor
from .values import KEYS, PAUSES_S, Strategy, Values

CANDIDATES = 2
TRIES_PER_STEP = 2
"""A history ends early if it needs more, on average."""
JOB_STEPS = (1, 1, 2, 100)
REPEATS = (1, 1, 2, 3, 5, 12)
COPIES_MAX, COPIED_STEPS_MAX = 6, 6
WAIT_MAX_NS = 400 * 86_400 * SECOND_NS
PERIODS = (*[1] * 100, *[2, 3, 5] * 4, 10, 10, 20, 100)
"""A pause is a multiple of the wait for the nearest timer: that one may repeat, and fire each time."""
ENDING_STEPS_MAX = 20
ENDING_REPEATS = 2
"""The ending waits no longer for a timer that has fired so often."""


class Generator:
    """Chooses the steps of histories, each based on the state that the earlier ones left."""

    def __init__(
        self,
        setup: Setup,
        seed: int,
        strategies: Mapping[Any, Strategy],
        keys: Mapping[type, Sequence[Key]],
        callers: Sequence[str],
    ) -> None:
        self.setup, self.callers, self._seed = setup, callers, seed
        self.values, self.guide = Values(seed, strategies, keys, callers), Guide(setup.app)
        self.lines = Lines(setup.app, setup.previous)
        code = self._code = Code.of(setup.app, setup.previous)
        self._surveyor = Surveyor(code)
        self._pauses_s = [*PAUSES_S, *(each.total_seconds() for each in code.constants[timedelta])]
        self._rng, self._run = Random(), Run(setup, False, self._surveyor, self.lines)

    def history(self, number: int, steps_max: int) -> tuple[list[Step], Scenario, Exception | None]:
        """Generate and run the next history. It ends at the first step that raises."""
        rng = self._rng = Random(f"{self._seed} {number}")
        upgrades = self.setup.previous is not None and number % 2 == 1
        run = self._run = Run(self.setup, upgrades, self._surveyor, self.lines)
        has_edges = number % edges.HISTORY_PERIOD == edges.HISTORY_PERIOD - 1
        arguments = Arguments(run, self.guide, self.values, self._code, rng, has_edges)
        beginning, history = self.guide.begin(rng, upgrades, steps_max), run.history
        if has_edges:  # Extreme values soon leave a state in which little else can happen.
            steps_max = min(steps_max, len(beginning) + steps_max // 4 + 1)
        limit = Lines(self.setup.app, self.setup.previous) if has_edges else nullcontext()
        for choice in self._steps(beginning, arguments, upgrades, steps_max):
            step = choice.step if isinstance(choice, Candidate) else choice
            try:
                with limit:  # For the invariants.
                    run.take(step, is_checked=len(history) >= len(beginning) - 1)
            except Exception as error:  # noqa: BLE001 - every kind is a finding
                return self._failure(history, upgrades, error)
            if isinstance(choice, Candidate):
                self.guide.learn(choice, run.scenario.refusal is None)
            self.guide.record(run, is_kept=not has_edges)
            if isinstance(step, Ask) and run.scenario.refusal is None:
                arguments.remember(step)
        if unchecked := history if has_edges else history[: self.guide.unchecked]:
            strict = steps.begin(self.setup, upgrades, StrictTrial)
            try:
                for step in unchecked:
                    steps.run(step, strict, self.setup)
                strict.check_invariants()
            except Exception as error:  # noqa: BLE001 - as above
                return self._failure(history, upgrades, error)
        if sys.gettrace() is not None:  # For the debugger or coverage tool.
            steps.replay(history, self.setup, is_limited=False)
        return history, run.scenario, None

    def _failure(
        self, history: list[Step], upgrades: bool, error: Exception
    ) -> tuple[list[Step], Scenario, Exception | None]:
        """The failure as a test would see it, which may be a few steps earlier."""
        taken: list[Step] = []
        if not upgrades or Upgrade() in history:
            scenario, raised = steps.replay(history, self.setup, lambda step, _: taken.append(step))
            if not upgrades or Upgrade() in taken:
                return taken, scenario, raised or error
        return [], steps.begin(self.setup, False), None  # The old version's bug.

    def with_current_ids(self, history: History, *, skips_refused: bool = False) -> History:
        """Part of a history, in which each command uses the ids that the earlier steps produce
        now."""
        run = Run(self.setup, Upgrade() in history, self._surveyor, self.lines)
        taken: list[Step] = []
        with suppress(Exception):  # It ends where it fails.
            for step in history:
                taken.append(self._renamed(step, run.renamed))
                run.take(taken[-1], is_checked=False)
                taken[-1:] = [] if skips_refused and run.scenario.refusal else run.history[-1:]
        return self.with_current_ids(taken) if skips_refused else taken

    def _steps(
        self, beginning: History, arguments: Arguments, upgrades: bool, steps_max: int
    ) -> Iterator[Step | Candidate]:
        """The steps of the current run, each chosen once the one before it has been taken."""
        rng, run = self._rng, self._run
        for step in beginning:
            yield self._renamed(step, run.renamed)
        left = rng.randint((steps_max - len(beginning) + 1) // 2, steps_max - len(beginning))
        upgrade_at = rng.randrange(left) + 1 if upgrades and not beginning else None
        for step in islice(self._walk(arguments), left * TRIES_PER_STEP):
            if left == upgrade_at:
                break
            yield step
            if not (left := left - (run.scenario.refusal is None)):
                break
        if upgrade_at is not None:
            yield Upgrade()
            yield from islice(self._walk(arguments), upgrade_at - 1)
        yield from islice(self._ending(), ENDING_STEPS_MAX)

    def _walk(self, arguments: Arguments) -> Iterator[Step | Candidate]:
        rng, run, guide, scenario = self._rng, self._run, self.guide, self._run.scenario
        routes = {app: self._some_routes(app) for app in (scenario.apps[0], self.setup.app)}
        while True:
            roll = rng.random()
            if roll < 0.005:
                yield Restart()
            elif roll < 0.025:
                yield self._pause(rng.choice(self._pauses_s))
            elif roll < 0.06 and (seconds := self._seconds_to_a_moment()) > 0:
                yield self._pause(seconds)
            elif roll < 0.3 and self._ready_jobs():
                yield self._run_jobs(rng.choice(JOB_STEPS))
            elif roll > 0.9 and scenario.posts:
                yield ReturnPost(rng.randrange(len(scenario.posts)))
            else:
                is_old_client = rng.random() < 0.2
                own = routes[scenario.apps[0 if is_old_client else -1]]
                candidates = [*arguments.candidates(own, CANDIDATES), *self._awaited()]
                weights = [guide.promise(at.name, at.actor, at.situation) for at in candidates]
                yield (chosen := rng.choices(candidates, weights)[0])
                step = run.history[-1]
                if isinstance(step, Ask) and run.touched and guide.varies(rng, chosen.name):
                    yield from self._variations(step, arguments)

    def _some_routes(self, app: App) -> dict[Route, float]:
        """With their weights. Each history neglects some commands, or long sequences of the others
        would be rare."""
        commands = [route for route in app.commands.values() if is_external(app, route)]
        if not commands:
            raise ValueError(f"App {app.name!r} has no command that a client may send")
        chosen = [route for route in commands if route.method.creates or self._rng.random() < 0.8]
        queries = [route for route in app.queries.values() if not route.method.internal]
        return dict.fromkeys(commands, 0.1) | dict.fromkeys(queries, 0.2) | dict.fromkeys(chosen, 1)

    def _variations(self, step: Ask, arguments: Arguments) -> Iterator[Step | Candidate]:
        """More of what has just succeeded, since that is how limits are exceeded."""
        rng, run = self._rng, self._run
        count = rng.choice(REPEATS)
        if rng.random() < 0.5:
            for _ in range(count):
                yield step
                if run.scenario.refusal is not None:
                    return
        elif ids := self._ids_of(step):
            # The steps that have led here, for another actor or item.
            old = rng.choice(ids)
            asks = [ask for ask, _ in run.changes if isinstance(ask, Ask)]
            copied = [ask for ask in asks if old in self._ids_of(ask)]
            copied = [*copied[:-1][: rng.randrange(COPIED_STEPS_MAX)], step]
            for _ in range(min(count + 1, COPIES_MAX)):
                new, run.renamed = arguments.unused(type(old)), {}
                for ask in copied:
                    yield self._renamed(ask, run.renamed | {old: new})
                if run.scenario.refusal is not None:
                    return

    def _ids_of(self, step: Ask) -> list[Key]:
        ids = [id for id in ids_in(step.message) if type(id) is not int]
        return [id for id in (step.key, *ids, step.caller) if id and type(id) in KEYS]

    def _awaited(self) -> Iterator[Candidate]:
        """Sometimes the next timer, and a result for one of the effects."""
        rng, run = self._rng, self._run
        timers = run.scenario.machine.state.timers
        if timers.by_id and rng.random() < 0.3 and (waiting := self._waiting()):
            timer = min(waiting, key=lambda timer: timer.deadline_ns)
            step = Advance(self._seconds_until(timer.deadline_ns) * rng.choice(PERIODS))
            yield self.guide.candidate(run.name_of(timer), step, run, run.address_of(*timer.owner))
        if timers.effects.by_key and rng.random() < 0.6 and (finish := self._finish()):
            yield finish

    def _finish(self) -> Candidate | None:
        rng, run = self._rng, self._run
        if not (effects := run.scenario.effects):
            return None
        timers = run.scenario.machine.state.timers
        pending = (timers.by_id[id] for id in timers.effects.by_key.values())
        owners = [timer.owner for timer in pending if decode_effect(timer.body).outcome is None]
        at = rng.randrange(len(effects))
        cls: type = effects[at].__class__
        number = sum(type(effect) is cls for effect in effects[:at])
        result = rng.choice((GaveUp, *reply_types(cls) * 3))
        step = Finish(
            cls, number, GaveUp() if result is GaveUp else self.values.message(result, rng)
        )
        return self.guide.candidate(name_of(step), step, run, run.address_of(*owners[at]))

    def _ending(self) -> Iterator[Step | Candidate]:
        """A forgotten timer or a late result does its harm only when it arrives."""
        fired = Counter[tuple[int, bytes, int]]()
        while True:
            waiting = self._waiting()
            if self._ready_jobs():
                yield self._run_jobs(JOB_STEPS[-1])
            elif self._rng.random() < 0.8 and (finish := self._finish()):
                yield finish
            elif any(fired[*timer.owner, timer.message_id] < ENDING_REPEATS for timer in waiting):
                deadline_ns = min(timer.deadline_ns for timer in waiting)
                due = (timer for timer in waiting if timer.deadline_ns == deadline_ns)
                fired.update({(*timer.owner, timer.message_id) for timer in due})
                yield Advance(self._seconds_until(deadline_ns))
            else:
                return

    def _ready_jobs(self) -> list[int]:
        machine = self._run.scenario.machine
        waits = Waits(machine.state, machine.active_limits.timers_max)
        return [job.id for job in waits.ready_jobs()]

    def _run_jobs(self, steps: int) -> RunJobs:
        """On replicas each job has its own pace, so any of them may take the next steps."""
        ready = self._ready_jobs()
        if len(ready) == 1:
            return RunJobs(steps)
        ids = [job.id for job in self._run.scenario.jobs]
        return RunJobs(steps, ids.index(self._rng.choice(ready)))

    def _waiting(self) -> list[Timer]:
        scenario = self._run.scenario
        timers = scenario.machine.state.timers.by_id.values()
        return [timer for timer in timers if timer.deadline_ns - scenario.time_ns <= WAIT_MAX_NS]

    def _seconds_until(self, deadline_ns: int) -> float:
        wait_ms = max(0, -((self._run.scenario.time_ns - deadline_ns) // 1_000_000))
        return wait_ms / 1_000 if wait_ms % 1_000 else wait_ms // 1_000

    def _seconds_to_a_moment(self) -> float:
        """To a time that the last actors hold, or to one of the code's durations away from it."""
        rng, run, moments = self._rng, self._run, list[datetime]()
        for address in run.changes[-1][1] if run.changes else ():
            values = run.described(*address).values
            moments += [held[-1] for held in values.get(datetime, {}).values()]
            moments += [
                datetime.combine(at[-1], time(), UTC) for at in values.get(date, {}).values()
            ]
        offset_s = rng.choice(self._pauses_s) * rng.choice((-1, -1, 0, 0, 1))
        return (rng.choice(moments) - run.scenario.now).total_seconds() + offset_s if moments else 0

    def _pause(self, seconds: float) -> Advance:
        """That long or a second longer, but at most a few periods of the nearest timer."""
        waits_s = (self._seconds_until(timer.deadline_ns) for timer in self._waiting())
        limit_s = min(waits_s, default=WAIT_MAX_NS // SECOND_NS) * self._rng.choice(PERIODS)
        return Advance(min(abs(seconds) + self._rng.choice((0, 1)), limit_s))

    def _renamed(self, step: Step, renamed: Mapping[Key, Key]) -> Step:
        """An earlier step, with other ids."""
        if not isinstance(step, Ask) or not renamed:
            return step

        def current(id: Any) -> Any:
            return renamed.get(id, id)

        cls: type = step.message.__class__
        app = self.setup.app if self.setup.app.id_of(cls) else self.setup.previous or self.setup.app
        actor = app.route_for(cls).actor
        key = (
            step.key if actor.has_text_keys or actor.name in self.values.keys else current(step.key)
        )
        caller = current(step.caller) if self.callers is steps.CALLERS else step.caller
        message = self.values.replace_ids(cls, step.message, current)
        return attrs.evolve(step, key=key, message=message, caller=caller)
