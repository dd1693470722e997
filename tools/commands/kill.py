"""`leftfold kill`: kill a replica of a local cluster with -9, to watch the others take over."""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ...runtime.errors import OperatorError
from ..replicas.local_cluster import DEFAULT_DIRECTORY, Layout
from ..replicas.local_cluster import kill as kill_all
from ..terminal.option_ranges import ReplicaId


def kill(
    replica: ReplicaId,
    /,
    *,
    directory: Annotated[Path, Parameter(name=["--dir", "-d"])] = DEFAULT_DIRECTORY,
) -> None:
    """Kill all five processes of a replica with SIGKILL. `leftfold up` restarts it.

    Parameters
    ----------
    replica
        The replica's id, as `leftfold members` lists it.
    directory
        The cluster's directory, as passed to `leftfold up`.
    """
    if not kill_all(Layout.load(directory).replica(replica)):
        raise OperatorError(f"Replica {replica} is not running: `leftfold up` starts the cluster.")
    print(f"Replica {replica} was killed.")
