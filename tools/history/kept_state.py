"""Finds the state that a replica has kept from before a release of the app, by the name that an
operator gives.

The name is that of the release's build or a prefix of it, the index of the release's entry, or
`last`. The directory of a kept state can be read like that of a replica whose log ends just before
the release (log_reader.py).
"""

import sys
from pathlib import Path

from ...runtime.errors import OperatorError
from ...runtime.journal.kept_files import KeptState
from ...runtime.replica.identity import load_identity
from ..replicas.find_cluster import find_cluster
from ..replicas.kept_record import kept_by_peers, kept_states, peer_lines
from ..replicas.local_cluster import CLUSTER_NAME, Layout
from .cluster_log import choose_replica

LAST = "last"
PREFIX_MIN = 4
"""The shortest prefix that may stand for a build's name. A shorter one is more likely a wrong
index."""


def choose_log(directory: Path | None, before: str | None) -> Path:
    """Return the directory that --dir and --before mean, and name the choice on stderr."""
    if before is None:
        return choose_replica(directory)
    replica, kept = find_kept(local_replicas(directory), before)[0]
    print(f"leftfold: Using the {kept}.", file=sys.stderr)
    return kept.directory_in(replica)


def local_replicas(directory: Path | None) -> list[Path]:
    """Return the replica that --dir means, or all replicas of `leftfold up`. Raises
    OperatorError."""
    target = find_cluster(directory)
    target.announce(target.directory)
    if (target.directory / CLUSTER_NAME).exists():
        return [each.directory for each in Layout.load(target.directory).replicas.values()]
    load_identity(target.directory)  # This raises if there is no replica.
    return [target.directory]


def find_kept(replicas: list[Path], name: str) -> list[tuple[Path, KeptState]]:
    """Find the replicas that keep the state from before this release, or raise OperatorError."""
    copies = [(replica, kept) for replica in replicas for kept in kept_states(replica)]
    builds = {kept.release.index: kept.release.build for _, kept in copies}
    indexes = _matching(builds, name)
    if len(indexes) > 1:
        entries = " or ".join(map(str, indexes))
        raise OperatorError(f"{name} names several releases: give the entry of one, {entries}.")
    peers = kept_by_peers(replicas[0]) if len(replicas) == 1 else {}
    if not indexes:
        listed = ", ".join(f"{build} (entry {index})" for index, build in sorted(builds.items()))
        problem = (
            f"No state is kept here from before {name}, only from before {listed}."
            if builds
            else "No state from before a release is kept here: use another member's, or a backup."
        )
        raise OperatorError(" ".join([problem, *peer_lines(peers)]))
    # `peers` has, for each other member, the indexes of the releases whose states it keeps.
    if name == LAST and any(theirs and max(theirs) > indexes[0] for theirs in peers.values()):
        problem = (
            "This replica has not kept the state from before the last release. Use another "
            f"member, or name {indexes[0]}, the newest state that it has."
        )
        raise OperatorError(" ".join([problem, *peer_lines(peers)]))
    return [(replica, kept) for replica, kept in copies if kept.release.index in indexes]


def _matching(builds: dict[int, str], name: str) -> list[int]:
    """Return the indexes of the releases that the name may mean. `builds` has the name of each
    release's build, by index."""
    indexes = sorted(builds)
    if name == LAST:
        return indexes[-1:]
    exact = [index for index in indexes if name in (str(index), builds[index])]
    if exact or len(name) < PREFIX_MIN:
        return exact
    return [index for index in indexes if builds[index].startswith(name)]
