"""Finds how far to read the log of a running replica. The reader must see every entry that was
acknowledged to a client, and no entry that may still be overwritten.

A leader has every acknowledged entry, and notes in its directory that it is committed before it
replies. A follower learns this later. So to read a follower's log, the leader is asked how far the
cluster has committed, and the reader waits until the follower has that entry.
"""

import time
from pathlib import Path

from attrs import frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.start_options import StartOptions
from ..replicas.admin_client import address_of, is_running
from ..replicas.find_leader import find_leader
from ..replicas.health import health_of
from ..replicas.own_credentials import use_credentials_of
from .log_reader import History
from .log_tail import LogReplaced, read_on

WAIT_S = 5.0
POLL_S = 0.02


@frozen
class Progress:
    """What is known of the cluster of a running replica."""

    committed: int = 0
    """The last entry that the leader has committed, which this replica may not have yet. It is 0 if
    no other replica was asked."""
    doubt: str = ""
    """Why the cluster may have acknowledged entries beyond `committed`, or "" if it cannot have."""


def progress_of(directory: Path) -> Progress | None:
    """Return how far a replica's cluster has committed, or None if the replica is stopped."""
    if not is_running(directory):
        return None
    health, address = health_of(directory), address_of(directory)
    # The log of a leader, or of a replica without peers, has every acknowledged entry.
    if health.is_leader or not StartOptions.load(directory).peer_address:
        return Progress()
    if not health.is_serving or address is None:
        return Progress(doubt=f"it is not serving ({health.description})")
    use_credentials_of(directory)
    try:
        _, leader_reply = find_leader([address])
        return Progress(leader_reply["commit"])
    except OperatorError as error:
        return Progress(doubt=f"its leader could not be asked ({str(error).rstrip('.')})")


def await_committed(history: History, index: int) -> int:
    """Read the growing log until the entry `index` is known to be committed, for at most WAIT_S.
    Returns the last entry that is known to be committed. Raises OperatorError."""
    deadline_s = time.monotonic() + WAIT_S
    while history.committed < index and time.monotonic() < deadline_s:
        time.sleep(POLL_S)
        try:
            read_on(history)
        except LogReplaced as reason:
            raise OperatorError(
                f"The log changed while it was read: {reason}. Try again."
            ) from None
    return max(history.committed, history.earliest or 0)
