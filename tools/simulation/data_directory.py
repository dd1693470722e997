"""Writes a log as the data directory of a replica that has stopped, so that every tool opens it.

`simulate` saves a failing history in this way.
"""

from collections.abc import Iterable
from pathlib import Path

import attrs

from ...actors.limits import Limits
from ...actors.protocol.slot_layout import padded
from ...runtime.journal.journal import Journal
from ...runtime.protocol import slots
from ...runtime.replica.identity import mark_begun, new_identity, open_identity

SEGMENT_BYTES = 1 << 20
BATCH_BYTES = 256 << 10
TERM = 1


def write_directory(
    directory: Path, app: str, limits: Limits, seed: int, entries: Iterable[tuple[int, int, bytes]]
) -> None:
    """Write a log into an empty directory. Each of the `entries` is (log time, kind, body), and the
    first gets index 1.
    """
    fresh = attrs.evolve(new_identity(app, limits=attrs.asdict(limits)), hash_seed=seed)
    identity = open_identity(directory, app, fresh)
    journal = Journal.open(directory / "journal", identity, segment_bytes=SEGMENT_BYTES)
    try:
        batch = bytearray(slots.pack_hard_state(TERM, 0, 0))
        index = 0
        for index, (time_ns, kind, body) in enumerate(entries, 1):
            header = slots.pack_entry_header(index, TERM, time_ns, kind, len(body))
            if len(batch) + len(body) > BATCH_BYTES:
                journal.write(bytes(batch))
                journal.sync()
                batch.clear()
            batch += padded(header + body)
        batch += slots.pack_hard_state(TERM, 0, index)  # All of it is committed.
        journal.write(bytes(batch))
        journal.sync()
    finally:
        journal.close()
    mark_begun(directory)
