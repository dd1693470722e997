"""Every error of the runtime, as one tree.

    LeftfoldError
    ├── OperatorError           an operator must act; the message says what to do
    │   ├── DirectoryInUse      another replica holds the lock of the directory
    │   ├── NotAReplica         the directory is something else, or has lost its identity
    │   ├── ForeignJournal      a segment of another cluster or another replica
    │   ├── NewerFormat         written by a later leftfold
    │   ├── CorruptJournal      durable bytes changed or vanished: file, offset, why
    │   ├── LostJournal         the log is gone, along with the term and vote
    │   ├── BuildUnavailable    a build that the log names cannot be imported here
    │   ├── LeftfoldReplaced    another leftfold was installed under a running replica
    │   ├── ForeignSnapshot     a snapshot of another cluster or another replica
    │   └── CorruptSnapshot     a snapshot that fails verification: file, offset, why
    ├── SnapshotFailed          a snapshot could not be written: the previous one stays in use
    └── JournalFailed           a disk error: nothing is retried, and the replica stops

Assertions are for our own bugs and are not in the tree. Full and empty are return values, not
errors.
"""

from pathlib import Path

from ..actors.base_error import LeftfoldError as LeftfoldError  # noqa: PLC0414 (released here)

FSYNC_FAILED, DISK_FULL, OTHER_FAILURE = 1, 2, 3
"""Why a journal failed: the tag of the FAILED slot."""

EXIT_OUT_OF_MEMORY = 71
EXIT_JOURNAL_FAILED = 74
"""The exit code of the journal process after a disk error (EX_IOERR). It is not restarted."""


class OperatorError(LeftfoldError):
    """An error that an operator must fix. Its message is suitable for display."""


class DirectoryInUse(OperatorError):
    """Another replica holds the directory's lock."""


class NotAReplica(OperatorError):
    """The directory does not hold a replica, or not all of one."""


class ForeignJournal(OperatorError):
    """A segment was written by another cluster or another replica."""


class NewerFormat(OperatorError):
    """A file was written by a later version of leftfold."""


class CorruptJournal(OperatorError):
    """What was durable has changed or is missing."""

    def __init__(self, file: Path, offset: int, why: str) -> None:
        super().__init__(
            f"The journal is damaged: {file} at offset {offset}: {why}. "
            "Nothing was changed. In a cluster, replace this member with `leftfold join --replace`; "
            "otherwise use `leftfold restore` on a backup. If the damage is at the end of the log, "
            "`leftfold backup` can still copy everything before it."
        )
        self.file = file
        self.offset = offset
        self.why = why


class LostJournal(OperatorError):
    """The journal is missing, although the directory shows that the replica had one."""


class BuildUnavailable(OperatorError):
    """A build cannot be imported from the sources that the log keeps."""


class LeftfoldReplaced(OperatorError):
    """The four processes would run another leftfold than their supervisor."""

    def __init__(self) -> None:
        super().__init__(
            "leftfold was replaced on disk while this replica ran, so it cannot restart its "
            "processes. Everything acknowledged is safe. Start the replica again, which deploys the "
            "leftfold and the app that are installed now."
        )


class ForeignSnapshot(OperatorError):
    """A snapshot belongs in the directory of another cluster or another replica."""


class CorruptSnapshot(OperatorError):
    """A snapshot failed verification, and must not be used."""

    def __init__(self, file: Path, offset: int, why: str) -> None:
        super().__init__(
            f"The snapshot is damaged: {file} at offset {offset}: {why}. "
            "Use an older snapshot, or restore this one from a copy or from a peer."
        )
        self.file = file
        self.offset = offset
        self.why = why


class SnapshotFailed(LeftfoldError):
    """A snapshot was not written. The message gives the reason, worded as a clause."""


class JournalFailed(LeftfoldError):
    """A write or a sync failed. What was acknowledged is safe; what was not is unknown until the
    next start."""

    def __init__(self, tag: int, sentence: str) -> None:
        super().__init__(sentence)
        self.tag = tag
        self.sentence = sentence
