"""Checks a handler's calls of `cancel_timer`, `cancel_effect`, `cancel_job` and `delete`, so that
none silently does the wrong thing.

Cancelling something that has already ended is harmless. But a call fails if it names another
actor's timer or effect, or confuses a timer with a job. A deletion fails if it would drop a pending
effect.

The timers and effects that the running command has started are not committed yet, so the checks
search its outputs as well as the state. A pending effect is stored as a timer whose message id is
EFFECT, and whose body describes the effect.
"""

from collections.abc import Iterator

from attrs import frozen

from .. import _native
from ..app import App
from ..context import CancelTimer, Lifetime, Output, SetTimer
from ..effect import named_key
from ..errors import ContextMisuse
from ..machine_state.jobs import StoredJob
from ..machine_state.pending_effects import CANCELLED_NS, EFFECT, FINISHED, decode_effect
from ..machine_state.state import State
from ..machine_state.timers import Timer
from ..schema.routes import decode_key

Owner = tuple[int, bytes]
"""The type and the key of an actor."""


@frozen
class Cancellations:
    """The checks for one call of a handler."""

    app: App
    state: State
    outputs: list[Output]
    owner: Owner
    """The actor whose context is used."""

    def check_timer(self, id: object) -> None:
        """Check the argument of `cancel_timer`. None stands for no timer, as 0 does."""
        if id is None:
            return
        if type(id) is not int:
            raise ContextMisuse(
                "cancel_timer takes the id that set_timer or schedule returned, not "
                f"{type(id).__qualname__}: keep that id in a field"
            )
        if timer := self._timer_with(id):
            self._check_owner(timer, "timer")
        elif self._is_job(id):
            raise ContextMisuse("cancel_timer got the id of a job: call cancel_job")

    def check_job(self, id: int) -> None:
        """Check the argument of `cancel_job`. Any actor may cancel a job."""
        if self._timer_with(id):
            raise ContextMisuse("cancel_job got the id of a timer: call cancel_timer")

    def key_of_effect(self, key_or_name: str) -> str:
        """Return the key of the effect that `cancel_effect` means."""
        for key in key_or_name, named_key(key_or_name):
            if timer := self._effect_with(key):
                self._check_owner(timer, "effect")
                return key
        return key_or_name

    def check_deletion(self) -> None:
        """Raise if the actor has an effect that has neither run nor been cancelled."""
        for timer in self.state.timers.of_actor(*self.owner):
            if timer.message_id != EFFECT:
                continue
            effect = decode_effect(timer.body)
            has_ended = effect.phase is FINISHED or effect.give_up_ns == CANCELLED_NS
            if not has_ended and not self._has_cancelled(effect.key):
                name = self.app.messages[effect.message_id].__qualname__
                raise ContextMisuse(
                    f"deleting {self._named(self.owner)} would drop its pending {name}: delete the "
                    "actor in its @on_result method, or call cancel_effect first, or "
                    "delete(cancel_effects=True)"
                )

    def _has_cancelled(self, key: str) -> bool:
        """Return whether the running command has cancelled the effect with this key, or has already
        deleted its actor."""
        cancellation, deletion = CancelTimer(key, *self.owner), Lifetime(*self.owner, begins=False)
        return cancellation in self.outputs or deletion in self.outputs

    def _timer_with(self, id: int) -> Timer | SetTimer | None:
        """Find a timer by its id, either in the state or among those that the running command has
        set."""
        if not 0 < id < self.state.timers.next_id:
            return None
        known = self.state.timers.by_id.get(id) or _native.buffered_timer(id)
        return known or next((timer for timer in self._new_timers() if timer.id == id), None)

    def _effect_with(self, key: str) -> Timer | SetTimer | None:
        """Find the timer that stores the effect with this key. The effect may be pending, new in
        the running command, or given up."""
        timers = self.state.timers
        if id := timers.effects.by_key.get(key):
            return timers.by_id[id]
        for timer in self._new_timers():
            if type(timer) is SetTimer and timer.effect and timer.effect.key == key:
                return timer
        given_up = timers.find_given_up(key)
        return given_up.timer if given_up and not given_up.is_orphaned else None

    def _new_timers(self) -> Iterator[Timer | SetTimer]:
        return (each for each in reversed(self.outputs) if isinstance(each, Timer | SetTimer))

    def _is_job(self, id: int) -> bool:
        new_jobs = (each.id for each in self.outputs if type(each) is StoredJob)
        return id in self.state.jobs.running or id in new_jobs

    def _check_owner(self, timer: Timer | SetTimer, kind: str) -> None:
        owner = timer.actor_type, timer.key
        if owner != self.owner:
            name = self.app.actor_types[timer.actor_type].name
            raise ContextMisuse(
                f"this {kind} belongs to {self._named(owner)}: use that actor's context, as in "
                f"{name}.at(key).context.cancel_{kind}(...)"
            )

    def _named(self, owner: Owner) -> str:
        actor_type, key = owner
        actor = self.app.actor_types[actor_type]
        return f"{actor.name} {decode_key(actor.key, key)!r}"
