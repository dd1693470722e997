"""Chooses the replica whose log a tool reads, when the tool is given no directory or the directory
of the local cluster of `leftfold up`."""

from datetime import datetime
from pathlib import Path

from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.local_cluster import CLUSTER_NAME, Layout, leader_of
from .fold import restart_in_environment_of
from .log_reader import History, open_history


def replica_in(directory: Path) -> Path:
    """Return the directory of the replica to read.

    That is `directory` itself, unless it holds a whole cluster. Then it is the leader's directory
    or, without a leader, that of the replica with the most up-to-date log.
    """
    if not (directory / CLUSTER_NAME).exists():
        return directory
    layout = Layout.load(directory)
    if leader := leader_of(layout):
        return layout.replica(leader).directory
    present = (each.directory for each in layout.replicas.values() if each.directory.exists())
    return max(present, key=_end_of_log, default=directory)


def choose_replica(directory: Path | None) -> Path:
    """Choose a replica as `replica_in` does, by default in the project's cluster, and name the
    choice on stderr."""
    target = find_cluster(directory)
    replica = replica_in(target.directory)
    target.announce(replica)
    return replica


def open_for_replay(directory: Path | None, *reach: int | datetime | None) -> History:
    """Open the chosen replica's log like `open_history`. If this process does not have the
    environment that the replay needs, it is restarted with it (fold.py)."""
    target = find_cluster(directory)
    replica = replica_in(target.directory)
    history = open_history(replica, *reach)
    restart_in_environment_of(history.identity)
    target.announce(replica)  # After the restart, or this would be printed twice.
    return history


def _end_of_log(directory: Path) -> tuple[int, int]:
    """Return the term and the index of a log's last entry, by which Raft orders logs. The term
    comes first, because a longer log of an older term ends in entries that were never committed."""
    try:
        log = open_history(directory).log_index
    except OperatorError:
        return -1, -1
    return log.last_term, log.last
