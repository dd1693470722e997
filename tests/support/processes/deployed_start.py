"""What `leftfold run` asks of a member's directory under the settings that `leftfold deploy` writes:
`cluster`, `member`, `backup` and, later, `join`.

The simulator and the tests of damage start a replica without that command, so they call this before
a restart.
"""

import tempfile
from datetime import UTC, datetime
from pathlib import Path

from attrs import evolve

from leftfold.runtime.replica.identity import load_identity
from leftfold.tools.backups.series import StoredBackup
from leftfold.tools.commands.parts.run_backups import guard_founding
from leftfold.tools.commands.parts.run_membership import bootstrap_cluster, is_member

TAKEN = datetime(2026, 1, 1, tzinfo=UTC)


def check_deployed_restart(config):
    """Fail unless a member that has served would go on to its recovery, whatever its log holds."""
    objection = deployed_objection(config)
    assert not objection, objection


def deployed_objection(config):
    """Why the member may not found a cluster, or "". Fails unless it starts as a member."""
    if not any((config.directory / "journal").glob("*.log")):
        return ""  # Without any log, it may join again under a new id.
    config = evolve(config, objection_to_founding="")  # An earlier start may have had one.
    identity = load_identity(config.directory)
    cluster = identity.cluster_id.hex()
    assert is_member(config.directory), "with `join`, it would join again"
    with tempfile.TemporaryDirectory() as backups:
        (Path(backups) / StoredBackup(TAKEN, TAKEN, 1, cluster, 1).name).touch()
        objection = guard_founding(config, backups, cluster).objection_to_founding
    bootstrap_cluster(config, cluster, None, identity.founders)
    return objection
