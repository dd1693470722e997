"""`leftfold snapshot`: have a running replica take a snapshot, and wait until it is written.

The replica keeps serving while a forked child writes. The new snapshot replaces the previous one
only after it has been read back from disk and verified.
"""

import sys
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import parse_address
from ..replicas.admin_client import AdminClient, address_of
from ..replicas.snapshot_request import take_snapshot
from ..replicas.status_file import DEFAULT_DIRECTORY
from ..terminal.spellings import Connect


def snapshot(
    *,
    directory: Annotated[Path, Parameter(name=["--dir", "-d"])] = DEFAULT_DIRECTORY,
    address: Connect = None,
    json: bool = False,
) -> None:
    """Take a snapshot of a running replica now, and wait until it is written and verified.

    Parameters
    ----------
    directory
        The replica's data directory.
    address
        Connect to the replica that serves clients at HOST:PORT instead.
    json
        Print the outcome as one JSON object.
    """
    if address and "," in address:
        raise OperatorError("Each replica takes its own snapshots: give --connect one address.")
    target = parse_address(address) if address else address_of(directory)
    if target is None:
        raise OperatorError(
            f"No replica runs in {directory}: start it, or name another one with --dir or "
            "--connect."
        )
    with AdminClient(target) as client:
        outcome = take_snapshot(client, None if address else directory)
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
