"""`leftfold kill`: kill a replica of a local cluster with -9, to watch the others take over."""

import time

from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.local_cluster import kill as kill_all
from ..replicas.local_cluster import phase_of
from ..terminal.option_ranges import ReplicaId
from ..terminal.spellings import Directory

RESTART_TIMEOUT_S = 120
POLL_S = 0.05


def kill(
    replica: ReplicaId,
    /,
    *,
    directory: Directory = None,
    wait: bool = False,
) -> None:
    """Kill all five processes of a replica with SIGKILL. `leftfold up` restarts it.

    Parameters
    ----------
    replica
        The replica's id, as `leftfold members` lists it.
    directory
        The cluster's directory, as passed to `leftfold up`. Default: the project's.
    wait
        Wait until the replica has restarted and is ready, so that it is safe to kill the next one.
    """
    target = find_cluster(directory).local_replica(replica)
    if not kill_all(target):
        raise OperatorError(f"Replica {replica} is not running: `leftfold up` starts the cluster.")
    print(f"Replica {replica} was killed.", flush=True)
    if not wait:
        return
    deadline_s = time.monotonic() + RESTART_TIMEOUT_S
    while phase_of(target) != "ready":
        if time.monotonic() > deadline_s:
            raise OperatorError(
                f"Replica {replica} is not ready after {RESTART_TIMEOUT_S} s: see the output of "
                "`leftfold up`."
            )
        time.sleep(POLL_S)
    print(f"Replica {replica} is ready again.")
