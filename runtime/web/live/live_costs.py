"""Estimates how long the cluster takes for a live query. No I/O.

The leader runs a batch of them without a break, and sends the answers as it goes. So the time between two
answers is the cost of the second, however far away the leader is, and however long the batch has waited.
The runs of a batch have consecutive numbers, and one number is left out before each batch. So the
first answer of a batch, which says nothing about its cost, never follows its predecessor's number.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat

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

    def of_each(self, message_ids: Iterable[int]) -> Iterator[float]:
        """Do what `of` does for many runs."""
        return map(self._means_s.get, message_ids, repeat(UNKNOWN_S))

    def answered(
        self, message_ids: Sequence[int], first_number: int, last_number: int, now_s: float
    ) -> None:
        """Record that runs have been answered together. The time since the last answer counts for
        the first of these runs, and the others count as having taken none."""
        previous_number, previous_s = self._last_answer
        self._last_answer = last_number, now_s
        if first_number == previous_number + 1:
            mean_s = self.of(message_ids[0])
            self._means_s[message_ids[0]] = mean_s + WEIGHT * (now_s - previous_s - mean_s)
        for message_id, count in Counter(message_ids[1:]).items():
            self._means_s[message_id] = self.of(message_id) * (1 - WEIGHT) ** count
