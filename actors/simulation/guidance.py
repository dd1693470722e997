"""What the histories of one simulation have reached, and where the next ones should go.

A *history* is a sequence of steps, such as commands and pauses, and a `Run` is the history that is
being taken. A step *touches* the actors that its handlers reach.

A *fact* is a short string that describes an actor, such as "balance: 0", and an actor's *kind* is
the set of its coarse facts (survey.py). A step's *situation* is the facts about its actor, and
about how its arguments relate to that actor. For each step and fact, a `Tally` counts the tries and
the successes. A step is *promising* if it has seldom been tried with the facts of its situation,
and none of those facts has always led to a refusal.

The guide also keeps the *landmarks*, which are the things that histories have reached, each with
the *way* (the steps) that leads there (landmarks.py). A *goal* is a command that has never
succeeded. The number of lines that its handler ran before the refusal measures how close an attempt
came.

The methods of the `Guide` fall into three groups:

- Before a step, `candidate`, `promise` and `worth` rate the options. `is_rare`, `is_awaited`,
  `varies` and `choose_goal` make random decisions about where to spend effort.
- After a step, `learn` updates the tallies, and `record` the landmarks and the goals.
- After a history, `spend` and `is_spent` keep the budget, which is counted in steps.

The exponents and offsets in the formulas are estimates. Judge any change by
tests/tools/simulation/test_benchmark.py.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from random import Random
from typing import Any

from attrs import define, evolve, field, frozen

from ..app import App
from ..protocol.slot_layout import Status
from ..schema.routes import Route
from .app_code import Code
from .landmarks import Landmarks, way_to
from .prospects import Prospects
from .run import Run
from .steps import Address, Ask, Step, name_of
from .survey import ABSENT, Description

GREED = 1.5
"""The exponent of a step's promise. With a larger one, less promising steps are taken less
often."""
REFUSAL_WEIGHT = 0.3
"""How much a refusal reduces the novelty of a situation, where a success counts as 1."""
STEPS_PER_LANDMARK = 30
BUDGET_STEPS_MIN = 5_000
BUDGET_STEPS_MAX = 8_000
"""The default budget grows with the landmarks, between limits that keep a run to seconds."""
OVERTIME_FACTOR = 1.5
"""The largest budget grows by this factor for as long as some command has never succeeded."""
ENTRIES_PER_STEP = 2
"""How many entries of a long pause take about as long as a step."""
USUAL_LENGTH = 60
"""The default budget is meant for histories of this many steps. It grows in proportion to a larger
`steps_max`."""
GOAL_PATIENCE = 10
"""The number of histories without progress after which a goal is pursued less and less often."""
GATHERED_WAYS = (1, 2, 3, 5, 8)
"""The numbers of other set-ups that a history may add to the way to its goal."""
RELATED_MAX = 4
"""How many of the actors that a step has touched are compared with the others."""
STRICTLY_CHECKED = ("line", "path", "fact")
"""A step that reaches a new landmark of these sorts is run again in strict mode."""
FORBIDDEN = -1
"""The count of lines for an attempt that a guard has refused. It is less than any real count: some
callers are meant to be refused, and what matters is what stopped the other callers."""


@define(eq=False)
class Tally:
    """The counts of the steps that were taken while some fact held."""

    tries: int = 0
    successes: int = 0
    novelty: float = 1.0
    """How new this kind of step still is. It shrinks with each step that `learn` counts."""

    def odds(self, tries_per_success: float) -> float:
        """Return the probability of trying again, if one success is worth this many tries. It may
        exceed 1."""
        return (tries_per_success * (self.successes + 1) / (self.tries + 1)) ** 2


@define(eq=False)
class Obstacle:
    """One reason for which a command is refused, and how often each remedy has got past it. The
    remedies are to send other arguments, and to wait."""

    lines_count: int
    """How many lines run before this refusal."""
    other_arguments: Tally = field(factory=Tally)
    waiting: Tally = field(factory=Tally)


@define(eq=False)
class Candidate:
    """A step that could come next. Once it has been taken, its outcome is added to the tallies of
    its situation, and to those of the sources of its arguments (arguments.py)."""

    name: str
    step: Step
    actor: Description
    situation: list[Tally]
    sources: Sequence[Tally] = ()


@frozen
class Goal:
    """A command that has never succeeded, and how to get close to it."""

    attempt: Ask
    """The attempt that has got furthest."""
    lines_count: int
    """How many lines ran before the furthest attempt was refused."""
    way: list[Step]
    """The steps that led to the attempt."""
    other_ways: Sequence[list[Step]] = ()
    """The ways to other successful steps, which the command may need first."""


class Guide:
    """What the histories of one simulation have reached so far."""

    def __init__(self, app: App, code: Code) -> None:
        routes = (*app.commands.values(), *app.queries.values())
        self.outcomes = {route.message: Tally() for route in routes if is_external(app, route)}
        """The tries and successes of each message class that a client or an import may send."""
        self.tallies = defaultdict[Hashable, dict[Hashable, Tally]](lambda: defaultdict(Tally))
        """The tallies, by a step's name or by its name and an argument, and then by fact. The fact
        None counts all steps."""
        self.absent_promises: dict[str, float] = {}
        """The promise of each step for actors that do not exist, like `Description.promises` for
        those that do."""
        self.unchecked: list[int] = []
        """The positions of the current history's steps of a kind that strict mode has not checked
        yet."""
        self.proven = defaultdict[Hashable, dict[Any, None]](dict)
        """The first values with which each command has succeeded, by command, argument and type."""
        self._app = app
        self._code = code
        self.steps_spent = 0
        self._obstacles: dict[Hashable, Obstacle] = {}
        self._goals: dict[type, Goal] = {}
        self._fewest_lines: dict[type, int] = {}
        """How many lines ran before the earliest refusal of each command."""
        self._pursuits = Counter[type]()
        """How many histories have had a command as their goal since it last got further."""
        self._writers: set[str] = set()
        """The names of the steps that have changed an actor at least once."""
        self.limits_met = Counter[str]()
        """How often a command was refused after it had succeeded several times in a row."""
        self._taken = Counter[str]()
        """How often each step has succeeded and touched an actor, by name."""
        self.milestone = ""
        """The name of the rarest step that has changed an actor in the current history."""
        self._prospects = Prospects()
        self.landmarks = Landmarks(self._prospects)
        self._orders: dict[Address, tuple[str, ...]] = {}
        """The names of the last two steps that have touched each actor in the current history."""
        self._furthest: dict[type, tuple[int, str]] = {}
        """Each command's refusal that came after the most lines: that count, and the reason."""
        self._variations = Counter[str]()
        """How often each command has been followed by variations of itself."""

    def begin_history(self) -> None:
        """Forget what only the last history needed."""
        self._orders = {}
        self.milestone = ""
        self.unchecked = []
        self._prospects.update()
        self.absent_promises.clear()
        self.landmarks.begin_history()

    def candidate(self, name: str, step: Step, run: Run, address: Address) -> Candidate:
        """Make a candidate of a step, with the situation of the actor at `address`."""
        actor = run.described(*address)
        order = self._orders.get(address, ())
        # Besides the actor's facts and kind, the situation has the last step and the last two steps
        # that touched the actor, and the history's milestone.
        facts = (*actor.facts, actor.kind, order[-1:], order, ("after", self.milestone))
        tallies = self.tallies[name]
        return Candidate(name, step, actor, [tallies[fact] for fact in facts])

    def promise(self, name: str, actor: Description, situation: Sequence[Tally] = ()) -> float:
        """Estimate how much a step may reveal: its novelty, weighted by its odds of success.
        Without a `situation`, only the actor's facts count, and not the step's arguments.

        The result grows with three things, and shrinks with a fourth:

        - `novelty`: how seldom the step has been tried with the facts of its situation.
        - `odds`: how likely it is to succeed, judged by its worst fact and by the actor's kind.
        - `gain` and `kept`: how much the step tends to improve the actor's *prospect*, its chance
          of reaching rare states, and what share of that prospect it keeps (prospects.py).
        - `repeats`: how often this very actor has had the step while it was of this kind.
        """
        tallies = self.tallies[name]
        situation = situation or [tallies[fact] for fact in (*actor.facts, actor.kind)]
        total, of_kind = tallies[None], tallies[actor.kind]
        success_rate = (total.successes + 1) / (total.tries + 2)
        novelty, odds = 0.0, 1.0
        for tally in situation:
            novelty += tally.novelty
            tries, successes = tally.tries, tally.successes
            # The odds are those of the worst fact: its successes, relative to what the step's
            # overall rate would predict.
            if successes < tries and successes + 1 < odds * (tries * success_rate + 1):
                odds = (successes + 1) / (tries * success_rate + 1)
        # Without this scaling, commands with many facts, and commands that always succeed, would
        # displace the others.
        novelty /= len(situation) ** 0.5 * (1 + total.successes / 20) ** 0.5
        odds = odds**1.5 * ((of_kind.successes + 2) / (of_kind.tries + 2)) ** 0.3
        gain, kept = self._prospects.of(name, actor.kind)
        repeats = actor.repeats.get((name, actor.kind), 0)
        return (odds * (novelty * kept + gain) / (1 + repeats) ** 2) ** GREED

    def worth(self, name: str, actor: Description, *, is_detour: bool) -> float:
        """Rate a command for this actor by how rare it is and how likely to succeed.

        A command is worth less if it tends to lead the actor into a dead end (prospects.py). That
        counts more for a detour, which is inserted into a known way that should still work
        afterwards.
        """
        tallies = self.tallies[name]
        of_kind = tallies[actor.kind]
        chance = (of_kind.successes + 1) / (of_kind.tries + 1)
        # It has never succeeded with this kind of actor. If one of the kind's facts has led to
        # refusals in other kinds, that fact probably explains why.
        if not of_kind.successes:
            total = tallies[None]
            success_rate = total.successes / (total.tries + 1)
            fact_tallies = (tallies[fact] for fact in actor.outline)
            odds = (
                (tally.successes + 1) / (tally.tries * success_rate + 1) for tally in fact_tallies
            )
            chance *= min(odds, default=1)
        _, kept = self._prospects.of(name, actor.kind)
        caution = 1 if is_detour else 0.5
        rarity = (10 + self._taken[name]) ** -0.5
        return chance * rarity * kept**caution

    def obstacle(self, run: Run) -> Obstacle:
        """Return the obstacle that has refused the run's last step."""
        status = str(run.scenario.refusal).partition(":")[0]
        key = name_of(run.history[-1]), status, frozenset(run.lines.path)
        return self._obstacles.setdefault(key, Obstacle(len(run.lines.path)))

    def is_rare(self, rng: Random, chosen: Candidate) -> bool:
        """Decide whether a step has so seldom succeeded with this kind of actor that it deserves
        retries."""
        of_kind = self.tallies[chosen.name][chosen.actor.kind]
        return rng.random() < 3 / (3 + of_kind.successes)

    def is_awaited(self, rng: Random, name: str, actor: Description) -> bool:
        """Decide whether a history should wait for the timer `name` before it ends. The more often
        histories have waited for it in a like state, the less likely this is."""
        tallies = self.tallies["endings", name]
        like_states = tallies[actor.kind], tallies[self.milestone]
        if rng.random() >= 2 / (1 + min(tally.tries for tally in like_states)):
            return False
        for tally in like_states:
            tally.tries += 1
        return True

    def varies(self, rng: Random, name: str) -> bool:
        """Decide whether to follow a command with variations of it. Rare commands get their share,
        as do commands whose repetitions have met a limit."""
        fruitless = self._variations[name] / (1 + self.limits_met[name])
        varies = rng.random() < 1 / (3 + fruitless**2)
        if varies:
            self._variations[name] += 1
        return varies

    def learn(self, chosen: Candidate, run: Run) -> None:
        """Add the outcome of the candidate that the run has just taken to the tallies."""
        name, actor = chosen.name, chosen.actor
        has_succeeded = run.scenario.refusal is None
        # A command that sets a field to its current value succeeds, but shows nothing. The sources
        # of its arguments get no credit for that.
        is_idle = bool(run.touched and not run.written) and name in self._writers
        if run.written:
            self._writers.add(name)
        for tally in chosen.sources:
            tally.tries += 1
            if has_succeeded and not is_idle:
                tally.successes += 1
        for tally in (self.tallies[name][None], *chosen.situation):
            tally.tries += 1
            if has_succeeded:
                tally.successes += 1
            refusals = tally.tries - tally.successes
            tally.novelty = 1 / (1 + tally.successes + REFUSAL_WEIGHT * refusals)
        # The tallies have changed, so drop the cached promises.
        self.absent_promises.pop(name, None)
        if actor is not ABSENT:
            actor.promises.pop(name, None)
            weight = 1 if has_succeeded else REFUSAL_WEIGHT
            actor.repeats[name, actor.kind] = actor.repeats.get((name, actor.kind), 0) + weight

    def record(self, run: Run, *, is_kept: bool) -> None:
        """Note the landmarks that the run's last step has reached. If `is_kept` is false, no way to
        them is kept, so no other history continues from there.

        Each landmark is a pair of its sort and a value:

        - "line": a line of the App that has run.
        - "path": a step's name with the set of all lines that it has run.
        - "success": the name of a step that has touched an actor.
        - "fact": a fact that is new for a touched actor, or compares it with another touched actor.
        - "kind": the kind of a touched actor.
        - "order": the names of the last two steps that have touched an actor.
        """
        step, path = run.history[-1], run.lines.path
        if isinstance(step, Ask):
            self._count_outcome(run, step, is_kept)
        name = name_of(step)
        reached: list[tuple[str, Hashable]] = [("line", line) for line in sorted(path)]
        if path:
            reached.append(("path", (name, frozenset(path))))
        if run.touched:
            reached.append(("success", name))
            self._taken[name] += 1
            if not self.milestone or self._taken[name] < self._taken[self.milestone]:
                self.milestone = name
        for address in run.touched:
            class_name, _ = address
            actor = run.described(*address)
            former = run.former[address]
            self._prospects.add(name, former.kind, actor.kind)
            previous_step = self._orders.get(address, ())[-1:]
            order = self._orders[address] = (*previous_step, name)
            facts = [
                fact
                for fact in actor.facts
                if fact not in former.outline and fact not in former.details
            ]
            for other_class, other_key in run.touched[:RELATED_MAX]:
                if other_class != class_name:
                    other = run.described(other_class, other_key)
                    facts += run.surveyor.compare(actor.sizes, other.sizes)
            reached += [("fact", (class_name, fact)) for fact in facts]
            reached += [("kind", (class_name, actor.kind)), ("order", (class_name, order))]
        if is_kept and run.scenario.apps[-1] is self._app:
            new_sorts = self.landmarks.reach(run, reached)
            if not new_sorts.isdisjoint(STRICTLY_CHECKED):
                self.unchecked.append(len(run.history) - 1)

    def _count_outcome(self, run: Run, step: Ask, is_kept: bool) -> None:
        """Count the outcome of a client's request. If its command has never succeeded, note how
        close this attempt has come."""
        cls: type = step.message.__class__
        outcomes = self.outcomes.get(cls)
        if outcomes is None:
            return
        refusal = run.scenario.refusal
        outcomes.tries += 1
        if refusal is None:
            outcomes.successes += 1
        lines = lines_before_refusal(run)
        if refusal and (cls not in self._furthest or lines > self._furthest[cls][0]):
            self._furthest[cls] = lines, refusal.removeprefix("REJECTED: ")
        has_reached_handler = lines > 0
        may_be_goal = is_kept and has_reached_handler and not outcomes.successes
        # Goals are pursued only by histories that run the new version from their start.
        if may_be_goal and run.scenario.apps == [self._app]:
            self._approach(run, step)

    def choose_goal(self, rng: Random) -> Goal | None:
        """Choose a command that has never succeeded, or return None. The longer the search has
        pursued it in vain, the more likely the result is None."""
        goals = [cls for cls in self._goals if not self.outcomes[cls].successes]
        if not goals:
            return None
        cls = min(goals, key=self._pursuits.__getitem__)
        if rng.random() >= GOAL_PATIENCE / (1 + self._pursuits[cls]):
            return None
        self._pursuits[cls] += 1
        goal = self._goals[cls]
        ways = self.landmarks.ways_to_successes()
        # If the goal's way already gets past one of the handler's checks, other ways may undo that.
        # So every second pursuit then adds no other way.
        has_passed_a_check = goal.lines_count > self._fewest_lines[cls]
        if not ways or (has_passed_a_check and self._pursuits[cls] % 2 == 0):
            return goal
        named = self._code.of_route(self._app.route_for(cls)).names
        weights = [self._relevance(way, named) / len(way) ** 0.5 for way in ways]
        return evolve(goal, other_ways=rng.choices(ways, weights, k=rng.choice(GATHERED_WAYS)))

    def _relevance(self, way: list[Step], named: set[str]) -> int:
        """Return the weight of a way. A handler most likely needs a set-up of the classes that it
        names."""
        return 4 if self.sets_up_one_of(way, named) else 1

    def sets_up_one_of(self, way: list[Step], classes: set[str]) -> bool:
        """Return whether the way's last command is for an actor of one of these classes."""
        for step in reversed(way):
            if isinstance(step, Ask):
                return self._app.route_for(step.message.__class__).actor.cls.__name__ in classes
        return False

    def _approach(self, run: Run, attempt: Ask) -> None:
        """Make a refused attempt its command's goal, if it got further than the earlier attempts,
        or as far in no more steps."""
        lines_count = len(run.lines.path)
        cls: type = attempt.message.__class__
        self._fewest_lines[cls] = min(lines_count, self._fewest_lines.get(cls, lines_count))
        best = self._goals.get(cls)
        if best is None or lines_count > best.lines_count:
            self._pursuits[cls] = 0
            self._goals[cls] = Goal(attempt, lines_count, way_to(run))
        elif lines_count == best.lines_count and len(way := way_to(run)) <= len(best.way):
            self._goals[cls] = Goal(attempt, lines_count, way)

    def spend(self, run: Run) -> None:
        """Charge a history to the budget. A pause in which many timers fire counts as several steps."""
        self.steps_spent += max(len(run.history), len(run.scenario.log) // ENTRIES_PER_STEP)

    def is_spent(self, steps_max: int) -> bool:
        """Return whether the default budget is used up. An App with few landmarks gets a smaller
        budget."""
        landmarks = len(self.landmarks)
        ceiling = BUDGET_STEPS_MAX
        if not all(tally.successes for tally in self.outcomes.values()):
            ceiling *= OVERTIME_FACTOR
        steps = min(max(STEPS_PER_LANDMARK * landmarks, BUDGET_STEPS_MIN), ceiling)
        return self.steps_spent >= steps * max(1, steps_max / USUAL_LENGTH)

    def never_succeeded(self) -> dict[str, str]:
        """Map each command or query that has never succeeded to a phrase that says what happened
        instead."""
        phrases: dict[str, str] = {}
        for cls, outcomes in self.outcomes.items():
            if outcomes.successes:
                continue
            if outcomes.tries:
                plural = "s" if outcomes.tries > 1 else ""
                _, reason = self._furthest[cls]
                phrases[cls.__qualname__] = (
                    f"refused {outcomes.tries:,} time{plural}; the attempt that got "
                    f"furthest: {reason}"
                )
            else:
                phrases[cls.__qualname__] = "never sent"
        return phrases


def lines_before_refusal(run: Run) -> int:
    """Return how many lines the run's last step ran, or FORBIDDEN if a guard has refused the
    step."""
    if str(run.scenario.refusal).startswith(Status.FORBIDDEN.name):
        return FORBIDDEN
    return len(run.lines.path)


def is_external(app: App, route: Route) -> bool:
    """Whether a client or an import may send this message."""
    return not route.method.internal or route.message in app.imports
