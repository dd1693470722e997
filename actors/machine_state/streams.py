"""The replicated state of streams: a retention hold for each exporter, a position for each importer.

A hold keeps the events that its exporter has not written yet, beyond those that are kept anyway. It
has a limit in bytes and one in time, so that a forgotten exporter cannot fill memory and disk. A
hold that exceeds either is dropped: it no longer retains anything, and stays in the list with the
reason.

A source's position changes in the same step as the command that its message became
(machine/requests/imports.py), so each message is applied exactly once.
"""

from attrs import Factory, define, evolve, field, frozen
from msgspec import UNSET, UnsetType

from ..limits import HOLD_AGE_NS, HOLD_BYTES, HOLDS_MAX, HOLDS_RESERVE, SECOND_NS
from ..post import Stamp
from ..protocol.rules import Rules
from ..protocol.slot_layout import EVENT
from .retained_events import Position, RetainedEvents
from .returned_posts import ReturnedPosts

RETRY_MARK = "#"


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
    """The events after `position` are kept."""

    start: Position
    """Where the export began. An empty sink is filled from there."""
    position: Position
    sink_end: SinkEnd | None = None
    """A sink that ends here is complete up to `position`: the exporter filtered out the events in
    between."""
    bytes_max: int = HOLD_BYTES
    age_max_ns: int = HOLD_AGE_NS
    renewed_ns: int = 0
    """On the session clock, which stops while the cluster is down."""
    dropped: str = ""


@frozen
class DeadLetter:
    """A message that was read from a stream but not executed."""

    position: str
    """Its position in the stream. After a failed retry: RETRY_MARK and the number of the retried
    letter."""
    reason: str


@define
class Source:
    """How far a stream was imported."""

    position: str = ""
    """The position of the last consumed message, in the stream's own format."""
    checksum: int = 0
    """The checksum of that message, to detect that another stream has taken over the name."""
    taken: int = 0
    returned: int = 0
    repeated: int = 0
    """The number of posts that had already arrived through another stream."""
    set_aside: int = 0
    dead_letters: list[DeadLetter] = Factory(list[DeadLetter])
    """The most recent dead letters."""


@define
class Tracking:
    """The state of a source whose importer stores dead letters. They are numbered by
    `set_aside`."""

    series: int
    """The log time at which this began. It distinguishes these dead letters from those of another cluster, or
    of a source of the same name that was forgotten."""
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
    """By source. While unset it is left out of snapshots, as cluster versions before 6 require."""
    returns: ReturnedPosts | UnsetType = field(default=UNSET, repr=False)
    """Unset before cluster version 10, for the same reason."""

    def returned_posts(self) -> ReturnedPosts:
        """Return `returns`, which is set by its first use."""
        if self.returns is UNSET:
            self.returns = ReturnedPosts()
        return self.returns

    def note_term(self, index: int, time_ns: int, rules: Rules) -> None:
        """A term starts, which may be the first after a restore."""
        if rules.posts_returned_once:
            self.returned_posts().note_term(index, time_ns)

    def tracking_of(self, source: str) -> Tracking | None:
        """None unless an importer of this source stores dead letters."""
        return None if self.tracking is UNSET else self.tracking.get(source)

    def set_tracking(self, source: str, tracking: Tracking | None) -> None:
        """Start or stop tracking a source."""
        others = {} if self.tracking is UNSET else self.tracking
        others.pop(source, None)
        self.tracking = (others | {source: tracking} if tracking else others) or UNSET

    def has_room_for(self, hold: str, *, with_reserve: bool = False) -> bool:
        """Whether a hold with this name exists or can be created."""
        reserve = HOLDS_RESERVE if with_reserve else 0
        return hold in self.holds or len(self.holds) < HOLDS_MAX + reserve

    def protect(self, events: RetainedEvents) -> None:
        """Retain the events that the holds need. Call it whenever the holds change."""
        positions = [hold.position for hold in self.holds.values() if not hold.dropped]
        events.kept.hold(min(positions, default=None))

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
        if oldest and time_ns - EVENT.unpack_from(oldest)[-1] > hold.age_max_ns:
            return f"an event waited for more than {hold.age_max_ns // SECOND_NS} s"
    return ""
