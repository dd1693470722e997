"""What the histories of one simulation have reached, and where the next ones should go.

A step is chosen by its situation: the facts about its actor (survey.py), and how its arguments relate
to them. It is promising if it has seldom been tried with those facts, and none of them has always
meant a refusal.

A landmark is a line, a path through a handler, a fact, a kind of state or an order of two steps on one
actor. The shortest way to each is kept, and most histories continue from a rare one.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from enum import Enum
from random import Random

from attrs import define, evolve

from ..app import App
from ..protocol.slot_layout import Status
from ..schema.routes import Route
from .prospects import Prospects
from .run import Address, Run
from .steps import Advance, Ask, Finish, Restart, Step, Upgrade
from .survey import ABSENT, Description, Kind

CONTINUED = 0.8
"""The share of histories that continue from an earlier one."""
GREED = 1.5
"""With a larger exponent, less promising steps are taken less often."""
REFUSAL_WEIGHT = 0.3
"""What a refusal takes from the novelty of a situation, next to a success."""
STEPS_PER_LANDMARK, BUDGET_STEPS_MIN, BUDGET_STEPS_MAX = 18, 5_000, 10_000
USUAL_LENGTH = 60
"""The default budget is for this `steps_max`, and grows in proportion to a larger one."""
RELATED_MAX = 4
STRICTLY_CHECKED = ("line", "path", "fact")
LANDMARK_SORTS = (*STRICTLY_CHECKED, "kind", "order")


@define(eq=False)
class Tally:
    """The steps that were taken with some fact."""

    tries: int = 0
    successes: int = 0
    novelty: float = 1.0
    """It shrinks with each step that `learn` counts."""


@define(eq=False)
class Candidate:
    """A step that could come next, with the tallies of its situation and of its arguments' sources."""

    name: str
    step: Step
    actor: Description
    situation: list[Tally]
    sources: Sequence[Tally] = ()


@define(eq=False)
class Landmark:
    """The shortest known way to something, and the kinds of the actors at its end."""

    steps: list[Step]
    kinds: list[Kind]
    histories: set[int]


class Guide:
    """What the histories of one simulation have reached so far."""

    def __init__(self, app: App) -> None:
        routes = (*app.commands.values(), *app.queries.values())
        self.outcomes = {route.message: Tally() for route in routes if is_external(app, route)}
        self.tallies = defaultdict[Hashable, dict[Hashable, Tally]](lambda: defaultdict(Tally))
        """By the name of a step, or by that and an argument; then by fact. None has all steps."""
        self.absent_promises: dict[str, float] = {}
        """As `Description.promises`, for the actors that do not exist."""
        self.unchecked = 0
        """So many steps of the current history lead to something that strict mode has not seen."""
        self._app, self._number, self._steps, self._prospects = app, 0, 0, Prospects()
        self._landmarks: dict[str, dict[Hashable, Landmark]] = {sort: {} for sort in LANDMARK_SORTS}
        self._orders: dict[Address, tuple[str, ...]] = {}
        self._furthest: dict[type, tuple[int, str]] = {}
        self._variations = Counter[str]()

    def begin(self, rng: Random, upgrades: bool, steps_max: int) -> list[Step]:
        """The first steps of the next history, which leave room for more. There may be none."""
        self._number, self._orders, self.unchecked = self._number + 1, {}, 0
        self._prospects.update()
        self.absent_promises.clear()
        candidates = [
            landmark
            for landmark in self._landmarks[rng.choice(LANDMARK_SORTS)].values()
            if 0 < len(landmark.steps) < steps_max
            and any(type(step) is Upgrade for step in landmark.steps) == upgrades
        ]
        if not candidates or rng.random() >= CONTINUED:
            return []
        weights = [
            (steps_max - len(at.steps)) * self._prospects.best(at.kinds) / len(at.histories) ** 2
            for at in candidates
        ]
        (chosen,) = rng.choices(candidates, weights)
        chosen.histories.add(self._number)
        return chosen.steps

    def candidate(self, name: str, step: Step, run: Run, address: Address) -> Candidate:
        """A step in the situation of the actor at which it aims."""
        actor, order = run.described(*address), self._orders.get(address, ())
        facts = (*actor.facts, actor.kind, order[-1:], order)
        return Candidate(name, step, actor, [*map(self.tallies[name].__getitem__, facts)])

    def promise(self, name: str, actor: Description, situation: Sequence[Tally] = ()) -> float:
        """How much a step may reveal; without a situation, whatever its arguments are."""
        tallies = self.tallies[name]
        situation = situation or [*map(tallies.__getitem__, (*actor.facts, actor.kind))]
        total, alike = tallies[None], tallies[actor.kind]
        rate = (total.successes + 1) / (total.tries + 2)
        novelty, odds = 0.0, 1.0
        for tally in situation:
            novelty += tally.novelty
            tries, successes = tally.tries, tally.successes
            if successes < tries and successes + 1 < odds * (tries * rate + 1):
                odds = (successes + 1) / (tries * rate + 1)
        # Or commands with many facts, and those that always succeed, would crowd out the others.
        novelty /= len(situation) ** 0.5 * (1 + total.successes / 20) ** 0.3
        odds = odds**1.5 * ((alike.successes + 2) / (alike.tries + 2)) ** 0.3
        gain, kept = self._prospects.of(name, actor.kind)
        return (
            odds * (novelty * kept + gain) / (1 + actor.repeats.get((name, actor.kind), 0)) ** 2
        ) ** GREED

    def varies(self, rng: Random, name: str) -> bool:
        """Whether to follow a command with more of its like. Rare commands get their share."""
        varies = rng.random() < 1 / (4 + 2 * self._variations[name])
        self._variations[name] += varies
        return varies

    def learn(self, chosen: Candidate, has_succeeded: bool) -> None:
        """Count a candidate that has been taken."""
        name, actor = chosen.name, chosen.actor
        for tally in (self.tallies[name][None], *chosen.situation, *chosen.sources):
            tally.tries = tries = tally.tries + 1
            tally.successes = successes = tally.successes + has_succeeded
            tally.novelty = 1 / (1 + successes + REFUSAL_WEIGHT * (tries - successes))
        self.absent_promises.pop(name, None)
        if actor is not ABSENT:
            actor.promises.pop(name, None)
            weight = 1 if has_succeeded else REFUSAL_WEIGHT
            actor.repeats[name, actor.kind] = actor.repeats.get((name, actor.kind), 0) + weight

    def record(self, run: Run, *, is_kept: bool) -> None:
        """Note what the run's last step has reached. Unless it `is_kept`, no other history continues
        from there."""
        self._steps += 1
        step, refusal, path = run.history[-1], run.scenario.refusal, run.lines.path
        if isinstance(step, Ask) and (outcomes := self.outcomes.get(cls := step.message.__class__)):
            outcomes.tries += 1
            outcomes.successes += refusal is None
            # Some callers are meant to be refused: what matters is what stopped the others.
            lines = -1 if str(refusal).startswith(Status.FORBIDDEN.name) else len(path)
            if refusal and (cls not in self._furthest or lines > self._furthest[cls][0]):
                self._furthest[cls] = lines, refusal.removeprefix("REJECTED: ")
        name = name_of(step)
        reached: list[tuple[str, Hashable]] = [("line", line) for line in sorted(path)]
        reached += [("path", (name, frozenset(path)))] if refusal is None else []
        for address in run.touched:
            of, actor, former = address[0], run.described(*address), run.former[address]
            self._prospects.add(name, former.kind, actor.kind)
            order = self._orders[address] = (*self._orders.get(address, ())[-1:], name)
            facts = [
                at for at in actor.facts if at not in former.outline and at not in former.details
            ]
            for other in (other for other in run.touched[:RELATED_MAX] if other[0] != of):
                facts += run.surveyor.compare(actor.sizes, run.described(*other).sizes)
            reached += [("fact", (of, fact)) for fact in facts]
            reached += [("kind", (of, actor.kind)), ("order", (of, order))]
        if is_kept and run.scenario.apps[-1] is self._app:
            self._reach(run, reached)

    def _reach(self, run: Run, reached: list[tuple[str, Hashable]]) -> None:
        way: list[Step] = []
        for sort, key in reached:
            known = self._landmarks[sort].get(key)
            if known is None and sort in STRICTLY_CHECKED:
                self.unchecked = len(run.history)
            if known is None or self._number not in known.histories:
                way, histories = way or _way_to(run), known.histories if known else set[int]()
                histories.add(self._number)
                if known is None or len(way) <= len(known.steps):
                    kinds = [run.described(*address).kind for address in run.touched]
                    self._landmarks[sort][key] = Landmark(way, kinds, histories)

    def is_spent(self, steps_max: int) -> bool:
        """Whether the default budget is used up. An App with few landmarks is explored sooner."""
        landmarks = sum(map(len, self._landmarks.values()))
        steps = min(max(STEPS_PER_LANDMARK * landmarks, BUDGET_STEPS_MIN), BUDGET_STEPS_MAX)
        return self._steps >= steps * max(1, steps_max / USUAL_LENGTH)

    def never_succeeded(self) -> dict[str, str]:
        """The commands and queries that have never succeeded, and what happened instead."""
        return {
            cls.__qualname__: f"refused {count:,} time{'s' * (count > 1)}; the attempt that got "
            f"furthest: {self._furthest[cls][1]}"
            if (count := outcomes.tries)
            else "never sent"
            for cls, outcomes in self.outcomes.items()
            if not outcomes.successes
        }


def name_of(step: Step) -> str:
    """What steps have in common that differ only in their values."""
    if isinstance(step, Finish):
        is_choice = isinstance(step.message, bool | Enum)
        return f"{step.effect.__qualname__}: {step.message if is_choice else type(step.message)}"
    return (step.message if isinstance(step, Ask) else step).__class__.__qualname__


def _way_to(run: Run) -> list[Step]:
    """The last change, and the earlier ones that have touched the same actors, directly or not."""
    needed: set[Address] = set()
    way: list[Step] = []
    for step, touched in reversed(run.changes):
        if is_needed := not needed or not needed.isdisjoint(touched):
            needed.update(touched)
        if isinstance(step, Advance) and way and isinstance(later := way[-1], Advance):
            way[-1] = evolve(step, seconds=step.seconds + later.seconds, ids=step.ids + later.ids)
        elif is_needed if isinstance(step, Ask) else not isinstance(step, Restart):
            way.append(step)
    return way[::-1]


def is_external(app: App, route: Route) -> bool:
    """Whether a client or an import may send this message."""
    return not route.method.internal or route.message in app.imports
