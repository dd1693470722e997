"""The replicated state: what a snapshot holds and a digest covers, and nothing else.

Only the machine changes it. It has its own file so that the context can read it, and the
snapshot can write and rebuild it.

Newer fields have `repr=False`. The state's `repr` can reach a reply through a handler's context,
and replies are replicated, so that text must not change.
"""

from attrs import Factory, define, field, frozen

from ..protocol import build_bodies
from ..protocol.build_record import HistoryId
from ..table import Table
from .creations import Creations
from .first_events import FirstEvents
from .forgetting import Forgetting
from .jobs import Jobs
from .receipts import Receipts
from .restores import Restore
from .retained_events import RetainedEvents
from .sessions import Sessions
from .streams import Streams
from .timers import Timers
from .wills import Wills

UNKNOWN_FINGERPRINT = -1
"""The value in `State.fingerprints` for a type with a quarantine, since replicas may have hashed
different actors."""


@frozen
class Quarantine:
    """Why an actor takes no more messages."""

    index: int
    ordinal: int
    code: str
    handler: str
    error: str

    def __str__(self) -> str:
        where = f"index {self.index}, ordinal {self.ordinal}"
        return f"{self.code} {self.handler} at {where}: {self.error}"


@frozen
class AppliedMigration:
    """What the log remembers of a migration that has run (releases/inspecting/code_reading.py)."""

    code: str
    """A hash of the migration's body, or empty if that is unknown."""
    actor_types: tuple[int, ...]
    """The actor types that the migration names."""
    attributes: tuple[str, ...]
    """The attributes that the migration reads, of any object."""


@frozen
class FormerEventClass:
    """An event class as an earlier build had it (releases/frozen/former_events.py)."""

    message_id: int
    version: int
    until_index: int
    """The entry that replaced that build."""
    schema: bytes
    """The JSON of a schema with only this class, and the types inside it."""

    def is_for(self, message_id: int, version: int | None) -> bool:
        """Return whether this record describes the given version of a message."""
        return self.message_id == message_id and self.version == version


@frozen
class FormerKeyType:
    """The type that a class's keys had in an earlier build (releases/frozen/event_keys.py)."""

    actor_type: int
    until_index: int
    """The entry that replaced that build."""
    schema: bytes
    """The JSON of that type, and of the enums in it."""


@define
class State:
    """The replicated state of one machine."""

    sessions: Sessions
    events: RetainedEvents
    timers: Timers = Factory(Timers)
    # Instances by actor type id, then by key bytes, in order of their first command.
    actors: dict[int, Table[bytes, object]] = Factory(dict[int, Table[bytes, object]])
    # The actors that take no more messages, by (actor type id, key).
    quarantined: dict[tuple[int, bytes], Quarantine] = Factory(dict[tuple[int, bytes], Quarantine])
    actors_count: int = 0
    # The index and the log time of the last entry that was applied.
    index: int = 0
    time_ns: int = 0
    # The sum of the jumps of log time at term starts; they do not age sessions.
    jumps_ns: int = 0
    # When the latest election or stall ended, if that mattered to effects (requests/lease_grace.py).
    resumed_ns: int = field(default=0, repr=False, kw_only=True)
    # The time of the last entry for timers, if it had no room for some (machine/due_timers.py).
    overrun_ns: int = field(default=0, repr=False, kw_only=True)
    # What a command has last read from the clock (determinism/logged_sources.py).
    reading_ns: int = field(default=0, repr=False, eq=False, kw_only=True)
    # CRC-32 chained over every output slot.
    digest: int = 0
    # The records of the active build and of the previous one (build_record.py); empty in logs
    # that hold none.
    build: bytes = b""
    previous_build: bytes = b""
    # If the previous build differs from the active one only in its data files: the record of the
    # last build that had other code.
    previous_code: bytes = field(default=b"", repr=False, kw_only=True)
    # The name of the build that was rolled back, aborted or refused. Only an UPGRADE entry activates it.
    withdrawn_build: str = ""
    # What to tell operators if that build was refused or aborted; from cluster version 9 on.
    build_refusal: str = field(default="", repr=False, kw_only=True)
    # The positions of exporters and importers.
    streams: Streams = field(factory=Streams, repr=False)
    # The name of the build that was active before calls were checked (rules.py), if it stayed.
    unchecked_build: str = field(default="", repr=False)
    # The sources of a build whose record has yet to follow (build_parts.py).
    build_parts: bytes = field(default=b"", repr=False, kw_only=True)
    # The secret behind `context.secure_rng`; empty if the log holds no entropy.
    random_key: bytes = field(default=b"", repr=False, kw_only=True)
    # The secret behind `context.uuid()`; empty before cluster version 13, and in `Folded`.
    uuid_key: bytes = field(default=b"", repr=False, kw_only=True)
    # None before cluster version 11.
    history: HistoryId | None = field(default=None, repr=False, kw_only=True)
    # None unless the log marks a restore.
    restore: Restore | None = field(default=None, repr=False, kw_only=True)
    receipts: Receipts = field(factory=Receipts, repr=False)
    wills: Wills = field(factory=Wills, repr=False)
    jobs: Jobs = field(factory=Jobs, repr=False, kw_only=True)
    forgetting: Forgetting = field(factory=Forgetting, repr=False, kw_only=True)
    # The ids that the log has given to names (protocol/assigned_ids.py).
    ids: dict[str, int] = field(factory=dict[str, int], repr=False)
    # The migrations of earlier builds, by name; from cluster version 8 on.
    migrations: dict[str, AppliedMigration] = field(
        factory=dict[str, AppliedMigration], repr=False, kw_only=True
    )
    # A hash of all actors of a type, as they were when the active build raised that type's version
    # without changing a value. By this hash, a rollback sees whether any was written since.
    fingerprints: dict[int, int] = field(factory=dict[int, int], repr=False, kw_only=True)
    # The classes of the retained events that the active build does not fully describe, oldest first.
    former_events: tuple[FormerEventClass, ...] = field(default=(), repr=False, kw_only=True)
    # The former types of actors' keys.
    former_keys: tuple[FormerKeyType, ...] = field(default=(), repr=False, kw_only=True)
    creations: Creations = field(factory=Creations, repr=False)
    first_events: FirstEvents = field(factory=FirstEvents, repr=False, kw_only=True)
    # Up to cluster version 6: the minor version of the Python that writes the entries, if the log
    # names it. It is not in a snapshot's content (Machine.note_sole_writer).
    writer_python: int | None = field(default=None, repr=False, eq=False, kw_only=True)

    @property
    def clock_ns(self) -> int:
        """The *session clock*: log time without the spans in which the cluster could not serve.
        Sessions, receipts and wills age by it."""
        return self.time_ns - self.jumps_ns

    @property
    def lasting_reading_ns(self) -> int:
        """`reading_ns` as a snapshot stores it. It is 0 once log time has reached a later
        microsecond, since the reading can then no longer affect the next one."""
        return self.reading_ns if self.reading_ns // 1_000 >= self.time_ns // 1_000 else 0

    def take_build_entry(self, kind: int, body: bytes) -> build_bodies.BuildBody:
        """Decode the body of an entry that may name a build, and clear `build_parts`, which belong
        to that entry. The first history id in the log is kept, even if its build is refused."""
        decoded = build_bodies.decode(kind, body, self.build_parts)
        self.build_parts = b""
        if decoded.history_id and self.history is None:
            self.history = HistoryId(decoded.history_id.hex(), self.index)
        return decoded
