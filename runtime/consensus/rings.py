"""The ends of the rings that consensus holds, and which of them wake it.

*Consensus* is the process that runs Raft. A *ring* is a queue in shared memory between two of the
replica's processes. Each ring has a producing and a consuming *end*.

Consensus never waits for room in a ring, so that it cannot deadlock. If an output is full, it
leaves the input that would need the room where it is, and stops watching that input's ring until an
output has room again.
"""

from collections.abc import Mapping

from ...shm import Consumer, Inputs, Producer
from ..replica.duty_cycle import Ends

INPUTS = ("read", "persisted", "applied", "receive", "bulk_receive", "ingress")
READ, PERSISTED, APPLIED, RECEIVE, BULK_RECEIVE, INGRESS = (1 << at for at in range(len(INPUTS)))
"""The rings that consensus reads, and each one's bit in the readiness mask."""


class Rings:
    """The inputs and outputs of the main loop."""

    def __init__(
        self, consumers: Mapping[str, Consumer], producers: Mapping[str, Producer]
    ) -> None:
        self.consumers, self.producers = consumers, producers
        self.apply, self.send = producers["apply"], producers["send"]
        inputs = tuple(consumers[name] for name in INPUTS)
        outputs = (self.apply, producers["persist"], self.send)
        self.inputs = Inputs(inputs)
        self.no_room = False
        """Whether this iteration left input in a ring for lack of room for its output."""
        # The ends to watch while an output is full (all but `read` and `ingress`), before clients
        # are taken (all but `ingress`), and while serving.
        self.watched_full: Ends = (*inputs[1:-1], *outputs)
        self.watched_replay: Ends = (*inputs[:-1], *outputs)
        self.watched_serving: Ends = (*inputs, *outputs)
