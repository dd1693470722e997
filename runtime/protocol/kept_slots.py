"""The KEEP_STATE slot, by which logic asks the journal to keep the state from before a release
(runtime/journal/kept_states.py).

*Logic* is the process that applies committed log entries to the actors. The *journal* is the
process that writes the log to disk. A *slot* is one message in a ring, the shared-memory queue
between two processes. A *release* here is the switch to another version, or *build*, of the app.
"""

from enum import IntEnum

import msgspec
from attrs import frozen

from .slots import HEADER_BYTES, KEEP_STATE, pack_text

KEPT_INDEXES_MAX = 64
"""The most kept states that a replica reports to other machines. It reports the newest ones."""


class KeepingObstacle(IntEnum):
    """Why the journal would not keep the state from before the next release. It publishes this in its
    counters, for `leftfold upgrade --check`."""

    NONE = 0
    TURNED_OFF = 1
    DISK_SHORT = 2


@frozen
class AppRelease:
    """The activation of another build of the app. A rollback is one too."""

    index: int
    time_ns: int
    build: str
    oldest_event_ns: int
    """The time of the oldest event that the state retained before this release; 0 if there was
    none."""


def pack_keep_state(release: AppRelease) -> bytes:
    """Pack the slot which says that logic has applied this release, which may have changed stored
    values."""
    return pack_text(KEEP_STATE, 0, msgspec.msgpack.encode(release))


def unpack_keep_state(slot: memoryview) -> AppRelease:
    """Read a KEEP_STATE slot."""
    return msgspec.msgpack.decode(bytes(slot[HEADER_BYTES:]), type=AppRelease)
