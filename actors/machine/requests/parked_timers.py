"""An operator's requests about parked timers, effect results and returned posts.

Each of them is a timer whose method has failed and was rolled back (transaction_executor.py). A retry makes
it due again, and it is parked again if it still fails.

A result or a returned post whose method has raised `Rejected` is *dropped* instead. That may be what the
author meant, so no new build retries it, and it does not keep a build from removing its class.
"""

from collections.abc import Collection, Iterable

from attrs import define, evolve

from ...app import App
from ...errors import Rejected
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import State
from ...machine_state.timers import Timer
from ...protocol.failure import shortened
from ...snapshot.writer import named
from ...system_messages import system_requests as requests
from ..execution import Executor
from ..failures import Failures
from ..lifetimes import is_returned_post
from .pages import PAGE_ROWS, page_of


@define(eq=False)
class ParkedTimers:
    """Lists, retries and discards them."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListParked) -> requests.ParkedRows:
        """One replica answers a query, so a row may have the exception's message."""
        timers = self.state.timers
        items = (
            (evolve(timers.by_id[parked.timer_id], deadline_ns=parked.deadline_ns), parked.failure)
            for parked in page_of(timers.parked.values(), request.skip, request.count or PAGE_ROWS)
        )
        rows = self._rows(items, self.executor._failures)  # pyright: ignore[reportPrivateUsage]
        return requests.ParkedRows(rows, len(timers.parked))

    def dropped_rows(self, request: requests.ListDropped) -> requests.ParkedRows:
        """The same for dropped results."""
        dropped = self.state.timers.dropped
        page = page_of(dropped.values(), request.skip)
        items = ((item.timer, item.failure) for item in page)
        rows = self._rows(items, self.executor._drops)  # pyright: ignore[reportPrivateUsage]
        return requests.ParkedRows(rows, len(dropped))

    def retry(self, request: requests.RetryParked) -> requests.Affected:
        """Make them due."""
        ids = _chosen(request.id, self.state.timers.parked)
        for id in ids:
            self.state.timers.unpark(id)
        return requests.Affected(len(ids))

    def discard(self, request: requests.DiscardParked) -> requests.Affected:
        """Remove them."""
        ids = _chosen(request.id, self.state.timers.parked)
        for id in ids:
            self.state.timers.take(id)
        return requests.Affected(len(ids))

    def retry_dropped(self, request: requests.RetryDropped) -> requests.Affected:
        """Make them due. Those that cannot be delivered stay, and asking for one is rejected."""
        timers, count = self.state.timers, 0
        for id in _chosen(request.id, timers.dropped):
            if not (obstacle := self._obstacle(timers.dropped[id].timer)):
                timers.restore(timers.dropped.pop(id).timer)
                count += 1
            elif request.id is not None:
                raise Rejected(obstacle)
        return requests.Affected(count)

    def discard_dropped(self, request: requests.DiscardDropped) -> requests.Affected:
        """Forget them."""
        ids = _chosen(request.id, self.state.timers.dropped)
        for id in ids:
            del self.state.timers.dropped[id]
        return requests.Affected(len(ids))

    def _obstacle(self, timer: Timer) -> str:
        effect = decode_effect(timer.body)
        if timer.key not in self.state.actors.get(timer.actor_type, ()):
            return "its actor was deleted"
        if effect.key in self.state.timers.effects.by_key:
            return "another effect with its key is pending"
        try:
            self.app.decode_effect(timer.actor_type, effect)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            return "the active build has no method that can take it"
        return ""

    def _rows(
        self, items: Iterable[tuple[Timer, str]], failures: Failures
    ) -> list[requests.ParkedRow]:
        recent = failures.recent.values()
        explained = {failure.replicated: str(failure) for failure in recent if failure.is_parked}
        return [self._row(timer, explained.get(failure, failure)) for timer, failure in items]

    def _row(self, timer: Timer, failure: str) -> requests.ParkedRow:
        """A later build may have removed the classes of a dropped result."""
        id, kind = timer.message_id, "timer"
        if id == EFFECT:
            effect = decode_effect(timer.body)
            id, kind = effect.message_id, "returned post" if is_returned_post(effect) else "result"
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
    return [*ids] if id is None else [id] if id in ids else []
