"""Makes beginnings of simulated histories in which something happens twice: an item is in a list
twice, or a second order is placed like the first.

Code that was tested with one of everything often fails with two. Each beginning is a variant of a
*way*, which is a sequence of steps that is known to work (landmarks.py). A way has few variants, so
each is tried once, rather than left to chance.
"""

from collections.abc import Callable, Iterator
from functools import partial

from attrs import evolve

from .beginnings import follow
from .renaming import Renaming
from .steps import Ask, Finish, FireTimers, History, Pause, RunJobs, Step
from .values import Values
from .walk import Choices, Walk

Beginning = Callable[[Walk], Choices]
MANY_DUPLICATES = 3
"""How many duplicates of a step are tried at once. This many exceed a small limit, such as the open
orders of one customer."""


def repeated_items(way: History, values: Values) -> Iterator[Beginning]:
    """Yield variants of the way, each with one item doubled in one list of its commands."""
    for at, step in enumerate(way):
        if isinstance(step, Ask):
            for message in values.with_an_item_twice(step.message):
                changed = [*way[:at], evolve(step, message=message), *way[at + 1 :]]
                yield partial(follow, way=changed)


def repeated_steps(way: History) -> Iterator[Beginning]:
    """Yield variants of the way, each with one command duplicated, along with the later steps that
    use what the command has created.

    Commands that create something come first. At the end, each of them is tried with several
    duplicates at once.
    """
    positions = [at for at, step in enumerate(way) if isinstance(step, Ask)]
    # A step's `ids` are the ids that it has produced, so a step with ids has created something.
    for at in sorted(positions, key=lambda at: not way[at].ids):
        yield partial(_side_by_side, way=way, first=at)
        yield partial(_one_after_the_other, way=way, first=at)
    for at in positions:
        if way[at].ids:
            yield partial(_side_by_side, way=way, first=at, count=MANY_DUPLICATES)


def _side_by_side(walk: Walk, way: History, first: int, count: int = 1) -> Choices:
    """Yield the way's steps. The step at `first`, and each later step that uses its ids, is
    followed at once by `count` duplicates."""
    duplicators = [_Duplicator(walk) for _ in range(count)]
    for at, step in enumerate(follow(walk, way)):
        yield step
        taken = walk.run.history[-1]
        for duplicator in duplicators:
            if at == first:
                yield from duplicator.begin(taken)
            elif at > first and duplicator.is_affected(taken):
                yield from duplicator.repeat(taken)


def _one_after_the_other(walk: Walk, way: History, first: int) -> Choices:
    """Yield the whole way, and then duplicates of the step at `first`, of the later steps that use
    its ids, and of the pauses between them."""
    yield from follow(walk, way)
    original, *later = walk.run.history[first:]
    duplicator = _Duplicator(walk)
    yield from duplicator.begin(original)
    for step in later:
        if isinstance(step, Pause | FireTimers | RunJobs) or duplicator.is_affected(step):
            yield from duplicator.repeat(step)


class _Duplicator:
    """The maker of one series of duplicates. Each duplicate is sent to the actors that the earlier
    duplicates have created."""

    def __init__(self, walk: Walk) -> None:
        self._run = walk.run
        self._arguments = walk.arguments
        self._renaming = Renaming(walk.run, walk.values)

    def begin(self, step: Step) -> Choices:
        """Yield the first duplicate. If the original command created its actor, the duplicate
        creates another."""
        assert isinstance(step, Ask)
        actor = self._run.setup.route_of(step).actor
        if (actor.name, step.key) in step.ids and self._arguments.may_invent_keys(actor):
            self._renaming.add(step.key, self._arguments.unused(actor.key), actor.name)
        return self.repeat(step)

    def is_affected(self, step: Step) -> bool:
        """Return whether the step uses an id that has a duplicate."""
        if isinstance(step, Finish) and step.owner is not None:
            name, key = step.owner
            return self._renaming.key(name, key) != key and self._run.owner_of(step) is not None
        return self._renaming.apply(step) != step

    def repeat(self, step: Step) -> Choices:
        """Yield the duplicate of a step."""
        yield self._renaming.apply(step)
        self._renaming.learn(step, self._run.history[-1])
