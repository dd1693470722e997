"""Reruns the live queries whose answers rarely change, without involving their pages. No I/O.

Each write to a large actor concerns every live query on it, but changes few of their answers. So a
result whose last run has brought no news is only *suspected* (live_results.py). Its request is sent
again as it is. If the same bytes come back, the result is valid again, and no page has done any work.
Any other answer outdates the result. Each of its pages then gets an ordinary *round*, in which the
page's outdated queries are sent to the cluster together (live_queries.py).

A *run* is one execution of a query, and a *recheck* repeats a result's last run.

The leader sees ordinary live queries, so its budgets and its fair queue apply to each of them.
"""

from attrs import define, field

from ...protocol import client_frames as frames
from .live_costs import LiveCosts
from .live_results import Result, Results

NUMBER_AT, NUMBER_BYTES = 24, 8
"""Where the frame of a query has its number."""


@define(eq=False)
class Recheck:
    """The request and the answer of a query's last run, kept so that the run can be repeated."""

    result: Result
    message_id: int
    head: bytes
    """The run's frame before its number."""
    tail: bytes
    answer: bytes
    due_s: float
    is_first: bool = False
    """Whether this recheck begins its batch."""


@define(eq=False)
class Rechecks:
    """The `Recheck` of each result that is rechecked after a write, instead of being outdated."""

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
            recheck.is_first = number == first_number
            parts += recheck.head, number.to_bytes(NUMBER_BYTES, "little"), recheck.tail
        return b"".join(parts)

    def confirms(
        self, recheck: Recheck, answer: frames.Answer | frames.Refused, now_s: float
    ) -> bool:
        """Make the result valid again if its answer is the same. Returns whether it is."""
        if type(answer) is not frames.Answer:
            return False
        self.costs.answered(recheck.message_id, answer.request, now_s, is_first=recheck.is_first)
        return (
            answer.body == recheck.answer
            and not answer.status
            and self.results.clear_suspicion(recheck.result, answer.index)
        )
