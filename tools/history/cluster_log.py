"""Which replica's log a tool reads when it is given no directory, or that of `leftfold up`."""

import sys
from pathlib import Path

from ...runtime.errors import OperatorError
from ..replicas import local_cluster, status_file
from ..replicas.local_cluster import CLUSTER_NAME, Layout, leader_of
from .fold import restart_in_environment_of
from .log_reader import History, open_history


def stored_directory() -> Path:
    """The default directory of a single replica, unless only that of a local cluster exists."""
    paths = status_file.DEFAULT_DIRECTORY, local_cluster.DEFAULT_DIRECTORY
    return next((path for path in paths if path.exists()), paths[0])


def replica_in(directory: Path) -> Path:
    """The directory itself, unless it is a cluster's: then its leader's, or without a leader, the
    one with the most up-to-date log."""
    if not (directory / CLUSTER_NAME).exists():
        return directory
    layout = Layout.load(directory)
    if leader := leader_of(layout):
        return layout.replica(leader).directory
    present = (each.directory for each in layout.replicas.values() if each.directory.exists())
    return max(present, key=_end_of_log, default=directory)


def choose_replica(directory: Path) -> Path:
    """Like `replica_in`, and names its choice on stderr."""
    replica = replica_in(directory)
    _announce(directory, replica)
    return replica


def open_for_replay(directory: Path) -> History:
    """Open the chosen replica's log, and continue in its environment."""
    replica = replica_in(directory)
    history = open_history(replica)
    restart_in_environment_of(history.identity)
    _announce(directory, replica)  # Only now, or a restart would repeat it.
    return history


def _announce(directory: Path, replica: Path) -> None:
    if replica != directory:
        print(f"leftfold: Using {replica}.", file=sys.stderr)


def _end_of_log(directory: Path) -> tuple[int, int]:
    """Raft's order: a longer log of an older term ends in entries that were never committed."""
    try:
        log = open_history(directory).log_index
    except OperatorError:
        return -1, -1
    return log.last_term, log.last
