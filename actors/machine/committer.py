"""Applies the outputs of a handler that has succeeded: its events, posts, timers, effects and jobs.
If the handler of a timer or a result has failed, it *parks* that timer or result instead, which
keeps it for an operator to retry.

A *post* is a command for another cluster. It is emitted as an event, and a *hold* keeps such events
until their exporter has read them.

The committer runs when the outcome is settled, and nothing that it does can be rolled back. Outputs
take effect in the order in which they were made. execution.c does the same for plain events and
timers.

An *owner* is an actor, named by (actor type, key). An execution's *position* is (log index, ordinal
in the entry), and an event adds its number within the execution. The *rules* are the flags of the
active cluster version. An old log must replay as it first ran, so a step behind `self._rules.x` is
left out under the versions from before that step existed.
"""

import sys

import attrs
from msgspec import UNSET

from .. import _native
from ..access.private_events import CURRENT_AUDIENCE
from ..checks.warnings import strict_mode
from ..context import (
    CancelJob,
    CancelTimer,
    Context,
    EmitTo,
    EmitToCurrent,
    Lifetime,
    Output,
    SetTimer,
)
from ..limits import HOLDS_MAX
from ..machine_state.jobs import StoredJob
from ..machine_state.pending_effects import EFFECT, PendingEffect
from ..machine_state.state import State
from ..machine_state.streams import Hold
from ..machine_state.timers import Dropped, Timer
from ..post import POST, Post, hold_name
from ..protocol.failure import (
    Code,
)
from ..protocol.slot_layout import AUDIENCE_SHIFT
from ..schema.routes import encode_body
from . import lifetimes
from .cursor import Cursor
from .failures import Failure
from .program import Program
from .recording.observers import Observers
from .recording.witness import Witness
from .transaction_context import TransactionContext


class Committer:
    """Writes to the state's events, timers, jobs and holds. What C uses (command_loop.c) is public."""

    def __init__(
        self, program: Program, state: State, cursor: Cursor, observers: Observers, context: Context
    ) -> None:
        self._app, self._rules, self._is_watched = program.app, program.rules, program.is_watched
        self._state, self._slots = state, cursor.slots
        self._observers, self._context = observers, context
        self.events, self.versions = state.events.kept, program.app.versions
        self.timers = state.timers.by_id
        self.timers_max = program.limits.timers_max if self._rules.timers_refused else sys.maxsize
        self.holds: dict[str, Hold] | None = None
        """The exporters' holds, or None if execution.c need not check that they have room."""
        self.holds_max = HOLDS_MAX

    def commit(self, outputs: list[Output]) -> None:
        """Emit the events and posts of a command that has succeeded, and set its timers."""
        state, witness = self._state, self._observers.witness
        if type(witness) is not Witness:  # A subclass belongs to a tool that takes notes.
            witness.committing(self._context.position, outputs)
        number = 0  # Numbers the command's events and posts, from 1.
        for output in outputs:
            if type(output) is Timer:
                # The command may have deleted the timer's actor since it set the timer.
                if output.key in state.actors[output.actor_type]:
                    state.timers.restore(output)
            elif type(output) is CancelTimer:
                state.timers.cancel(output.id, output.actor_type, output.key)
            elif type(output) is tuple:  # An event: actor type, key, message id and body.
                number += 1
                self._emit(*output, number)
            elif type(output) is EmitTo:
                number += 1
                self._emit(*output.event, number, output.audience)
            elif type(output) is EmitToCurrent:
                number += 1
                self._emit_to_current(output, number)
            elif type(output) is Lifetime:
                self._commit_lifetime(output)
            elif type(output) is SetTimer:
                output.commit(state)
            elif type(output) is Post:
                number += 1
                self.emit_post(output, number)
            elif type(output) is StoredJob:
                state.jobs.add(output)
            elif type(output) is CancelJob:
                state.jobs.cancel(output.id, self._rules)
        outputs.clear()

    def _commit_lifetime(self, change: Lifetime) -> None:
        """Apply the creation or the deletion of an actor. Each condition first checks cheaply
        whether the state has anything to update, since most apps use few of these features."""
        state = self._state
        if change.begins or state.creations.table or state.first_events.table or state.timers.by_id:
            lifetimes.apply(state, change, self._context.position)
        if change.begins:
            return
        # The actor was deleted. Web servers remember which actors exist, so they have to learn of
        # it.
        owner = change.actor_type, change.key
        context = self._context
        assert isinstance(context, TransactionContext), "no other context deletes actors"
        context._creations.deletions.append((state.index, owner))  # pyright: ignore[reportPrivateUsage]
        # Timers, results and effects that are kept for an operator note that their actor is gone.
        has_dropped = state.timers.dropped or state.timers.dropped_timers or state.timers.given_up
        if has_dropped and self._rules.dropped_orphans_refused:
            state.timers.orphan_dropped(owner)
        if owner in state.jobs.by_owner and self._rules.jobs_accounted:
            lifetimes.orphan_jobs(self._app, state, owner)
        if (state.jobs.running or state.jobs.ended) and self._rules.lost_work_noticed:
            state.jobs.note_deletion(owner)
        # A *will* is a command that runs when a user's presence ends. If this actor's guard has
        # admitted one, that must not count for the next actor with the same key.
        may_have_wills = change.key in state.wills.admitted_by_key or state.wills.running
        if may_have_wills and self._rules.admissions_end_with_actor:
            lifetimes.end_admissions(self._app, state, owner)

    def emit_post(self, post: Post, number: int) -> None:
        """Emit a post. The first one to a cluster creates a hold, since its exporter may start
        late."""
        state, name = self._state, hold_name(post.to)
        has_room = state.streams.has_room_for(name, with_reserve=self._rules.shared_limits_refused)
        if name not in state.streams.holds and has_room:
            # The hold begins just before this post, so that it keeps the post itself.
            before_post = (*self._context.position, number - 1)
            hold = Hold(before_post, before_post, renewed_ns=state.clock_ns)
            state.streams.holds[name] = hold.unlimited() if self._rules.owed_work_kept else hold
            state.streams.protect(state.events)
        stamp = (state.time_ns, *self._context.position, number)
        self._emit(POST, b"", POST, encode_body(attrs.evolve(post, stamp=stamp)), number)

    def _emit_to_current(self, output: EmitToCurrent, number: int) -> None:
        """Emit an event that stores no list of callers. Its audience is whoever the actor names at
        the time of reading."""
        actor_type, key, id, body = output.event
        self._emit(actor_type, key, id, body, number, CURRENT_AUDIENCE)
        self._state.first_events.note((actor_type, key), (*self._context.position, number))

    def _emit(
        self, actor_type: int, key: bytes, id: int, body: bytes, number: int, audience: bytes = b""
    ) -> None:
        """Add an event to the entry's outputs and to the retained events. The audience is appended
        to the body, and its length is packed into the upper bits of the version."""
        # Under rules that do not check events as they are emitted, strict mode does so here.
        if self._is_watched and id != POST and not self._rules.outgoing_values_checked:
            strict_mode.check_decodes(self._app, id, body)
        position = (*self._context.position, number)
        version = self.versions.get(id, 0) | len(audience) << AUDIENCE_SHIFT
        body += audience
        time_ns, kept = self._context.time_ns, self.events
        _native.put_event(self._slots, kept, position, actor_type, key, id, version, time_ns, body)

    def park(self, timer: Timer, failure: Failure | None) -> None:
        """Keep a timer or an effect whose method has failed or rejected it, for a retry. Without a
        failure, there is nothing to keep."""
        if failure is None:
            return
        timers = self._state.timers
        if failure.code is Code.DROPPED:  # The method has raised `Rejected`.
            is_result = timer.message_id == EFFECT
            version = UNSET if is_result else self.versions.get(timer.message_id, 0)
            item = Dropped(timer, failure.replicated, version)
            timers.drop(item, self._rules)
        elif timer.id in timers.schedules:  # One run of a schedule has failed.
            position = self._context.position
            timers.park_run(timer, failure.replicated, position, self.timers_max, self._rules)
        else:
            timers.park(timer, failure.replicated)

    def park_effect(self, timer: Timer, effect: PendingEffect, failure: Failure | None) -> None:
        """Park an effect that has ended. It is due from now on."""
        due = attrs.evolve(timer, deadline_ns=self._state.time_ns, body=encode_body(effect))
        self.park(due, failure)
