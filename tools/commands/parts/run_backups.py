"""What `leftfold run` does about backups before its replica starts.

An empty directory beside a series of backups usually means that a volume is missing. A new cluster
would then serve empty accounts, so it is founded only with the operator's consent.
"""

import contextlib
import threading
import time
from pathlib import Path

from attrs import evolve

from ....runtime.errors import OperatorError
from ....runtime.replica.config import ReplicaConfig
from ....runtime.replica.identity import IDENTITY_NAME, load_identity
from ....runtime.replica.start_options import NEVER, StartOptions
from ...backups.remembered_keys import KEYS_NAME, remembered_keys
from ...replicas.backup_record import RECORD_NAME
from ...replicas.lasting_path import lasting_path
from ...terminal.plurals import counted
from .run_past import past_of
lazy from ....runtime.supervisor.supervisor import Supervisor
lazy from ...backups.encryption import parse_recipients
lazy from ...backups.series import backups_among, local_text
lazy from ...backups.sidecar import backup_arguments
lazy from ...backups.stores import open_store

DEFAULTS = {"backup_every": "1h", "backup_keep": "24h,7d,4w", "keep_before_release": "7d"}
UNLISTED = "This replica has no data, and cannot tell whether it has backups."
CONSENT = "To start a new, empty cluster, add --start-empty on each replica that says this."
LOOK_AGAIN_S = 2.0


def lasting_location(location: str | None) -> str | None:
    """Return the backups' location in a form that holds for a start in another working
    directory."""
    if not location or location == NEVER or "://" in location:
        return location or None
    return str(lasting_path(Path(location)))


def plan_backups(
    directory: Path, options: StartOptions, keys: tuple[str, ...], warnings: list[str]
) -> list[str]:
    """The arguments of the replica's `leftfold backup`; empty if it takes none. Raises
    OperatorError."""
    if (location := options.backup_location) is None:
        _without_backups(directory, options, keys, warnings)
        return []
    if not keys:
        keys = remembered_keys(directory)
        if keys:
            warnings.append(
                "backup-encrypt-to is not set, so backups are encrypted to the keys that were "
                f"last used. For unencrypted backups, remove the file {directory / KEYS_NAME}."
            )
    every = options.backup_every or DEFAULTS["backup_every"]
    keep = options.backup_keep or DEFAULTS["backup_keep"]
    return backup_arguments(directory, location, every, keep, options.backup_max_age, keys)


def _without_backups(
    directory: Path, options: StartOptions, keys: tuple[str, ...], warnings: list[str]
) -> None:
    """Warn about what suggests that backups were intended, and forget the earlier ones' record."""
    if keys:
        parse_recipients(keys)  # This call only refuses an invalid key.
    if options.backup is None and (directory / RECORD_NAME).exists():
        warnings.append(
            "This replica took backups when it last ran, and takes none now: `backup` is not set."
        )
    elif options.backup is None and options.backup_max_age is not None:
        warnings.append("backup-max-age has no effect, since `backup` is not set.")
    with contextlib.suppress(OSError):  # Otherwise they would be reported as overdue.
        (directory / RECORD_NAME).unlink()


def guard_founding(config: ReplicaConfig, location: str, cluster: str) -> ReplicaConfig:
    """Keep a replica that has no log from starting a new, empty cluster where backups show that an
    earlier one had data. A replica with peers still starts, since they may have the log: the
    returned config only withholds its consent to a new cluster. For a replica without peers, this
    raises OperatorError."""
    directory, members = config.directory, config.members
    if (directory / IDENTITY_NAME).exists():
        identity = load_identity(directory)
        # Only an initial member of a cluster, with no entries yet, could still found one. Having a
        # Raft term proves nothing: a replica that waits for the log learns the term from any peer.
        if not identity.founders or past_of(directory).has_entries:
            return config
        cluster = identity.cluster_id.hex()
        members = members or identity.founders
    has_peers = len(members) >= 2
    try:
        objection = _objection(location, cluster)
    except OperatorError as error:
        remedy = "It goes on" if has_peers else "Start it again"
        objection = f"{UNLISTED} {error} {remedy} once they can be listed. {CONSENT}"
    if objection and not has_peers:
        raise OperatorError(objection)
    return evolve(config, objection_to_founding=objection)


def keep_looking(supervisor: Supervisor, location: str) -> None:
    """If `guard_founding` could not list the backups, try again in a thread until that works.

    The thread then updates the config's objection, and asks the supervisor to restart the replica.
    It gives up if the replica has meanwhile received entries from its peers. The thread leaves the
    restart to the supervisor, because a process that it started would die when the thread ends.
    """

    def look() -> None:
        directory = supervisor.config.directory
        while True:
            time.sleep(LOOK_AGAIN_S)
            with contextlib.suppress(OperatorError):
                objection = _objection(location, load_identity(directory).cluster_id.hex())
                break
            if past_of(directory).has_entries:
                return
        if not past_of(directory).has_entries:
            supervisor.config = evolve(supervisor.config, objection_to_founding=objection)
            supervisor.restart = True

    if supervisor.config.objection_to_founding.startswith(UNLISTED):
        threading.Thread(target=look, name="look for backups", daemon=True).start()


def _objection(location: str, cluster: str) -> str:
    """Why no cluster with this id should be founded beside these backups; empty if one may. A
    standalone replica gets a random id, so any backup there may be its own. Raises OperatorError."""
    backups = backups_among(open_store(location).sizes(), cluster.lower())
    if not backups:
        return ""
    newest = local_text(max(backup.taken for backup in backups))
    return (
        f"This replica has no data, but {location} holds {counted(len(backups), 'backup')}, up to "
        f"{newest}. Mount the replica's volume, or use `leftfold restore`. {CONSENT}"
    )
