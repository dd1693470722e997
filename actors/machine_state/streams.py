"""The replicated state of streams: a retention hold for each exporter, a position for each importer.

An *exporter* writes the cluster's events to a *sink*, such as a stream or a file. Its *hold* keeps
the events that it has not written yet, beyond the events that are retained anyway. An operator may
give a hold a limit in bytes or in time. A hold that exceeds either limit is dropped: it no longer
retains anything, and stays in the list with the reason. *Posts*, the commands for another cluster
(post.py), travel as events too, and have holds of their own.

A *source* is a stream or a file that is being imported. Its position changes in the same step as
the command that its message became (machine/requests/imports.py), so each message is applied
exactly once. Its origin says where it was read and what it held, so that a copy or another file of
the same name is not mistaken for it.
"""

from heapq import nlargest
from math import inf
from typing import Annotated

from attrs import Factory, define, evolve, field, frozen
from msgspec import UNSET, Meta, UnsetType

from ..limits import (
    DEAD_LETTERS_MAX,
    HOLD_AGE_NS,
    HOLD_BYTES,
    HOLDS_MAX,
    HOLDS_RESERVE,
    KNOWN_SOURCES_MAX,
    NO_LIMIT,
    SECOND_NS,
    SOURCES_MAX,
)
from ..post import Stamp, is_hold_of_posts
from ..protocol.failure import shortened
from ..protocol.rejection import reason_in
from ..protocol.rules import Rules
from ..protocol.slot_layout import EVENT, Status
from .retained_events import Position, RetainedEvents
from .returned_posts import ReturnedPosts

RETRY_MARK = "#"
DIGEST_FACTOR = 0x5851F42D4C957F2D
DIGEST_MAX = (1 << 63) - 1
Digest = Annotated[int, Meta(ge=0, le=DIGEST_MAX)]


def next_digest(digest: int, checksum: int) -> int:
    """The running hash of a source after one more message. import_calls.c repeats this."""
    return (digest * DIGEST_FACTOR + checksum + 1) & DIGEST_MAX


def failure_in(answer: tuple[int, int, bytes]) -> str | None:
    """Return why an imported command has failed, or None if it was applied. `answer` begins with
    the status of the command's reply, and ends with its body."""
    status, _, text = answer
    if status in (Status.OK, Status.REPLY_TOO_LARGE):
        return None
    reason = reason_in(text)
    return reason if status == Status.REJECTED else f"{Status(status).name}: {reason}"


def sources_max(rules: Rules) -> int:
    """How many sources a cluster remembers."""
    return KNOWN_SOURCES_MAX if rules.sources_recognized else SOURCES_MAX


@frozen
class SinkEnd:
    """The last event that a sink has received."""

    position: Position
    time_ns: int
    """Distinguishes the event from one in another history at the same position; 0 if it is unknown."""
    sequence: int = 0
    """The number that the sink gave it, if the sink numbers its messages."""


@frozen
class Hold:
    """A retention hold: the events after `position` are kept for an exporter."""

    start: Position
    """Where the export began. An empty sink is filled from there."""
    position: Position
    sink_end: SinkEnd | None = None
    """A sink that ends here is complete up to `position`: the exporter filtered out the events in
    between."""
    bytes_max: int = HOLD_BYTES
    age_max_ns: int = HOLD_AGE_NS
    renewed_ns: int = 0
    """When the hold was last renewed, on the session clock, which stops while the cluster is
    down."""
    dropped: str = ""
    """Why the hold was dropped; empty while it is in force."""

    @property
    def limit_bytes(self) -> int | None:
        """`bytes_max`, if it is a limit."""
        return None if self.bytes_max == NO_LIMIT else self.bytes_max

    @property
    def limit_s(self) -> float | None:
        """`age_max_ns` in seconds, if it is a limit."""
        return None if self.age_max_ns == NO_LIMIT else self.age_max_ns / SECOND_NS

    def unlimited(self) -> Hold:
        """Return a copy of this hold that has no limits, and so is never dropped."""
        return evolve(self, bytes_max=NO_LIMIT, age_max_ns=NO_LIMIT, dropped="")


@frozen
class DeadLetter:
    """A message that was read from a stream but not executed."""

    position: str
    """The message's position in the stream. After a failed retry, it is RETRY_MARK and the number
    of the retried letter."""
    reason: str


@define
class Origin:
    """Where a source was read, and what it held."""

    locations: list[str]
    """The source's paths or servers, the latest first."""
    first_position: str
    first_checksum: Digest
    digest: Digest = 0
    """The running hash of all consumed messages."""
    stamp: str = ""
    """Set if the operator has declared the source new. It tells a repetition of that run from a new
    run."""
    claimed_index: Digest = 0
    """The entry at which it was last begun or resumed."""
    early_taken: Digest = 0
    early_digest: Digest = 0
    """`Source.taken` and `digest` as they were when the source was first resumed. They identify a
    copy of the source that was made before it grew."""


@define
class Source:
    """How far a stream was imported."""

    position: str = ""
    """The position of the last consumed message, in the stream's own format."""
    checksum: int = 0
    """The checksum of that message, to detect that another stream has taken over the name."""
    taken: int = 0
    """How many messages have been consumed."""
    returned: int = 0
    """How many of them were posts that have failed, and were sent back."""
    repeated: int = 0
    """The number of posts that had already arrived through another stream."""
    set_aside: int = 0
    """How many messages have become dead letters. This is also the number of the latest one."""
    dead_letters: list[DeadLetter] = Factory(list[DeadLetter])
    """The most recent dead letters."""
    origin: Origin | UnsetType = UNSET
    """Unset before cluster version 16, and until a tool of that version has read the source."""

    def add_dead_letter(self, position: str, reason: str) -> None:
        """Count a message that has failed, and keep its reason."""
        self.set_aside += 1
        self.dead_letters.append(DeadLetter(position, shortened(reason)))
        del self.dead_letters[:-DEAD_LETTERS_MAX]


@define
class Tracking:
    """The state of a source whose importer stores dead letters. They are numbered by
    `set_aside`."""

    series: int
    """The log time at which the tracking began. It distinguishes these dead letters from another
    cluster's, and from those of a forgotten source with the same name."""
    stored: int
    """Dead letters up to this number are in the importer's file."""
    retried: int
    """Dead letters up to this number were retried or discarded."""
    skipped: int = 0
    """The number of messages lost before the position, for a stream that can only count its
    losses."""


@define
class Streams:
    """Holds and sources by name."""

    holds: dict[str, Hold] = Factory(dict[str, Hold])
    sources: dict[str, Source] = Factory(dict[str, Source])
    cluster_name: str = ""
    """The name under which other clusters post to this one."""
    senders: dict[str, Stamp] = Factory(dict[str, Stamp])
    """The last post of each other cluster."""
    forgotten: int = 0
    """How many sources were forgotten. A message that is imported again therefore starts effects
    with new keys."""
    tracking: dict[str, Tracking] | UnsetType = UNSET
    """The tracking of dead letters, by source. While unset it is left out of snapshots, as cluster
    versions before 6 require."""
    returns: ReturnedPosts | UnsetType = field(default=UNSET, repr=False)
    """Unset before cluster version 10, for the same reason."""

    @property
    def sources_begun(self) -> int:
        """How many sources there have ever been."""
        return len(self.sources) + self.forgotten

    def pending_dead_letters(self, name: str) -> int:
        """How many of a source's dead letters wait for a retry."""
        tracking = self.tracking_of(name)
        return self.sources[name].set_aside - tracking.retried if tracking else 0

    def sources_to_show(self) -> dict[str, Source]:
        """Return at most SOURCES_MAX sources: first any with pending dead letters, and then the
        most recently used."""

        def rank(name: str) -> tuple[bool, float]:
            origin = self.sources[name].origin
            has_dead_letters = self.pending_dead_letters(name) > 0
            # Without an origin, the last use is unknown, and counts as the most recent.
            last_use = origin.claimed_index if origin else inf
            return has_dead_letters, last_use

        shown = {*nlargest(SOURCES_MAX, self.sources, key=rank)}
        return {name: source for name, source in self.sources.items() if name in shown}

    def forget_origins(self) -> None:
        """Forget the sources' origins, for a cluster version that does not keep them up to date."""
        for source in self.sources.values():
            source.origin = UNSET

    def returned_posts(self) -> ReturnedPosts:
        """Return `returns`, which is set by its first use."""
        if self.returns is UNSET:
            self.returns = ReturnedPosts()
        return self.returns

    def note_term(self, index: int, time_ns: int, rules: Rules) -> None:
        """Record the start of a term, which may be the first after a restore."""
        if rules.posts_returned_once:
            self.returned_posts().note_term(index, time_ns)

    def tracking_of(self, source: str) -> Tracking | None:
        """Return a source's tracking, or None unless one of its importers stores dead letters."""
        return None if self.tracking is UNSET else self.tracking.get(source)

    def set_tracking(self, source: str, tracking: Tracking | None) -> None:
        """Start or stop tracking a source."""
        by_source = {} if self.tracking is UNSET else self.tracking
        by_source.pop(source, None)
        if tracking:
            by_source = by_source | {source: tracking}
        self.tracking = by_source or UNSET

    def has_room_for(self, hold: str, *, with_reserve: bool = False) -> bool:
        """Whether a hold with this name exists or can be created."""
        reserve = HOLDS_RESERVE if with_reserve else 0
        return hold in self.holds or len(self.holds) < HOLDS_MAX + reserve

    def protect(self, events: RetainedEvents) -> None:
        """Retain the events that the holds need. Call it whenever the holds change."""
        positions = [hold.position for hold in self.holds.values() if not hold.dropped]
        events.kept.hold(min(positions, default=None))

    def lift_limits_of_posts(self, events: RetainedEvents) -> None:
        """Keep every post from now on, even if its hold was dropped."""
        for name in filter(is_hold_of_posts, self.holds):
            self.holds[name] = self.holds[name].unlimited()
        self.protect(events)

    def drop_holds(self, events: RetainedEvents, time_ns: int, clock_ns: int) -> dict[str, str]:
        """Drop the holds that have exceeded a limit; returns the reason for each."""
        dropped: dict[str, str] = {}
        for name, hold in self.holds.items():
            if not hold.dropped and (reason := _exceeded_limit(hold, events, time_ns, clock_ns)):
                self.holds[name] = evolve(hold, dropped=reason)
                self.protect(events)
                dropped[name] = reason
        return dropped


def _exceeded_limit(hold: Hold, events: RetainedEvents, time_ns: int, clock_ns: int) -> str:
    """The limit that the hold has exceeded, if any. This runs after every entry, so each limit has
    a cheap check before the search."""
    kept = events.kept
    if kept.size_bytes > hold.bytes_max and kept.bytes_after(hold.position) > hold.bytes_max:
        return f"more than {hold.bytes_max} bytes of events waited"
    if clock_ns - hold.renewed_ns > hold.age_max_ns:
        oldest = events.read(hold.position, 1)
        # The last field of an event's head is its time.
        if oldest and time_ns - EVENT.unpack_from(oldest)[-1] > hold.age_max_ns:
            return f"an event waited for more than {hold.age_max_ns // SECOND_NS} s"
    return ""
