"""The consequences of creating or deleting an actor, applied when its command commits.

When an actor is deleted, nothing that was meant for it may reach a later actor with the same key:

- Its timers and pending effects end, and its jobs lose their final method.
- Some private events store no readers, and ask the actor who may read them. Those events lose their
  readers (machine_state/first_events.py).
- A *will* is a command that runs when a user's presence ends. The wills that the actor's guard has
  admitted must pass a guard again.

A *post* is a command for another cluster, and *returns* to its sender if it cannot be delivered.
One that returns to a deleted actor is parked for an operator: it must not be lost, and must not
reach a new actor with the same key. So the state records when each actor that can post was created,
and a post that is older than its sender was sent by an earlier one. A cluster before version 6 does
not report the age of a post that it returns, so only a missing sender is noticed then.
"""

from msgspec import UNSET

from ..app import App
from ..context import Lifetime
from ..machine_state.pending_effects import EFFECT, PendingEffect, decode_effect
from ..machine_state.state import State
from ..post import POST, decode_post
from ..protocol.failure import Code
from ..protocol.rules import Rules

ORPHANED = f"{Code.ORPHANED} the post has returned, and the actor that sent it was deleted"


def apply(state: State, change: Lifetime, position: tuple[int, int]) -> None:
    """Apply the creation or the deletion of one actor."""
    name = change.actor_type, change.key
    if change.begins:
        state.creations.add([(name, position)])
        return
    if state.creations.table:
        state.creations.remove(name)
    if state.first_events.table:
        state.first_events.remove(name)
    for timer in state.timers.of_actor(*name):
        # A post that has returned is stored like an effect, and must outlive its sender.
        must_stay = timer.message_id == EFFECT and is_returned_post(decode_effect(timer.body))
        if not must_stay:
            state.timers.take(timer.id)


def orphan_jobs(app: App, state: State, owner: tuple[int, bytes]) -> None:
    """Drop the final methods of an actor that is gone. A function has no actor to lose."""
    actor_type, _ = owner
    actor = app.actor_types.get(actor_type)
    if actor is not None and not actor.is_keyless:
        state.jobs.orphan(owner)


def end_admissions(app: App, state: State, name: tuple[int, bytes]) -> None:
    """End the admissions of wills to a deleted actor. A user who was present in it has no access to
    the next actor with its key."""
    actor_type, key = name
    ids = {id for id, route in app.commands.items() if route.actor.id == actor_type}
    state.wills.forget_admissions_to(key, ids)


def adapt_dropped(state: State, rules: Rules) -> None:
    """Adapt the *dropped* timers and results, which their methods have rejected, to a new cluster
    version. Only some versions record which of them have lost their actor."""
    state.timers.forget_orphaning()
    if rules.dropped_orphans_refused:
        for timer in (item.timer for item in state.timers.all_dropped()):
            if timer.key not in state.actors.get(timer.actor_type, ()):
                state.timers.orphan_dropped(timer.owner)


def is_orphaned(state: State, actor_type: int, key: bytes, effect: PendingEffect) -> bool:
    """Whether this is a returned post whose sender is gone."""
    if effect.outcome is None or not is_returned_post(effect):
        return False
    posted = decode_post(effect.outcome.body).posted
    created = state.creations.position_of((actor_type, key))
    return key not in state.actors[actor_type] or (posted is not UNSET and created > posted)


def is_returned_post(effect: PendingEffect) -> bool:
    """Return whether this record holds a returned post, and not an effect."""
    outcome = effect.outcome
    return outcome is not None and outcome.message_id == POST and bool(outcome.body)
