"""Estimates how long the cluster takes for a live query. No I/O.

The leader runs a batch of them without a break, and sends the answers as it goes. So the time between two
answers is the cost of the second, however far away the leader is, and however long the batch has waited.
"""

from attrs import define, field

UNKNOWN_S = 0.01
"""The guess for a query that has not been measured."""
WEIGHT = 0.1
"""The weight of the newest measurement. Answers arrive in clumps, so only their mean distance
counts."""


@define(eq=False)
class LiveCosts:
    """A moving average for each message id."""

    _means_s: dict[int, float] = field(factory=dict[int, float], init=False)
    _last_answer: tuple[int, float] = field(default=(0, 0.0), init=False)
    """The number of the last answer's run, and when the answer came."""

    def of(self, message_id: int) -> float:
        """The seconds that a run will probably take."""
        return self._means_s.get(message_id, UNKNOWN_S)

    def answered(self, message_id: int, number: int, now_s: float, *, is_first: bool) -> None:
        """Record that a run has been answered. The first answer of a batch says nothing about the
        cost."""
        last_number, last_s = self._last_answer
        self._last_answer = number, now_s
        if number == last_number + 1 and not is_first:
            mean_s = self.of(message_id)
            self._means_s[message_id] = mean_s + WEIGHT * (now_s - last_s - mean_s)
