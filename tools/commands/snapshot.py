"""`leftfold snapshot`: have a running replica take a snapshot, and wait until it is written.

The replica keeps serving while a forked child writes. The new snapshot replaces the previous one
only after it has been read back from disk and verified.
"""

import sys

import msgspec

from ...runtime.errors import OperatorError
from ..replicas.admin_client import AdminClient, is_running
from ..replicas.find_cluster import find_cluster
from ..replicas.snapshot_request import take_snapshot
from ..terminal.spellings import Connect, Directory


def snapshot(
    *,
    directory: Directory = None,
    address: Connect = None,
    json: bool = False,
) -> None:
    """Take a snapshot of a running replica now, and wait until it is written and verified.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    address
        Connect to the replica at this client address (HOST:PORT), instead of finding it
        through its data directory.
    json
        Print the outcome as one JSON object.
    """
    if address and "," in address:
        raise OperatorError("Each replica takes its own snapshots: give --connect one address.")
    target = find_cluster(directory, address).one_replica()
    (replica,) = target.addresses(changes=True)
    is_local = address is None and is_running(target.directory)
    with AdminClient(replica) as client:
        outcome = take_snapshot(client, target.directory if is_local else None)
    if json:
        sys.stdout.buffer.write(msgspec.json.encode(outcome) + b"\n")
        sys.stdout.buffer.flush()
    elif outcome["new"]:
        print(
            f"Snapshot of entry {outcome['index']}: {outcome['bytes']:,} bytes, "
            f"{outcome['seconds']:.2f} s."
        )
    else:
        print(
            f"No new snapshot: there is one of entry {outcome['index']}, and nothing was applied "
            "since."
        )
