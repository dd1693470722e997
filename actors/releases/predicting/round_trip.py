"""Tests the rollback of a release in advance, by comparing the state from before the release with
the state after its rollback.

`Folded.upgrade` and the checks use this on a copy, right after they have activated a build that has
inverses. A rollback checks its own results too, but it starts from the newer values. So it cannot
see what the upcasters have lost on the way there, as when they round 10.50 euros to 10.
"""

from collections import Counter
from collections.abc import Iterator

from attrs import frozen

from ...app import App
from ...machine_state.pending_effects import EFFECT
from ...machine_state.state import State
from ...message import message_versions
from ...snapshot.writer import named
from ...undeclared.converting.differences import differences
from ..converting.build_change import as_written
from ..converting.former_timers import FormerTimers, TimerMeaning
from ..report import counted


def has_new_inverses(old: App, new: App) -> bool:
    """Tell whether a rollback of this release would run an inverse. Both have the ids of the log."""
    actors = old.actor_types.keys() & new.actor_types.keys()
    messages = old.messages.keys() & new.versions.keys()
    for id in actors:
        if new.actor_types[id].versions.can_lower_to(old.actor_types[id].version):
            return True
    for id in messages:
        if message_versions(new.messages[id]).can_lower_to(old.versions.get(id, 0)):
            return True
    return any(old.predates(new.migrations[name]) for name in new.inverses)


@frozen
class StoredValues:
    """The actors and the timers of a state, in a form that no release changes."""

    actors: dict[int, dict[bytes, bytes]]
    """The bytes of each actor, by the id of its type and by its key."""
    timers: dict[int, TimerMeaning]
    """What each timer will do, by its id. Pending effects are kept as timers too, but left out."""

    @classmethod
    def of(cls, app: App, state: State) -> StoredValues:
        """Encode the values of a state. Call this under the rules of that state's machine."""
        actors = {
            id: {
                key: actor.encode(each)
                for key, each in as_written(actor, state.actors[id], state).items()
            }
            for id, actor in app.actor_types.items()
            if not actor.is_keyless
        }
        pending = FormerTimers(state).all_with_details()
        timers = {
            id: each.meaning for id, each in pending.items() if each.timer.message_id != EFFECT
        }
        return cls(actors, timers)

    def not_returned(self, app: App, state: State) -> list[str]:
        """Return a sentence for each kind of value that differs in the state after the rollback."""
        after = StoredValues.of(app, state)
        counts, examples = Counter[tuple[str, str]](), dict[tuple[str, str], str]()
        for subject, holder, example in self._differences(app, state, after):
            counts[subject, holder] += 1
            examples.setdefault((subject, holder), example)
        return [
            f"A rollback right after the release does not return {subject} as it was, in "
            f"{counted(count, holder)}: {examples[subject, holder]}."
            for (subject, holder), count in counts.items()
        ]

    def _differences(
        self, app: App, state: State, after: StoredValues
    ) -> Iterator[tuple[str, str, str]]:
        """Yield what differs, what holds it, and an example."""
        for id, bodies in self.actors.items():
            actor, returned = app.actor_types[id], after.actors[id]
            holder = f"{actor.name} actor"
            for key in bodies | returned:
                if key not in returned or key not in bodies:
                    fate = "is gone" if key in bodies else "is new"
                    yield actor.name, holder, f"{named(actor, key)} {fate}"
                elif bodies[key] != returned[key]:
                    before = actor.decode(bodies[key])
                    found = differences(
                        before, state.actors[id][key], app.shapes, self._is_timer_id
                    )
                    for (owner, name), (was, became) in found.items():
                        yield (
                            f"{owner}.{name}",
                            holder,
                            f"{was} became {became} in {named(actor, key)}",
                        )
        for timer in (Counter(self.timers.values()) - Counter(after.timers.values())).elements():
            owner = named(app.actor_types[timer.actor_type], timer.key)
            method = app.timers[timer.message_id].method.name
            yield method, "pending timer", f"one of {owner} differs or is gone"

    def _is_timer_id(self, value: object) -> bool:
        """Tell whether a value is the id of a timer. A migration may have replaced that timer, so a
        difference there is no loss."""
        return type(value) is int and value in self.timers
