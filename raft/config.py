"""A replica's initial membership, timeouts and limits. Times are in ticks (calls of
`Raft.tick`)."""

from collections.abc import Iterable

from attrs import field, frozen

from .errors import ConfigurationError


def _frozen_ids(ids: Iterable[int]) -> frozenset[int]:
    return frozenset(ids)


@frozen(kw_only=True)
class Config:
    """The settings of one replica's Raft core.

    `voters` and `learners` are the cluster's initial members, and must match on all of them.

    Both apply until the log or a snapshot overrides them (membership.py). A replica added later
    sets `joining` and lists no members: it learns them from the leader.

    `seed` randomizes election timeouts; use a different one for every start of every replica.
    """

    id: int
    voters: frozenset[int] = field(default=frozenset(), converter=_frozen_ids)
    learners: frozenset[int] = field(default=frozenset(), converter=_frozen_ids)
    joining: bool = False
    # Whether this replica may help to bootstrap a cluster. If false, an initial member with an
    # empty log waits for a leader. It neither becomes the first leader, nor votes for another
    # member with an empty log.
    may_found: bool = True
    # The election timeout is drawn from `election_ticks` … `election_ticks + spread - 1`. The
    # spread defaults to `election_ticks`; a spread of 1 makes the timeout exact.
    election_ticks: int = 10
    election_spread_ticks: int | None = None
    heartbeat_ticks: int = 1
    seed: int = 0
    # The limit on the entries' bodies that are cached for slow peers and for the logic process.
    # Entries that are not yet durable are always kept, and a follower accepts no more while those
    # alone exceed the limit.
    recent_bytes_max: int = 64 << 20
    # Limits for one AppendEntries, and for all those in flight to one peer.
    append_bytes_max: int = 1 << 20
    appends_in_flight_max: int = 64
    entries_in_flight_bytes_max: int = 8 << 20
    # Limits for one snapshot chunk, and for all those in flight to one peer. Receivers enforce them
    # too.
    chunk_bytes_max: int = 128 << 10
    chunks_in_flight_bytes_max: int = 1 << 20
    # The leader rejects proposals while its unapplied backlog exceeds either limit.
    unapplied_entries_max: int = 4096
    unapplied_bytes_max: int = 16 << 20
    reads_max: int = 4096
    # How many bytes of chunks a receiver may hold before they are durable, if that is more than
    # `chunks_in_flight_bytes_max`. The leader may widen its window during a transfer
    # (Progress.bulk_window_bytes).
    chunks_undurable_bytes_max: int = 0
    # The longest round trip to a peer. Pre-votes and large transfers wait this much longer before
    # they suspect a loss.
    round_trip_ticks: int = 0

    def __attrs_post_init__(self) -> None:
        limits = (
            self.recent_bytes_max,
            self.append_bytes_max,
            self.appends_in_flight_max,
            self.entries_in_flight_bytes_max,
            self.chunk_bytes_max,
            self.chunks_in_flight_bytes_max,
            self.unapplied_entries_max,
            self.unapplied_bytes_max,
            self.reads_max,
            1 if self.election_spread_ticks is None else self.election_spread_ticks,
        )
        members = self.voters | self.learners
        for is_invalid, message in (
            (not self.voters and not self.joining, "A cluster needs at least one voter."),
            (bool(members) and self.joining, "A joining replica must not list any members."),
            (
                self.id not in members and not self.joining,
                f"Replica {self.id} is not a member of {sorted(members)}.",
            ),
            (min(members, default=self.id) < 1, "Replica ids start at 1."),
            (bool(self.voters & self.learners), "A replica is a voter or a learner, not both."),
            (self.heartbeat_ticks < 1, "Heartbeats need at least one tick."),
            (
                self.election_ticks <= self.heartbeat_ticks,
                "The election timeout must be longer than the heartbeat interval.",
            ),
            (min(limits) < 1, "Every limit must be at least one."),
            (
                self.recent_bytes_max < self.unapplied_bytes_max,
                "recent_bytes_max must be at least unapplied_bytes_max.",
            ),
        ):
            if is_invalid:
                raise ConfigurationError(message)
