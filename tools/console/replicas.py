"""The replicas that the console can see: its own, and others of its cluster in sibling directories.

The *source* is the replica whose log the console shows. This file finds out which replica leads,
and whether the source is up to date. Both come from the replicas' files, so it needs no token and
costs them nothing.
"""

import time
from contextlib import suppress
from pathlib import Path

from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import IDENTITY_NAME, load_identity
from ...runtime.replica.start_options import StartOptions
from ..replicas.health import health_of
from .live import SAMPLE_S, Live
from .values import Row

PATIENCE_S = 2.0
"""How long the source may lag before the console switches to the leader. A follower hears of a new
leader within this time, and a needless switch would mean indexing the log again."""


@define(eq=False)
class Replicas:
    """The visible replicas, and the choice of the source. `sample` runs on the main thread, and the
    other methods on any."""

    source: Path
    """The replica whose log is shown."""
    follows_cluster: bool
    """Whether the user has named the cluster rather than that replica."""
    _members: dict[str, Live] = field(factory=dict[str, Live], init=False)
    """The members, by the name of their directories. The dict is replaced, never changed."""
    _cluster_id: object = field(init=False)
    _due_s: float = field(default=0.0, init=False)
    _current_at_s: float = field(factory=time.monotonic, init=False)
    """The last time at which the source was not known to lag behind a leader."""

    def __attrs_post_init__(self) -> None:
        self._cluster_id = load_identity(self.source).cluster_id
        self.sample()

    def sample(self) -> None:
        """Measure all replicas if that is due. If the console follows the cluster and the source
        has lagged for too long, make the leader the source."""
        now_s = time.monotonic()
        if now_s < self._due_s:
            return
        self._due_s = now_s + SAMPLE_S
        self._members = {
            directory.name: self._members.get(directory.name) or Live(directory)
            for directory in self._directories()
        }
        for member in self._members.values():
            member.sample()
        leader = self._leader()
        if leader is None or not self._why_behind():
            self._current_at_s = now_s
        elif self.follows_cluster and now_s - self._current_at_s >= PATIENCE_S:
            self.source = leader.directory

    def report(self, replica: str | None = None) -> Row:
        """Return the data of the console's tab of live metrics for a replica. By default, that is
        the replica which the user has named, as long as it runs, and otherwise the leader."""
        members = self._members
        default = members[self.source.name]
        if self.follows_cluster or not default.is_alive:
            default = self._leader() or default
        shown = members.get(replica or "", default)
        rows = [row for member in members.values() if (row := member.summary()) is not None]
        return shown.report() | {"shown": shown.directory.name, "replicas": rows}

    def warning(self) -> str:
        """Return a warning if the source's log may lack what the cluster has acknowledged, or else
        "".

        There is no warning if the console follows a cluster whose visible replicas have all
        stopped.
        """
        if not (reason := self._why_behind()):
            return ""
        if self.follows_cluster and not any(each.is_alive for each in self._members.values()):
            return ""
        warning = f"This data may be out of date. It is that of {self.source.name}: {reason}."
        leader = self._leader()
        if leader is None or self.follows_cluster:
            return warning
        return f"{warning} For current data, run `leftfold console {leader.directory}`."

    def _directories(self) -> list[Path]:
        directories = {self.source}
        for identity in self.source.parent.glob(f"*/{IDENTITY_NAME}"):
            with suppress(OperatorError):
                if load_identity(identity.parent).cluster_id == self._cluster_id:
                    directories.add(identity.parent)
        return sorted(directories)

    def _leader(self) -> Live | None:
        """Return the replica that leads in the newest term, if any. A leader that is frozen or cut
        off still claims the role, but in an older term."""
        members = self._members.values()
        newest = max(member.term for member in members)
        return next((each for each in members if each.is_leader and each.term == newest), None)

    def _why_behind(self) -> str:
        """Explain why the source may lack entries that the cluster has, or return "". A replica
        without a peer address runs alone, and so never lags."""
        try:
            health = health_of(self.source)
            if not StartOptions.load(self.source).peer_address:
                return ""
        except OperatorError:  # A copy of a directory may have no status.
            return ""
        if not health.is_serving:
            return health.description
        if health.declines_entries:
            return "its disk is full"
        leader = self._leader()
        if leader is not None and leader.term > self._members[self.source.name].term:
            return f"it has not heard that {leader.directory.name} leads"
        return ""
