"""An operator's requests about the effects that were given up, and that no @on_result method took.

Nothing in the app knows that their work was not done, so they are kept like dropped results
(parked_timers.py). A retry makes one pending again with its key, for a new retry period.
"""

from attrs import define, evolve

from ...app import App
from ...effect import patience_ns
from ...errors import Rejected
from ...machine_state.pending_effects import NEVER_NS, READY, decode_effect
from ...machine_state.state import State
from ...machine_state.timers import Dropped
from ...schema.routes import encode_body
from ...system_messages import effect_requests
from ...system_messages import system_requests as requests
from ..execution import Executor
from .effect_rows import class_names, row_of
from .pages import ROWS_MAX


@define(eq=False)
class GivenUpEffects:
    """Lists, retries and discards given-up effects."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: effect_requests.ListGivenUp) -> requests.EffectRows:
        """Return a page of the given-up effects of one class."""
        queue = self.state.timers.given_up.get(request.message_id)
        if queue is None:
            return requests.EffectRows([], 0)
        names = class_names(self.app)
        page = (queue[key] for key in queue.names(request.skip, min(request.count, ROWS_MAX)))
        rows = [
            evolve(
                row_of(self.app, names, item.timer), phase="given up", obstacle=self._obstacle(item)
            )
            for item in page
        ]
        return requests.EffectRows(rows, len(queue))

    def retry(self, request: effect_requests.RetryGivenUp) -> requests.Affected:
        """Retry given-up effects. Any that cannot run stay, and a request that names only one such
        effect is rejected."""
        count = 0
        for key in request.keys:
            if (item := self.state.timers.find_given_up(key)) is None:
                continue
            try:
                self._revive(item)
                count += 1
            except Rejected:
                if len(request.keys) == 1:
                    raise
        return requests.Affected(count)

    def discard(self, request: effect_requests.DiscardGivenUp) -> requests.Affected:
        """Forget the given-up effects with these keys."""
        return requests.Affected(sum(map(self.state.timers.forget_given_up, request.keys)))

    def _obstacle(self, item: Dropped) -> str:
        """Return the reason why a given-up effect cannot be retried, or "" if it can."""
        try:
            self._message_to_retry(item)
        except Rejected as rejected:
            return rejected.reason
        return ""

    def _message_to_retry(self, item: Dropped) -> object:
        """Return the effect's message as the active build reads it. Raises Rejected if it cannot be
        retried."""
        timer, timers = item.timer, self.state.timers
        effect = decode_effect(timer.body)
        if item.is_orphaned or timer.key not in self.state.actors.get(timer.actor_type, ()):
            raise Rejected("its actor was deleted")
        if effect.key in timers.effects.by_key:
            raise Rejected("another effect with its key is pending")
        if len(timers.by_id) >= self.executor.committer.timers_max:
            raise Rejected("the limit of timers and pending effects is reached")
        try:
            message, _ = self.app.decode_effect(timer.actor_type, effect, self.executor.rules)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected("the active build cannot read this effect") from None
        return message

    def _revive(self, item: Dropped) -> None:
        """Make a given-up effect ready again, with a new retry period. Raises Rejected."""
        message = self._message_to_retry(item)
        timer, timers, now_ns = item.timer, self.state.timers, self.state.time_ns
        effect = decode_effect(timer.body)
        span_ns = patience_ns(self.app.messages[effect.message_id])
        give_up_ns = NEVER_NS if span_ns is None else now_ns + span_ns
        effect = evolve(
            effect,
            version=self.app.versions.get(effect.message_id, 0),
            body=encode_body(message),
            started_ns=now_ns,
            give_up_ns=give_up_ns,
            phase=READY,
        )
        timers.forget_given_up(effect.key)
        timers.restore(evolve(timer, deadline_ns=give_up_ns, body=encode_body(effect)), effect)
