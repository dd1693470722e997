"""Carries out a judge's plan: the changes to the state that a release makes besides converting it.

The *judge* (judge_protocol.py) has decided that a new build may take over, and which timers,
classes and messages must go or change first. The build can still be refused, if a migration fails.
So `begin` makes only two changes to the old state: it takes out timers, and in a rollback it
converts the messages of running jobs. `undo` reverts both. All other changes wait for `finish`.
"""

from collections.abc import Collection

from attrs import Factory, evolve, frozen

from ..machine_state.state import State
from .converting.former_timers import FormerTimers
from .converting.removed_fields import strip_removed_fields
from .judge_protocol import Judge, Plan, Rewrite, Verdict


@frozen
class Transfer:
    """The passing of one state from a judge's old App to its new one."""

    judge: Judge
    timers: FormerTimers
    _rewritten: list[Rewrite] = Factory(list[Rewrite])
    """The conversions of jobs' messages that `begin` has made, for `undo`."""

    def drop_timers_of(self, classes: Collection[str]) -> None:
        """Set aside the timers and effects of the classes that an operator drops. They end with
        their actors, so the judge must not see them."""
        old, new = self.judge.old.actor_types, self.judge.new.actor_types
        self.timers.set_aside_all_of(
            [id for id in old if id not in new and old[id].name in classes]
        )

    def begin(self, plan: Plan) -> State:
        """Set the unreadable timers aside, and return the state without the dropped classes."""
        self.timers.set_aside(plan.unreadable_timers)
        self.timers.set_aside(stored for stored, _ in plan.inversions.timers)
        state = self.judge.state
        for rewrite in plan.inversions.early:
            rewrite.apply(state, rewrite.thing, rewrite.results)
            self._rewritten.append(rewrite)
        gone = plan.dropped_types
        return evolve(
            state,
            actors={id: instances for id, instances in state.actors.items() if id not in gone},
            actors_count=state.actors_count - sum(len(state.actors.get(id, ())) for id in gone),
            # The keys of `quarantined` are pairs of an actor's type and key.
            quarantined={who: why for who, why in state.quarantined.items() if who[0] not in gone},
        )

    def return_timers(self, plan: Plan, state: State) -> None:
        """Give the new state the timers that inverses have converted."""
        for stored, inverted in plan.inversions.timers:
            evolve(self.timers.with_details(stored), timer=inverted).put_into(state.timers)

    def undo(self) -> None:
        """Put the old state back as it was, since the build is refused."""
        self.timers.restore()
        for rewrite in self._rewritten:
            rewrite.apply(self.judge.state, rewrite.thing, rewrite.stored)

    def finish(self, verdict: Verdict, state: State) -> None:
        """Make the changes to the new state that could not have been undone."""
        assert state is not self.judge.state, "a refusal must find the old state as it was"
        for rewrite in verdict.plan.inversions.late:
            rewrite(state)
        # A *thing* is an item of the state that holds messages, such as a job. One that is given up
        # is never decoded or run again.
        for give_up, thing in verdict.give_ups:
            give_up(state, thing)
        if verdict.plan.schemas_to_strip is not None:
            strip_removed_fields(state, *verdict.plan.schemas_to_strip)
        # Store what the judges of later releases need to know. Older rules keep no such records.
        records = self.judge.records(state)
        if records is None:
            return
        if gone := verdict.plan.dropped_types:
            for name in [name for name, _ in state.creations if name[0] in gone]:
                state.creations.remove(name)
            state.first_events.remove_types(gone)
        state.fingerprints.update(records.fingerprints)
        state.former_events = records.former_events
        state.former_keys = records.former_keys
        state.migrations = records.migrations
