"""`leftfold pause`: suspend a replica of a local cluster for a while, like a stalled machine."""

import signal
import time

from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.local_cluster import send_signal
from ..terminal.option_ranges import ReplicaId, Seconds
from ..terminal.spellings import Directory


def pause(
    replica: ReplicaId,
    /,
    *,
    seconds: Seconds = 5.0,
    directory: Directory = None,
) -> None:
    """Suspend all five processes of a replica with SIGSTOP, and resume them after a few seconds.

    Parameters
    ----------
    replica
        The replica's id, as `leftfold members` lists it.
    seconds
        How long to suspend the replica.
    directory
        The cluster's directory, as passed to `leftfold up`. Default: the project's.
    """
    target = find_cluster(directory).local_replica(replica)
    if not send_signal(target, signal.SIGSTOP):
        raise OperatorError(f"Replica {replica} is not running: `leftfold up` starts the cluster.")
    print(f"Replica {replica} is paused for {seconds:g} s.", flush=True)
    try:
        time.sleep(seconds)
    finally:
        send_signal(target, signal.SIGCONT)
    print(f"Replica {replica} has resumed.")
