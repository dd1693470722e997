"""An operator's requests about parked timers, effect results and returned posts.

Each of them is a timer whose method has failed and was rolled back (transaction_executor.py). A retry makes
it due again, and it is parked again if it still fails.
"""

from itertools import islice

from attrs import define

from ...app import App
from ...effect import Effect
from ...machine_state.pending_effects import EFFECT, decode_effect
from ...machine_state.state import State
from ...machine_state.timers import Parked
from ...protocol import system_requests as requests
from ...protocol.failure import shortened
from ...snapshot.writer import named
from ..execution import Executor

ROWS_MAX = 32
"""This many fit in one answer."""


@define(eq=False)
class ParkedTimers:
    """Lists, retries and discards them."""

    app: App
    state: State
    executor: Executor

    def rows(self, request: requests.ListParked) -> requests.ParkedRows:
        """One replica answers a query, so a row may have the exception's message."""
        parked = self.state.timers.parked
        recent = self.executor._failures.recent.values()  # pyright: ignore[reportPrivateUsage]
        explained = {failure.replicated: str(failure) for failure in recent if failure.is_parked}
        page = islice(islice(parked.values(), request.skip, None), ROWS_MAX)
        rows = [self._row(parked, explained.get(parked.failure, parked.failure)) for parked in page]
        return requests.ParkedRows(rows, len(parked))

    def retry(self, request: requests.RetryParked) -> requests.Affected:
        """Make them due."""
        ids = self._chosen(request.id)
        for id in ids:
            self.state.timers.unpark(id)
        return requests.Affected(len(ids))

    def discard(self, request: requests.DiscardParked) -> requests.Affected:
        """Remove them."""
        ids = self._chosen(request.id)
        for id in ids:
            self.state.timers.take(id)
        return requests.Affected(len(ids))

    def _chosen(self, id: int | None) -> list[int]:
        parked = self.state.timers.parked
        return [*parked] if id is None else [id] if id in parked else []

    def _row(self, parked: Parked, failure: str) -> requests.ParkedRow:
        timer = self.state.timers.by_id[parked.timer_id]
        if timer.message_id == EFFECT:
            cls = self.app.messages[decode_effect(timer.body).message_id]
            kind = "result" if issubclass(cls, Effect) else "returned post"
        else:
            cls, kind = self.app.messages[timer.message_id], "timer"
        actor = shortened(named(self.app.actor_types[timer.actor_type], timer.key))
        return requests.ParkedRow(
            timer.id, kind, cls.__name__, actor, parked.deadline_ns, shortened(failure)
        )
