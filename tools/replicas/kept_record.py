"""The kept states of a replica and of its peers, for `leftfold status` and `leftfold kept`.

When a new build of the app is released, a replica keeps a copy of the state from just before the
release for some time. That copy is a *kept state*. A replica's own kept states are read from its
directory (runtime/journal/kept_files.py). For other members, only the log index of each such
release is known.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from ...runtime.errors import OperatorError
from ...runtime.journal.kept_files import KeptState, file_sizes, list_kept
from ...runtime.protocol.kept_slots import KeepingObstacle
from ...runtime.protocol.slots import CONTROL_MEMBERS
from ...runtime.replica.config import MIB, NS_PER_S
from .admin_client import address_of
from .find_leader import ask, statuses
from .oldest_copies import date_text
from .own_credentials import use_credentials_of
from .status_file import read_process

OBSTACLES: dict[int, str] = {
    KeepingObstacle.TURNED_OFF: "it runs with --keep-before-release never",
    KeepingObstacle.DISK_SHORT: "its disk, or --disk-max-gib, leaves too little room",
}


def kept_states(replica: Path) -> list[KeptState]:
    """Return the states that were kept before releases, oldest first. Raises OperatorError."""
    try:
        return list_kept(replica)
    except OSError as error:
        raise OperatorError(f"Cannot read {error.filename}: {error.strerror}.") from None


def kept_status(replica: Path) -> list[dict[str, Any]]:
    """The kept states as plain values."""
    return [
        {
            "build": kept.release.build,
            "index": kept.release.index,
            "released_s": kept.release.time_ns // NS_PER_S,
            "until_s": kept.until_ns // NS_PER_S,
            "bytes": sum(file_sizes(kept.directory_in(replica)).values()),
            "directory": str(kept.directory_in(replica)),
        }
        for kept in kept_states(replica)
    ]


def kept_lines(status: list[dict[str, Any]]) -> Iterator[str]:
    """The result of `kept_status` in human-readable form."""
    for kept in status:
        yield (
            f"kept: the state before build {kept['build']} (entry {kept['index']}, "
            f"{date_text(kept['released_s'])}), {kept['bytes'] / MIB:.1f} MiB, "
            f"until {date_text(kept['until_s'])}"
        )


def obstacle_to_keeping(replica: Path) -> str:
    """Say why the replica, as it runs or last ran, would keep no state. Return "" if it knows no
    reason.
    """
    journal = read_process(replica, "journal")
    words = journal.words.get("keeping_obstacle") if journal else None
    return OBSTACLES.get(words[0], "") if words else ""


def kept_by_peers(replica: Path) -> dict[int, list[int] | None]:
    """Return the log indexes of the releases before which each other member keeps the state, by
    member id. The value is None for a member that does not answer. The result is empty unless this
    replica runs.
    """
    with suppress(OperatorError):
        if address := address_of(replica):
            use_credentials_of(replica)
            members = ask(address, CONTROL_MEMBERS)
            reached = statuses(address, members)
            peers = [each["id"] for each in members["members"] if each["id"] != members["id"]]
            kept: dict[int, list[int] | None] = dict.fromkeys(peers)
            for id, (_, status) in reached.items():
                if id in kept:
                    kept[id] = status.get("kept", [])
            return kept
    return {}


def peer_lines(peers: dict[int, list[int] | None]) -> Iterator[str]:
    """The result of `kept_by_peers` in human-readable form."""
    for id, indexes in peers.items():
        if indexes is None:
            yield f"Replica {id} does not answer."
        elif indexes:
            entries = " and ".join(f"entry {index}" for index in indexes)
            yield f"Replica {id} keeps the state before {entries}."
        else:
            yield f"Replica {id} keeps none."
