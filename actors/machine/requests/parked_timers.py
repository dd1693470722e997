"""An operator's requests about parked timers, effect results and returned posts.

All three are stored as timers. One whose method has failed and was rolled back is *parked*: it
stays among the timers, but is not due (transaction_executor.py). A retry makes it due again, and it
is parked again if it still fails.

One whose method has raised `Rejected` is *dropped* instead, into a dead-letter queue. The rejection
may be what the author meant, so only an operator retries it, and a new build does not. There is one
queue for dropped timers, and one for dropped results and posts.
"""

from collections.abc import Collection, Iterable

from attrs import define, evolve

from ...app import App
from ...errors import Rejected
from ...machine_state.dead_letter_queue import DeadLetterQueue
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import State
from ...machine_state.timers import Dropped, Timer
from ...protocol import wordings
from ...protocol.failure import shortened
from ...snapshot.writer import named
from ...system_messages import system_requests as requests
from ..execution import Executor
from ..failures import Failures
from ..lifetimes import is_returned_post
from .pages import PAGE_ROWS, page_of

ABOUT_TIMERS = (
    requests.ListDroppedTimers,
    requests.RetryDroppedTimers,
    requests.DiscardDroppedTimers,
)
"""The requests about the queue of dropped timers, rather than that of dropped results."""


@define(eq=False)
class ParkedTimers:
    """Lists, retries and discards parked and dropped timers."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListParked) -> requests.ParkedRows:
        """Return a page of the parked timers. One replica answers a query, so a row may have the
        exception's message."""
        timers = self.state.timers
        items = (
            (evolve(timers.by_id[parked.timer_id], deadline_ns=parked.deadline_ns), parked.failure)
            for parked in page_of(timers.parked.values(), request.skip, request.count or PAGE_ROWS)
        )
        rows = self._rows(items, self.executor.observers.failures)
        return requests.ParkedRows(rows, len(timers.parked))

    def dropped_rows(
        self, request: requests.ListDropped | requests.ListDroppedTimers
    ) -> requests.ParkedRows:
        """A page of dropped results or dropped timers."""
        dropped = self._dropped(request)
        page = (dropped[id] for id in dropped.names(request.skip, PAGE_ROWS))
        items = ((item.timer, item.failure) for item in page)
        rows = self._rows(items, self.executor.observers.drops)
        return requests.ParkedRows(rows, len(dropped))

    def retry(self, request: requests.RetryParked) -> requests.Affected:
        """Make the chosen parked timers due."""
        ids = _chosen(request.id, self.state.timers.parked)
        for id in ids:
            self.state.timers.unpark(id)
        return requests.Affected(len(ids))

    def discard(self, request: requests.DiscardParked) -> requests.Affected:
        """Remove the chosen parked timers."""
        ids = _chosen(request.id, self.state.timers.parked)
        for id in ids:
            self.state.timers.take(id)
        return requests.Affected(len(ids))

    def retry_dropped(
        self, request: requests.RetryDropped | requests.RetryDroppedTimers
    ) -> requests.Affected:
        """Make the chosen dropped items due. Any that cannot be delivered stay, and asking for one
        of them by its id is rejected."""
        dropped, count = self._dropped(request), 0
        for id in _chosen_dropped(request.id, dropped, request.skip):
            try:
                self.state.timers.restore(self._deliverable(dropped[id]))
            except Rejected:
                if request.id is not None:
                    raise
            else:
                del dropped[id]
                count += 1
        return requests.Affected(count)

    def discard_dropped(
        self, request: requests.DiscardDropped | requests.DiscardDroppedTimers
    ) -> requests.Affected:
        """Forget the chosen dropped items."""
        dropped = self._dropped(request)
        ids = _chosen_dropped(request.id, dropped)
        for id in ids:
            del dropped[id]
        return requests.Affected(len(ids))

    def _dropped(self, request: object) -> DeadLetterQueue[int]:
        timers = self.state.timers
        return timers.dropped_timers if isinstance(request, ABOUT_TIMERS) else timers.dropped

    def _deliverable(self, item: Dropped) -> Timer:
        """Return a dropped item's timer as the active build takes it, or raise Rejected."""
        timer, timers, app = item.timer, self.state.timers, self.app
        if item.is_orphaned or timer.key not in self.state.actors.get(timer.actor_type, ()):
            raise Rejected("its actor was deleted")
        effect = decode_effect(timer.body) if timer.message_id == EFFECT else None
        if effect is not None and effect.key in timers.effects.by_key:
            raise Rejected("another effect with its key is pending")
        try:
            if effect is not None:
                app.decode_effect(timer.actor_type, effect, self.executor.rules)
                return timer
            if app.timers[timer.message_id].actor.id != timer.actor_type:
                raise LookupError
            # Under newer rules, a build that loses a value of the message has made it unreadable.
            is_checked = self.executor.rules.stored_values_checked
            decode = app.decode if is_checked else app.decode_whole
            _, body = app.encode(decode(timer.message_id, timer.body, item.version or 0))
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected(wordings.NO_METHOD_FOR_TIMER.text(self.executor.rules)) from None
        id = timer.id
        # If the id is in use, the dropped timer was one run of a schedule, which goes on under that
        # id. The retry then needs a new id.
        if id in timers.by_id:
            id = timers.reserve(self.executor.context.position, self.executor.rules)
        return timer.rewritten(id, body, self.executor.rules)

    def _rows(
        self, items: Iterable[tuple[Timer, str]], failures: Failures
    ) -> list[requests.ParkedRow]:
        """Describe timers, each of which comes with the replicated text of its failure. If this
        replica still remembers the failure, the row has the exception's message instead."""
        recent = failures.recent.values()
        explained = {failure.replicated: str(failure) for failure in recent if failure.is_parked}
        return [self._row(timer, explained.get(failure, failure)) for timer, failure in items]

    def _row(self, timer: Timer, failure: str) -> requests.ParkedRow:
        """Describe a parked timer or effect for an operator. A later build may have removed the
        classes of a dropped result."""
        id, kind = timer.message_id, "timer"
        if id == EFFECT:  # The timer's body is an effect or a post, with a message of its own.
            effect = decode_effect(timer.body)
            id = effect.message_id
            kind = "returned post" if is_returned_post(effect) else "result"
        cls, actor = self.app.messages.get(id), self.app.actor_types.get(timer.actor_type)
        return requests.ParkedRow(
            timer.id,
            kind,
            f"message {id}" if cls is None else cls.__name__,
            "a removed actor" if actor is None else shortened(named(actor, timer.key)),
            timer.deadline_ns,
            shortened(failure),
        )


def _chosen(id: int | None, ids: Collection[int]) -> list[int]:
    """Return all ids if `id` is None, and otherwise just that id, if it is among them."""
    if id is None:
        return [*ids]
    return [id] if id in ids else []


def _chosen_dropped(id: int | None, queue: DeadLetterQueue[int], skip: int = 0) -> list[int]:
    return queue.names(skip, requests.DROPPED_PER_REQUEST) if id is None else _chosen(id, queue)
