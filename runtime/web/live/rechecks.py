"""Reruns the live queries whose answers rarely change, without involving their pages. No I/O.

Each write to a large actor concerns every live query on it, but changes few of their answers. So a
result whose last run has brought no news is only *suspected* (live_results.py). Its request is sent
again as it is. If the same bytes come back, the result is valid again, and no page has done any work.
Any other answer outdates the result. Each of its pages then gets an ordinary *round*, in which the
page's outdated queries are sent to the cluster together (live_queries.py).

A *run* is one execution of a query, and a *recheck* repeats a result's last run.

The leader sees ordinary live queries, so its budgets and its fair queue apply to each of them.
The web server handles up to 10,000 rechecks a second, so it sends and confirms them in batches,
and decodes no answer that is unchanged.
"""

from struct import Struct

from attrs import define, field

from ....actors.protocol.slot_layout import REPLY, SlotType
from .live_costs import LiveCosts
from .live_results import Result, Results

NUMBER_AT, NUMBER_BYTES = 24, 8
"""Where the frame of a query has its number."""
ANSWER_HEAD = Struct("<8x16sQQ4xH")
"""The session, the number, the index and the status of an ANSWER frame."""


@define(eq=False)
class Recheck:
    """The request and the answer of a query's last run, kept so that the run can be repeated."""

    result: Result
    message_id: int
    head: bytes
    """The run's frame before its number."""
    tail: bytes
    """The run's frame after its number."""
    answer: bytes
    due_s: float
    """The earliest time at which the run may be repeated."""


@define(eq=False)
class Rechecks:
    """The `Recheck` of each result that is rechecked after a write, instead of being outdated."""

    session: bytes
    results: Results
    costs: LiveCosts
    in_flight: dict[int, Recheck] = field(factory=dict[int, Recheck], init=False)
    """The unanswered rechecks, by the number of the request."""
    _by_result: dict[Result, Recheck] = field(factory=dict[Result, Recheck], init=False)

    def allow(
        self, result: Result, message_id: int, frame: bytes, answer: bytes, due_s: float
    ) -> None:
        """Recheck a result from now on, by sending `frame` and expecting `answer`."""
        head, tail = frame[:NUMBER_AT], frame[NUMBER_AT + NUMBER_BYTES :]
        self._by_result[result] = Recheck(result, message_id, head, tail, answer, due_s)
        result.is_rechecked = True

    def forget(self, result: Result) -> None:
        """Drop the run of a result that no page has any more."""
        self._by_result.pop(result, None)

    def take_due(self, count_max: int, cost_s_max: float, now_s: float) -> list[Recheck]:
        """Take the rechecks for one batch, of the results that have been suspected longest."""
        due: list[Recheck] = []
        waiting, cost_of = self.results.awaiting_recheck, self.costs.of
        for result in waiting:
            recheck = self._by_result[result]
            if recheck.due_s <= now_s:
                due.append(recheck)
                cost_s_max -= cost_of(recheck.message_id)
                if len(due) >= count_max or cost_s_max <= 0:
                    break
        for recheck in due:
            del waiting[recheck.result]
        return due

    def start(self, due: list[Recheck], first_number: int, next_due_s: float) -> bytes:
        """Number these rechecks, and return their frames."""
        parts: list[bytes] = []
        for number, recheck in enumerate(due, first_number):
            self.in_flight[number] = recheck
            recheck.due_s = next_due_s
            parts += recheck.head, number.to_bytes(NUMBER_BYTES, "little"), recheck.tail
        return b"".join(parts)

    def confirm(self, received: list[tuple[int, bytes]], now_s: float) -> list[tuple[int, bytes]]:
        """Make each result valid again whose answer has come back the same. `received` has frames
        from the cluster, each with its type. Returns all of them that have confirmed nothing."""
        in_flight, clear_suspicion = self.in_flight, self.results.clear_suspicion
        if not in_flight:
            return received
        answer_type, body_at = SlotType.ANSWER, REPLY.size
        others: list[tuple[int, bytes]] = []
        numbers: list[int] = []
        for kind, frame in received:
            if kind == answer_type:
                session, number, index, status = ANSWER_HEAD.unpack_from(frame)
                recheck = in_flight.get(number) if session == self.session and not status else None
                # `recheck` is None unless this is a successful answer (status 0) to a recheck.
                is_same = recheck is not None and frame[body_at:] == recheck.answer
                if is_same and clear_suspicion(in_flight[number].result, index):
                    numbers.append(number)
                    continue
            others.append((kind, frame))
        if numbers:
            message_ids = [in_flight.pop(number).message_id for number in numbers]
            self.costs.answered(message_ids, numbers[0], numbers[-1], now_s)
        return others
