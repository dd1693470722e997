"""`leftfold kept`: lists and deletes the states that are kept from before releases."""

import json as json_module
import sys
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.journal.kept_files import remove_kept
from ..history.kept_state import find_kept, local_replicas
from ..replicas.kept_record import kept_by_peers, kept_lines, kept_status, peer_lines
from ..terminal.spellings import Directory


def kept(*, directory: Directory = None, discard: str | None = None, json: bool = False) -> None:
    """List the states that were saved before releases, or delete one.

    A replica keeps the state from before a release that converts, migrates or drops stored values.
    `state`, `sql`, `diff` and `console` open it with --before, and `diff --release` lists what the
    release has changed.

    Parameters
    ----------
    directory
        The data directory of a replica, running or not, or of `leftfold up`. Default: the project's.
    discard
        Delete the state saved before a release. Identify the release by build, log index or `last`.
        Each member has its own copy, so do this on each machine.
    json
        Print one JSON object.
    """
    replicas = local_replicas(directory)
    if discard is not None:
        _discard(replicas, discard)
    states = {replica: kept_status(replica) for replica in replicas}
    # A single replica may have its peers on other machines, so ask what they keep. A directory with
    # several replicas is a whole local cluster, whose members are all in `states` already.
    peers = kept_by_peers(replicas[0]) if len(replicas) == 1 else {}
    if json:
        report = {
            "kept": [each for status in states.values() for each in status],
            "other_members": [{"id": id, "indexes": indexes} for id, indexes in peers.items()],
        }
        print(json_module.dumps(report))
        return
    for replica, status in states.items():
        if not status:
            print(f"{replica} keeps no state from before a release.")
        for line in kept_lines(status):
            print(line if len(replicas) == 1 else f"{replica} has {line}")
    for line in peer_lines(peers):
        print(line)


def _discard(replicas: list[Path], name: str) -> None:
    for replica, state in find_kept(replicas, name):
        try:
            remove_kept(replica, state)
        except OSError as error:
            raise OperatorError(f"Cannot delete {error.filename}: {error.strerror}.") from None
        print(f"Deleted the {state} in {replica}.", file=sys.stderr)
