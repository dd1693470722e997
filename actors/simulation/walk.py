"""Chooses the new steps of a simulated history. Each is drawn from a few candidates, weighted by
their *promise*: how likely they are to reveal something new (guidance.py).

A *history* is one sequence of steps that a simulation tries on an app (steps.py). A step may be a
command or a query (`Ask`), a pause (`Advance`), the result of an effect (`Finish`), and so on. The
*run* executes the history and knows its state. The *guide* keeps counts across all histories. A
*route* is a message class with the method that handles it.

Most methods are generators. The caller takes each step before it asks for the next, so after a
`yield`, the run shows that step's outcome.

The probabilities are estimates, of which only the rough size has a reason. Any change gives other
histories, so judge it by tests/tools/simulation/test_benchmark.py.

A `Walk` has two main generators. `steps` yields the middle of a history, and `ending` lets what is
pending run. Most of the middle comes from these methods:

- `_promising_step` chooses among a few commands, pauses and results of effects.
- `probe` sends a command that has seldom been sent at such a moment.
- `insist` follows a refused command, and retries it with other arguments or after a pause.
- `_variations` follows a successful command, and repeats it, or copies it for other ids.

A generator yields a `Candidate` if the guide is to learn from the outcome, and otherwise a bare
step. The guide's *milestone* is the rarest step that has succeeded in this history so far.
"""

from collections.abc import Hashable, Iterator
from random import Random
from typing import cast

from attrs import evolve

from ..app import App
from ..effect import GaveUp
from ..fields.text_keys import Key
from ..machine.jobs.waits import Waits
from ..machine_state.pending_effects import EFFECT
from ..machine_state.timers import Timer
from ..schema.routes import Route, reply_types
from .arguments import Arguments
from .guidance import Candidate, Guide, is_external
from .pauses import Pauses
from .renaming import Renaming
from .run import Run, ids_in, pending_effects
from .source import fields_of
from .steps import Address, Advance, Ask, Finish, Restart, ReturnPost, RunJobs, Step, name_of
from .values import KEYS, Values

# One roll decides whether a step is of a special kind. Each kind takes the rolls from the previous
# bound up to its own.
RESTART_BELOW = 0.005
"""Restarts are rare: they are slow, and a single one anywhere in a history shows what a snapshot
loses."""
ANY_PAUSE_BELOW = 0.02
SHORT_PAUSE_BELOW = 0.035
"""Pauses that aim at nothing are rare, since whatever the history has set up may expire in them."""
JOB_BELOW = 0.3
"""A running job gets about every fourth step, so that commands come between its visits."""
RETURNED_POST_ABOVE = 0.9
"""A roll above this returns a post to its sender. So most posts stay under way for some steps, in
which their sender can change."""

# The chances that a kind of step is among the candidates, of which the most promising usually wins.
RESULT_CHANCE = 0.7
"""The chance of an effect's result. It is high, since an actor that awaits a result can do little
else."""
TIMER_CHANCE = 0.3
MOMENT_CHANCE = 0.4
"""The chances of a pause until a timer, and until a time that an actor holds. They are low, since a
pause cannot be taken back."""
NEXT_TIMER_SHARE = 0.5
"""The share of the pauses for a timer that aim at the nearest one. The others aim at any timer, so
that frequent timers do not hide a distant one."""
OLD_CLIENT_SHARE = 0.2
"""The share of the commands after an upgrade that use the previous version's messages. Most should
test the new code's own."""

FAVORED_SHARE = 0.8
NEGLECTED_WEIGHT = 0.1
"""Each history favors this share of the commands, and gives the others this weight. If all had the
same weight, long sequences of a few commands would be rare."""
QUERY_WEIGHT = 0.2
"""The weight of a query, where a favored command has 1. A query can fail, but leads to no new
state."""
ANSWER_WEIGHT = 3
"""The weight of each type of result, where GaveUp has 1: giving up usually ends a workflow."""
ANSWER_FIRST_SHARE = 0.9
"""How often, at the end of a history, an effect's result comes before the next timer. Otherwise the
result is late."""
SAME_COMMAND_SHARE = 0.6
"""The share of the variations that repeat the same command, which may exceed one actor's limits.
The others copy it for other ids, which may exceed limits that actors share."""

CANDIDATES = 2
"""How many commands compete for a step. Each takes time to draw, and only one is sent."""
JOB_STEPS = (1, 1, 2, 100)
"""How many steps a job takes at once: mostly a visit or two, and sometimes enough to finish."""
REPEATS = (1, 1, 2, 3, 5, 12)
"""How often a command is repeated. Most limits are small, and the last count exceeds a limit of
ten."""
COPIES_MAX = 6
"""For how many other ids a variation copies a command."""
COPIED_STEPS_MAX = 6
"""How many steps each of those copies may have, including the command itself."""
RETRIES_MAX = 6
PROBE_SHARE = 0.35
"""The share of the steps that are probes: commands that are chosen by what the history has done,
and not by one actor's state."""
RETRIES_PER_SUCCESS = 3
PAUSES_PER_SUCCESS = 2
"""How many tries it is worth to get past a refusal, with other arguments and with pauses. Pauses
get fewer, since they cannot be taken back."""

Choices = Iterator[Step | Candidate]


class Walk:
    """Chooses steps for one run, based on its state."""

    def __init__(
        self,
        run: Run,
        guide: Guide,
        values: Values,
        arguments: Arguments,
        pauses: Pauses,
        rng: Random,
    ) -> None:
        self.run = run
        self.guide = guide
        self.values = values
        self.arguments = arguments
        self.pauses = pauses
        self.rng = rng
        # The first and the last version of the app, which differ if the history has an upgrade.
        apps = run.scenario.apps[0], run.setup.app
        self._routes = {app: self._weighted_routes(app) for app in apps}

    def steps(self) -> Choices:
        """Yield steps of every kind, without end."""
        rng = self.rng
        posts = self.run.scenario.posts
        while True:
            roll = rng.random()
            if roll < RESTART_BELOW:
                yield Restart()
            elif roll < ANY_PAUSE_BELOW:
                yield self.pauses.any_pause()
            elif roll < SHORT_PAUSE_BELOW:
                yield self.pauses.short_pause()
            elif roll < JOB_BELOW and self.ready_jobs():
                yield self.run_jobs(rng.choice(JOB_STEPS))
            elif roll > RETURNED_POST_ABOVE and posts:
                yield ReturnPost(rng.randrange(len(posts)))
            elif rng.random() < PROBE_SHARE and self.run.changes:
                yield from self.probe(("after", self.guide.milestone))
            else:
                yield from self._promising_step()

    def probe(self, occasion: Hashable, *, is_detour: bool = False) -> Choices:
        """Yield a command that has seldom been sent on this occasion, for one of the latest actors.
        An occasion is the moment before or after a step of some name. Rare commands are preferred,
        above all any that have never succeeded."""
        run = self.run
        tallies = self.guide.tallies[occasion]
        options: list[tuple[Route, Key]] = []
        weights: list[float] = []
        for route in self._changing_routes():
            for key in self.arguments.existing_keys(route.actor)[-1:]:
                actor = run.described(route.actor.name, key)
                worth = self.guide.worth(route.message.__qualname__, actor, is_detour=is_detour)
                options.append((route, key))
                weights.append(worth / (1 + tallies[route].successes))
        if options:
            ((route, key),) = self.rng.choices(options, weights)
            yield self.arguments.candidate(route, key)
            yield from self.insist()
            if run.scenario.refusal is None:
                tallies[route].successes += 1
            yield from self._variations()

    def change_one_of(self, addresses: list[Address]) -> Choices:
        """Yield a command for one of these actors, or for an actor that was named and does not
        exist yet."""
        options: list[tuple[Route, Key]] = []
        for route in self._changing_routes():
            existing = self.arguments.existing_keys(route.actor)
            options += ((route, key) for key in existing if (route.actor.name, key) in addresses)
            options += ((route, key) for key in self.arguments.absent_keys(route.actor))
        if options:
            yield self.arguments.candidate(*self.rng.choice(options))
            yield from self.insist()

    def promising_retry(self, refused: Ask) -> Candidate:
        """Draw several retries of a refused command with other arguments, and choose one by its
        promise."""
        return self._choose([self.arguments.retry(refused) for _ in range(RETRIES_MAX)])

    def insist(self) -> Choices:
        """Retry a refused last command with other arguments or at a later time, for as long as that
        has helped against this kind of refusal before.

        An *obstacle* is one reason for which a command is refused. For each, the guide counts how
        often the two *remedies*, other arguments and waiting, have got past it.
        """
        run = self.run
        # The attempt that has got furthest into the handler so far.
        furthest = run.history[-1]
        if not isinstance(furthest, Ask) or not run.is_refused():
            return
        route = run.setup.route_of(furthest)
        code = run.surveyor.code.of_route(route)
        address = route.actor.name, furthest.key
        # The caller counts as an argument if the handler looks at it.
        has_arguments = bool(fields_of(route.message)) or "caller" in code.names
        obstacle = self.guide.obstacle(run)
        for _ in range(RETRIES_MAX):
            retry_odds = obstacle.other_arguments.odds(RETRIES_PER_SUCCESS)
            if has_arguments and self.rng.random() < retry_odds:
                remedy = obstacle.other_arguments
                yield self.arguments.retry(furthest)
            elif (
                code.reads_time
                and self.rng.random() < obstacle.waiting.odds(PAUSES_PER_SUCCESS)
                and (seconds := self.pauses.seconds_to_a_moment(address, code))
            ):
                remedy = obstacle.waiting
                yield from self.pauses.legs(seconds)
                yield furthest
            else:
                return
            remedy.tries += 1
            if not run.is_refused():
                remedy.successes += 1
                return
            # The retry was refused too, but later in the handler. Go on against that next obstacle.
            if len(run.lines.path) > obstacle.lines_count:
                remedy.successes += 1
                furthest = cast(Ask, run.history[-1])
                obstacle = self.guide.obstacle(run)

    def run_jobs(self, steps: int) -> RunJobs:
        """Make a step that runs one random job, since each job has its own pace on a real
        cluster."""
        ready = self.ready_jobs()
        if len(ready) <= 1:
            return RunJobs(steps)
        ids = [job.id for job in self.run.scenario.jobs]
        return RunJobs(steps, ids.index(self.rng.choice(ready)))

    def ending(self) -> Choices:
        """Yield the steps that let pending jobs, effects and timers run. A forgotten timer or a
        late result does its harm only when it arrives."""
        # The situations in which a result or a timer has had its chance. None gets a second one, so
        # that repeating timers and effects cannot keep the history going.
        considered: set[Hashable] = set()
        while True:
            if self.ready_jobs():
                yield self.run_jobs(JOB_STEPS[-1])
                continue
            if self.rng.random() < ANSWER_FIRST_SHARE and (results := self._results(CANDIDATES)):
                chosen = self._choose(results)
                # Answer only once in each state, since a result may only start the same effect
                # again.
                if chosen.actor.content not in considered:
                    considered.add(chosen.actor.content)
                    yield chosen
                    continue
            if (timer := self._awaited_timer(considered)) is None:
                return
            yield from self.pauses.legs(self.pauses.seconds_until(timer))

    def _awaited_timer(self, considered: set[Hashable]) -> Timer | None:
        """Choose the next timer that is worth waiting for. Each is considered once for each kind of
        state of its actor."""
        run = self.run
        for timer in self.pauses.timers():
            name = run.name_of(timer)
            actor = run.described(*run.address_of(*timer.owner))
            if (timer.owner, name, actor.kind) not in considered:
                considered.add((timer.owner, name, actor.kind))
                if self.guide.is_awaited(self.rng, name, actor):
                    return timer
        return None

    def _promising_step(self) -> Choices:
        """Yield the choice among a few candidates, and then any retries or variations of it."""
        run = self.run
        is_old_client = self.rng.random() < OLD_CLIENT_SHARE
        routes = self._routes[run.scenario.apps[0 if is_old_client else -1]]
        candidates = [*self.arguments.candidates(routes, CANDIDATES), *self._waits()]
        if self.rng.random() < RESULT_CHANCE:
            candidates += self._results(1)
        chosen = self._choose(candidates)
        if isinstance(chosen.step, Advance):
            # A long pause is taken in several *legs*. The guide learns only from the first.
            legs = self.pauses.legs(chosen.step.seconds)
            yield evolve(chosen, step=next(legs))
            yield from legs
            return
        yield chosen
        if self.guide.is_rare(self.rng, chosen):
            yield from self.insist()
        yield from self._variations()

    def _choose(self, candidates: list[Candidate]) -> Candidate:
        weights = [
            self.guide.promise(candidate.name, candidate.actor, candidate.situation)
            for candidate in candidates
        ]
        return self.rng.choices(candidates, weights)[0]

    def _changing_routes(self) -> Iterator[Route]:
        """Yield the routes of the commands that an existing actor may take."""
        scenario = self.run.scenario
        for route in self._routes[scenario.apps[-1]]:
            if not route.method.creates and not scenario.app.is_query(route.message):
                yield route

    def _weighted_routes(self, app: App) -> dict[Route, float]:
        """Choose which commands this history favors, and return each route with its weight."""
        commands = [route for route in app.commands.values() if is_external(app, route)]
        if not commands:
            raise ValueError(f"App {app.name!r} has no command that a client may send")
        favored = [
            route for route in commands if route.method.creates or self.rng.random() < FAVORED_SHARE
        ]
        queries = [route for route in app.queries.values() if not route.method.internal]
        return (
            dict.fromkeys(commands, NEGLECTED_WEIGHT)
            | dict.fromkeys(queries, QUERY_WEIGHT)
            | dict.fromkeys(favored, 1)
        )

    def _variations(self) -> Choices:
        """Sometimes yield more of the command that has just succeeded, since that is how limits are
        exceeded."""
        rng = self.rng
        run = self.run
        step = run.history[-1]
        if not isinstance(step, Ask) or not run.written:
            return  # The last step was no command, or has changed no actor.
        if not self.guide.varies(rng, name_of(step)):
            return
        count = rng.choice(REPEATS)
        if rng.random() < SAME_COMMAND_SHARE:
            for repeats in range(count + 1):
                yield step
                # A refusal suggests a limit only if an earlier repetition has succeeded.
                if repeats and run.scenario.refusal is not None:
                    self.guide.limits_met[name_of(step)] += 1
                if not run.written:
                    return
        elif ids := _ids_of(step):
            # Replace one of the command's ids with an unused one. Repeat the command with it, after
            # some of the earlier commands that used the old id and so may be its set-up.
            old_id = rng.choice(ids)
            asks = [change.step for change in run.changes if isinstance(change.step, Ask)]
            earlier = [ask for ask in asks[:-1] if old_id in _ids_of(ask)]
            copied = [*earlier[: rng.randrange(COPIED_STEPS_MAX)], step]
            for _ in range(min(count + 1, COPIES_MAX)):
                renaming = Renaming(run, self.values)
                renaming.add(old_id, self.arguments.unused(type(old_id)))
                for ask in copied:
                    yield renaming.apply(ask)
                    # If the original step has produced ids, later copies use those of its copy.
                    renaming.learn(ask, run.history[-1])
                if run.scenario.refusal is not None:
                    return

    def _waits(self) -> Iterator[Candidate]:
        """Yield up to two candidate pauses: one until a timer fires, and one until a time that an
        actor holds."""
        rng = self.rng
        run = self.run
        if rng.random() < TIMER_CHANCE and (timers := self.pauses.timers()):
            timer = rng.choice(timers)
            # Pending effects are stored among the timers, with the id EFFECT. No pause aims at one,
            # unless it is the nearest.
            if timer.message_id == EFFECT or rng.random() < NEXT_TIMER_SHARE:
                timer = timers[0]
            step = Advance(self.pauses.seconds_until(timer))
            yield self.guide.candidate(run.name_of(timer), step, run, run.address_of(*timer.owner))
        if rng.random() < MOMENT_CHANCE and (dated := run.dated_actors()):
            address = rng.choice(dated)
            if seconds := self.pauses.seconds_to_a_moment(address, run.surveyor.code):
                step = self.pauses.at_most(seconds)
                yield self.guide.candidate(name_of(step), step, run, address)

    def _results(self, count: int) -> list[Candidate]:
        """Draw `count` results for the pending effects, if there are any. A result is of one of the
        effect's reply types, or is `GaveUp`, which means that no attempt has succeeded."""
        run = self.run
        effects = pending_effects(run.scenario)
        if not effects:
            return []
        candidates: list[Candidate] = []
        for effect in self.rng.choices(effects, k=count):
            cls = self.rng.choice((GaveUp, *reply_types(effect.cls) * ANSWER_WEIGHT))
            result = GaveUp() if cls is GaveUp else self.values.message(cls, self.rng)
            step = Finish(effect.cls, effect.number, result)
            owner = run.address_of(*effect.owner)
            candidates.append(self.guide.candidate(name_of(step), step, run, owner))
        return candidates

    def ready_jobs(self) -> list[int]:
        """The ids of the jobs that can take a step."""
        machine = self.run.scenario.machine
        waits = Waits(machine.state, machine.active_limits.timers_max)
        return [job.id for job in waits.ready_jobs()]


def _ids_of(step: Ask) -> list[Key]:
    """Return a command's key, its caller, and the ids in its message. Integers in the message are
    left out, since they may be amounts."""
    ids = [id for id in ids_in(step.message) if type(id) is not int]
    return [id for id in (step.key, *ids, step.caller) if id and type(id) in KEYS]
