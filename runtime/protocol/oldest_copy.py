"""How a replica reports what keeps its oldest copy of deleted data, in its status and counters.

With `--forget-after`, deleted data must be gone within a period
(runtime/consensus/compaction/forgetting_schedule.py). The keepers after LOG keep their copies until
an operator acts.
"""

from enum import IntEnum


class Keeper(IntEnum):
    """The kind of thing that keeps the oldest copy of deleted data. This is the value of the
    counter `oldest_copy_keeper`."""

    STATE = 0
    SNAPSHOT = 1
    LOG = 2
    EXPORTER = 3
    PARKED_TIMER = 4
    ABSENT_MEMBER = 5
    STALLED_LOG = 6
    KEPT_STATE = 7
    DROPPED_ITEM = 8
    GIVEN_UP_EFFECT = 9

    @property
    def label(self) -> str:
        """The keeper's name in `status` and in the metrics."""
        return self.name.lower().replace("_", " ")
