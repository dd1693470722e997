"""Whether a replica has ever had an entry or a vote, which `leftfold run` asks before it starts.

Guarantees: damage is no error here, and does not make a member look new. Only the journal's own
recovery decides whether to repair a log or to refuse it. A member that was taken for a new one would
join again, or refuse to start beside its backups.
"""

from pathlib import Path
from typing import NamedTuple

from ....runtime.errors import OperatorError
from ....runtime.journal import vote_copy
from ....runtime.journal.salvage import Note
from ....runtime.journal.snapshot_store import list_snapshots
from ....runtime.replica.identity import FRESH_NAME
lazy from ...history.log_reader import open_history


class Past(NamedTuple):
    """What a replica's files show, including what it has lost to damage."""

    has_entries: bool
    has_term: bool
    """Whether it has an entry or a vote, or has learned a Raft term from a peer."""


NO_PAST = Past(has_entries=False, has_term=False)
FULL_PAST = Past(has_entries=True, has_term=True)


def past_of(directory: Path) -> Past:
    """The past of the replica in a directory that has an identity."""
    if (directory / FRESH_NAME).exists():
        return NO_PAST
    try:
        return _read_past(directory)
    except OperatorError, OSError:  # Something was written there.
        return FULL_PAST


def _read_past(directory: Path) -> Past:
    """Read what the replica's files say about its past. The log is read last, since that takes
    long."""
    snapshots, journal = directory / "snapshots", directory / "journal"
    if snapshots.exists() and list_snapshots(snapshots):
        return FULL_PAST
    note, copy = Note.read(journal), vote_copy.read(journal)
    awaits_repair = note is not None and note.last_term > 0
    if awaits_repair or copy.members_index:
        return FULL_PAST
    log = open_history(directory).log_index
    return Past(has_entries=log.last > 0, has_term=bool(log.last or log.term or copy.vote.term))
