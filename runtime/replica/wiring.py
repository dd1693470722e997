"""What one process of a replica is given: its rings, its clock and its way to the supervisor.

A *ring* is a queue in shared memory between two of the replica's processes. The *supervisor* starts
and monitors the replica's processes.

The `startup.py` of consensus, journal and logic builds its process from this alone. So a real
replica (runtime/supervisor/child_main.py) and a simulated one run the same objects, connected in
the same way.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any

from attrs import field, frozen

from ...shm import Consumer, Counters, Producer, Waiter
from ..protocol.release import Installation
from .clock import Clock
from .config import ReplicaConfig
from .identity import Identity


@frozen(kw_only=True)
class Wiring:
    """The surroundings of one process."""

    config: ReplicaConfig
    identity: Identity
    consumers: Mapping[str, Consumer]
    producers: Mapping[str, Producer]
    bell: Waiter
    """The doorbell on which this process sleeps until another wakes it."""
    counters: Counters
    clock: Clock
    report: Callable[[dict[str, Any]], None]
    """A function that sends the supervisor a report."""
    random_bytes: Callable[[int], bytes] = os.urandom
    installation: Installation = field(factory=Installation)
