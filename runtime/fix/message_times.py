"""Counts and times one connection's messages, from their reading until the cluster has handled them.

Whatever a command sends to its own member is written before its reply is taken, so that time
includes the answer. A message that came early also includes its wait for the missing ones.

A *member* is the counterparty of the connection.
"""

from collections.abc import Iterable, Sequence
from itertools import groupby
from operator import attrgetter

from attrs import define, field

from ...actors.limits import SECOND_NS
from ..metrics.server_metrics import ServerMetrics
from .requests import Request

_read_and_outcome = attrgetter("read_s", "outcome")


@define(eq=False)
class MessageTimes:
    """The counts and times of one connection's messages."""

    metrics: ServerMetrics
    _counted: int = field(default=0, init=False)

    def end(self, answered: Iterable[Request]) -> None:
        """Record the requests that need no further command. Requests from one read are recorded
        together."""
        for (read_s, outcome), together in groupby(answered, _read_and_outcome):
            if read_s is not None:
                count = len([*together])
                self.metrics.answered_together(outcome, int(read_s * SECOND_NS), count)
                self._counted += count

    def end_refused(self, refused: Sequence[Request]) -> None:
        """Record requests that the cluster has refused for lack of room."""
        for request in refused:
            request.outcome = "refused"
        self.end(refused)

    def close(self, taken: int) -> None:
        """Record the end of the connection. Of the `taken` messages, those without an answer count
        as abandoned."""
        self.metrics.abandoned(taken - self._counted)
