"""Adapts a step to another history, in which the steps before it have produced other ids.

Suppose that one history created order 1 and then paid order 1. If its steps are repeated after
another order has been created, the first step produces order 2, and the payment has to follow it.
So the caller passes each step through `apply` before taking it, and to `learn` afterwards.
"""

from typing import Any

from attrs import evolve

from ..fields.text_keys import Key
from .run import Run, pending_effects
from .steps import CALLERS, Ask, Finish, Step
from .values import Values


class Renaming:
    """A map from the ids of one earlier history to the corresponding ids in a run."""

    def __init__(self, run: Run, values: Values) -> None:
        self._run = run
        self._values = values
        self._ids: dict[Key, Key] = {}
        """The new value of each id that has changed."""
        self._by_origin: dict[tuple[str, Key], Key] = {}
        """The new value of each id, by its origin and its old value. The origin of a key is its
        actor's class, so order 1 may have become order 2 while invoice 1 has kept its number."""

    def add(self, old: Key, new: Key, origin: str = "") -> None:
        """Use `new` in place of `old` from now on."""
        self._by_origin[origin, old] = new
        if old != new:
            self._ids[old] = new

    def learn(self, earlier: Step, repetition: Step) -> None:
        """Pair the ids of a step with the ids of its repetition in this run."""
        unpaired = list(repetition.ids)
        for origin, old in earlier.ids:
            for at, (new_origin, new) in enumerate(unpaired):
                if new_origin == origin and type(new) is type(old):
                    self.add(old, new, origin)
                    del unpaired[at]
                    break

    def apply(self, step: Step) -> Step:
        """Return the step with the ids of this run."""
        if isinstance(step, Finish):
            return self._finish(step)
        if not isinstance(step, Ask) or not self._ids:
            return step
        actor = self._run.setup.route_of(step).actor
        # Keys that are tuples or enums stay, and so do keys and callers that the user has listed.
        if not actor.has_text_keys and actor.name not in self._values.keys:
            step = evolve(step, key=self.key(actor.name, step.key))
        if self._values.callers is CALLERS:
            step = evolve(step, caller=self._current(step.caller))
        message = self._values.replace_ids(step.message.__class__, step.message, self._current)
        return evolve(step, message=message)

    def _finish(self, step: Finish) -> Finish:
        """Adapt an effect's result so that it goes to the same actor as before, if that actor still
        waits for one."""
        if step.owner is None:
            return step
        name, key = step.owner
        owner = name, self.key(name, key)
        numbers = [
            effect.number
            for effect in pending_effects(self._run.scenario)
            if effect.cls is step.effect and self._run.address_of(*effect.owner) == owner
        ]
        if not numbers or step.number in numbers:
            return step
        return evolve(step, number=numbers[0])

    def key(self, name: str, key: Key) -> Key:
        """Return this run's key for the actor that had `key` in the earlier history."""
        return self._by_origin.get((name, key), self._ids.get(key, key))

    def _current(self, id: Key) -> Any:
        return self._ids.get(id, id)
