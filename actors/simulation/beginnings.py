"""Chooses the first steps of a simulated history. They follow the user's fixture or a known *way*:
a sequence of steps with which an earlier history reached something, such as a line of the App
(landmarks.py).

Chance seldom gets through a long set-up, and most bugs lie close to a way that works. So a way is
followed as it is, or with a few changes, or together with a second way that uses some of the same
actors. Other beginnings pursue a *goal*, which is a command that has never succeeded (guidance.py).

- `follow`, `vary` and `combine` take a way as it is, with changes, and with a second way.
- `persist` and `gather` pursue a goal.
- `_Follower` adapts a way to a state that differs from the one in which the way was found. It turns
  each step into a `_Move`, which has a time, so that the steps of several ways can be merged.

A `Walk` (walk.py) holds the history being taken, as `run`, and chooses new steps for it. An `Ask`
is a step that sends a command or a query.

The functions here are generators. The caller takes each step before it asks for the next, so after
a `yield`, `run.history[-1]` is the step as it was taken.
"""

from collections.abc import Iterator
from datetime import date, timedelta
from typing import Any

from attrs import define, evolve

from ..fields.text_keys import Key
from ..limits import SECOND_NS
from ..schema.routes import Route
from .guidance import Goal
from .renaming import Renaming
from .steps import Advance, Ask, Finish, History, Pause, RunJobs, Step, Upgrade, name_of
from .walk import Choices, Walk

DETOURS = 2.5
"""The average number of commands that are inserted into a varied way."""
REDRAWN = 0.3
"""The share of a varied way's commands that get other numbers."""
OMITTED = 0.03
REPEATED = 0.12
"""The shares of the steps in a varied way's second half that are left out, and that are taken
twice."""
SHARING = 0.8
"""The probability that a second way skips a set-up step that the first way has already taken,
instead of repeating the step with an actor of its own."""
GOAL_TRIES = 3
"""How often a goal is tried in one state."""
GOAL_CHANGES_MAX = 6
"""How many commands `persist` sends to the actors that stand in a goal's way."""


def follow(walk: Walk, way: History) -> Choices:
    """Yield the steps of a way, with the ids of this run. The caller may take extra steps after
    each."""
    renaming = Renaming(walk.run, walk.values)
    for step in way:
        position = len(walk.run.history)
        yield renaming.apply(step)
        renaming.learn(step, walk.run.history[position])


def vary(walk: Walk, way: History) -> Choices:
    """Yield the steps of a way, with other numbers, and with a few steps inserted or left out."""
    rng = walk.rng
    follower = _Follower(walk)
    for at, move in enumerate(follower.moves(way)):
        step = move.step
        # A detour is an inserted command. Its odds grow along the way: early steps are common to
        # many ways, so detours there have been tried more often.
        detour_odds = DETOURS * 2 * at / len(way) ** 2
        if rng.random() < detour_odds:
            yield from walk.probe(("before", name_of(step)), is_detour=True)
        is_late = at > len(way) / 2
        if is_late and rng.random() < OMITTED and not isinstance(step, Upgrade):
            continue
        yield from follower.take(move, redraws=rng.random() < REDRAWN)
        if is_late and isinstance(step, Ask) and rng.random() < REPEATED:
            yield walk.run.history[-1]


def combine(walk: Walk, first: History, second: History) -> Choices:
    """Yield the steps of two ways, interleaved or one after the other. Up to a random point, the
    second way uses the actors that the first has set up."""
    rng = walk.rng
    first_moves = list(_Follower(walk).moves(first))
    shared_count = rng.randrange(len(second))
    # This many steps of the first way come before the second way begins.
    lead = len(first_moves)
    if rng.random() < 0.5 and Upgrade() not in first:
        lead = shared_count
    for move in first_moves[:lead]:
        yield from move.follower.take(move)
    second_moves = list(_Follower(walk).moves(second, shared_count))
    queues = [first_moves[lead:], second_moves]
    while queues := [queue for queue in queues if queue]:
        # The step with the earlier time comes next. The shuffle breaks ties.
        rng.shuffle(queues)
        move = min(queues, key=lambda queue: queue[0].time_ns).pop(0)
        yield from move.follower.take(move)


def persist(walk: Walk, goal: Goal) -> Choices:
    """Yield the way to a goal's best attempt, and then commands that change the actors that the
    attempt has read, each followed by new attempts. This helps if the set-up has used up what the
    goal needs, such as a seat."""
    run = walk.run
    way = goal.way
    # The attempt may have come after a deadline, which no command can undo, so leave out the
    # pauses.
    if walk.rng.random() < 0.5:
        way = [step for step in way if not isinstance(step, Pause)]
    yield from follow(walk, [*way, goal.attempt])
    attempt = run.history[-1]
    assert isinstance(attempt, Ask)
    if not run.is_refused():
        return
    # Prefer the other actors: a change to the attempt's own actor would more likely lead away from
    # the goal.
    own_actor, *other_actors = dict.fromkeys(run.read)
    for _ in range(GOAL_CHANGES_MAX):
        yield from walk.change_one_of(other_actors or [own_actor])
        if not run.written:
            continue
        for _ in range(GOAL_TRIES):
            yield walk.promising_retry(attempt)
            if not run.is_refused():
                return


def gather(walk: Walk, goal: Goal) -> Choices:
    """Yield the steps of several ways on common actors, and then the goal's command, which may need
    all of those set-ups."""
    moves = list(_Follower(walk).moves(goal.way))
    for way in goal.other_ways:
        added = list(_Follower(walk, sharing=1).moves(way, len(way)))
        # The goal may need a second buyer (an actor of the added way's own), or a second seat of
        # the same show (its last step, taken again).
        roll = walk.rng.random()
        if roll < 0.4:
            _unshare_last_actor(added)
        elif roll < 0.8:
            added[-1].is_shared = False
        moves += added
    for move in sorted(moves, key=lambda move: move.time_ns):
        yield from move.follower.take(move, redraws=walk.rng.random() < REDRAWN)
    route = walk.run.setup.route_of(goal.attempt)
    keys = walk.arguments.existing_keys(route.actor)
    key = keys[-1] if keys and not route.method.creates else None
    for _ in range(GOAL_TRIES):
        yield walk.arguments.candidate(route, key)
        yield from walk.insist()
        if walk.run.scenario.refusal is None:
            return


def _unshare_last_actor(moves: list[_Move]) -> None:
    """Mark all commands for the way's last actor as unshared, so that they set up a new actor."""
    asks = [(move, move.step.key) for move in moves if isinstance(move.step, Ask)]
    if not asks:
        return
    _, last_key = asks[-1]
    for move, key in asks:
        if key == last_key:
            move.is_shared = False


@define
class _Move:
    """A step of a way, and the time in this run at which it ends."""

    follower: _Follower
    step: Step
    time_ns: int
    is_shared: bool
    """Whether the step may be left out if its actor has already had a command of the same name."""


class _Follower:
    """A cursor that follows one way from now on, in a state that may differ from the state in which
    the way was found."""

    def __init__(self, walk: Walk, sharing: float = SHARING) -> None:
        self._sharing = sharing
        self._met: set[tuple[str, Key]] = set()
        """The actors that have had a command, by their keys in the way."""
        self._walk = walk
        self._run = walk.run
        self._renaming = Renaming(walk.run, walk.values)
        self._delay = timedelta(seconds=(walk.run.scenario.time_ns - walk.run.began_ns) / SECOND_NS)
        """How much later than in its own history the way begins. Dates in its commands move by as
        much."""

    def moves(self, way: History, shared_count: int = 0) -> Iterator[_Move]:
        """Yield the way's steps with their times in this run. The first `shared_count` are
        shared."""
        time_ns = self._run.scenario.time_ns
        for at, step in enumerate(way):
            if isinstance(step, Pause):
                time_ns += round(step.seconds * SECOND_NS)
            yield _Move(self, step, time_ns, is_shared=at < shared_count)

    def take(self, move: _Move, *, redraws: bool = False) -> Choices:
        """Yield the steps that carry out one move. With `redraws`, a command is first tried with
        other numbers."""
        step = move.step
        taken_before = len(self._run.history)
        if isinstance(step, Ask):
            shares = move.is_shared and self._walk.rng.random() < self._sharing
            yield from self._ask(step, shares, redraws)
        elif isinstance(step, Advance):
            wait_ns = max(0, move.time_ns - self._run.scenario.time_ns)
            yield from self._walk.pauses.legs(wait_ns / SECOND_NS)
        elif isinstance(step, RunJobs):
            yield self._walk.run_jobs(step.steps)
        # Take any other step, except the result of an effect that is not pending in this run.
        elif not isinstance(step, Finish) or self._run.owner_of(step):
            yield self._renaming.apply(step)
        if len(self._run.history) > taken_before:
            self._renaming.learn(step, self._run.history[-1])

    def _ask(self, original: Ask, shares: bool, redraws: bool) -> Choices:
        """Yield the attempts at one command of the way. If it `shares`, and its actor has already
        had a command of this name, yield nothing, and use the ids of that earlier command."""
        route = self._run.setup.route_of(original)
        self._choose_actor(route, original, shares)
        step = self._adapted(original)
        if shares and (earlier := self._taken_like(step)):
            self._renaming.learn(original, earlier)
            return
        if redraws:
            yield self._walk.arguments.with_other_amounts(step)
            if self._run.scenario.refusal is None:
                return
        yield step
        yield from self._walk.insist()  # This may try again if the command was refused.

    def _choose_actor(self, route: Route, step: Ask, shares: bool) -> None:
        """Decide, at an actor's first command, which actor of this run takes its place.

        If the step `shares`, prefer an actor that an earlier argument has named but that does not
        exist yet. Failing that, use the last existing actor, unless the way's own exists. If the
        step does not share, but its key is taken, a step that created its actor may get a new key.
        """
        actor = route.actor
        arguments = self._walk.arguments
        if (actor.name, step.key) in self._met:
            return
        self._met.add((actor.name, step.key))
        keys = arguments.existing_keys(actor)
        exists = self._renaming.key(actor.name, step.key) in keys
        if shares and not route.method.creates and (awaited := arguments.absent_keys(actor)):
            self._renaming.add(step.key, awaited[-1], actor.name)
        elif shares and keys and not exists:
            self._renaming.add(step.key, keys[-1], actor.name)
        elif not shares and exists and arguments.may_invent_keys(actor):
            has_created = (actor.name, step.key) in step.ids
            if route.method.creates or (has_created and self._walk.rng.random() < 0.7):
                self._renaming.add(step.key, arguments.unused(actor.key), actor.name)

    def _taken_like(self, step: Ask) -> Ask | None:
        """Return an earlier command of the same name for the same actor, if there is one."""
        for change in self._run.changes:
            ask = change.step
            if isinstance(ask, Ask) and ask.key == step.key and name_of(ask) == name_of(step):
                return ask
        return None

    def _adapted(self, original: Ask) -> Ask:
        """Return the command with the current ids, and with its dates as far in the future as they
        were."""
        step = self._renaming.apply(original)
        assert isinstance(step, Ask)
        if not self._delay:
            return step

        def delayed(value: Any, _name: str, _notes: object) -> Any:
            try:
                return value + self._delay if isinstance(value, date) else value
            except OverflowError:
                return value

        message = self._walk.values.replace(step.message.__class__, step.message, delayed)
        return evolve(step, message=message)
