"""Backs up and restores a simulated replica, with the code of `leftfold backup` and `leftfold restore`."""

import tempfile
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from attrs import frozen

from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.protocol import restore_point
from leftfold.tools.backups.targets import open_target
from leftfold.tools.commands import restore as command
from leftfold.tools.commands.backup import write_backup
from leftfold.tools.history.log_reader import open_history


@frozen
class Backup:
    directory: Path
    index: int
    """The entry to restore to."""


def back_up(replica):
    """A backup of all that the replica has applied."""
    directory = Path(tempfile.mkdtemp(prefix="backup-", dir=replica.cluster.directory))
    with open_target(str(directory)) as target:
        manifest = write_backup(open_history(replica.directory), target, None)
    replica.note(f"is backed up at entry {replica.applied}")
    return Backup(directory, max(manifest.first, replica.applied))


def restore(cluster, backup, purpose="replacement"):
    """Replace all replicas by one that is restored from the backup, and return it. It is not started."""
    cluster.note(f"the cluster is restored to entry {backup.index}, as a {purpose}")
    segment_bytes = cluster[1].config.limits.segment_bytes
    journal = SimpleNamespace(
        open=partial(Journal.open, segment_bytes=segment_bytes),
        create=partial(Journal.create, segment_bytes=segment_bytes),
    )
    directory = cluster.directory / "restored"
    directory.mkdir()
    with (
        mock.patch.object(command, "Journal", journal),
        mock.patch.object(restore_point, "os", SimpleNamespace(urandom=cluster.rng.randbytes)),
    ):
        identity = command.restore_history(
            open_history(backup.directory), backup.index, directory, purpose
        )
    cluster.reached["restore"] += 1
    return cluster.replace_all(identity, directory, backup.index + 1)
