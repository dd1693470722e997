"""The bodies of TIME entries: each kind, its bytes, and the cluster versions that know it.

A TIME entry moves log time without any command, so that timers fire and sessions expire. Its body
says what else it does, or limits how many timers it fires:

- `Paced`, `TimersOnly` and `Unpaced` fire due timers, each within a different limit.
- `MemoryWait` lets time pass while timers are held back for lack of memory.
- `JobBatch` advances jobs. A job calls a method on many actors, and each call is a *visit*.
- `Sweep` removes old data, `Restored` marks the end of a backup, and `Entropy` adds random bytes.

A *presence* says that a user has a page open. Like a session, it ends unless a request renews it.

Guarantees: `decode` returns what was encoded, if the cluster version knows that kind. Any other
body decodes as `Entropy`, which is how a release without that kind read it. No kind is taken for
another, since each has its own prefix, and none has the 32 bytes of the leader's entropy.

To add a kind, write one class with `@kind` here, and name a new rule as its `RULE`. Its `pace` and
`wait_ns` say which timers fire and what expires at such an entry (machine/time_consumers.py).
"""

from abc import abstractmethod
from functools import lru_cache
from struct import Struct
from typing import ClassVar, Literal, Self, TypeVar

from attrs import field, frozen

from .rules import NEWEST, Rules

Pace = dict[int, int]
"""How many timers of one handler fill an entry, by message id. Each count is at least 1. So a timer
takes 1/count of the entry: with counts of 4 and 100, an entry has room for 2 timers of the first
kind together with 50 of the second."""
UNLISTED_COUNT = 4
"""The count of a handler that a pace does not name, since its cost is not known yet."""

Batch = list[tuple[int, int]]
"""Pairs of a job's id and a number of steps. A step is a visit, or the call of the final method."""

_NEWEST_RULES = Rules(NEWEST)
_COUNT = Struct("<HH")


class TimeBody:
    """The base class of the bodies. It is no ABC, since those are slow in a `match` statement."""

    __slots__ = ()

    RULE: ClassVar[str | None] = None
    """The name of the rule (rules.py) under which the kind exists, or None if it has always
    existed."""

    @property
    def pace(self) -> Pace | None:
        """The limit on the due timers that the entry fires. The default, an empty pace, allows only
        a few. None allows as many as any entry may fire."""
        return {}

    @property
    def wait_ns(self) -> int | None:
        """How long the oldest request has waited at the leader, or None if the body does not say.
        That request may renew a user's presence, so a presence ends only that much later."""
        return None

    @abstractmethod
    def encode(self) -> bytes:
        """Encode the body for the log."""

    @classmethod
    @abstractmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        """Decode a body of this kind, or return None for any other body."""


Kind = TypeVar("Kind", bound=type[TimeBody])
KINDS: list[type[TimeBody]] = []
"""All kinds but `Entropy`. Their order does not matter."""


def kind(cls: Kind) -> Kind:
    """Register a class as a kind that `decode` tries."""
    KINDS.append(cls)
    return cls


def decode(body: bytes, rules: Rules = _NEWEST_RULES) -> TimeBody:
    """Decode any bytes as a body under these rules. The result is cached, so callers must not
    change it."""
    return _decode(body, rules.version)


@lru_cache(maxsize=8)  # A leader writes the same few bodies again and again.
def _decode(body: bytes, version: int) -> TimeBody:
    rules = Rules(version)
    for cls in KINDS:
        is_known = cls.RULE is None or getattr(rules, cls.RULE)
        if is_known and (decoded := cls.read(body, rules)) is not None:
            return decoded
    return Entropy(body)


def _records(
    body: bytes, prefix: bytes, record: Struct, head_bytes: int = 0
) -> list[tuple[int, ...]] | None:
    """Unpack the fixed-size records that follow a prefix, or a head of `head_bytes` that begins
    with the prefix. Return None if the prefix is missing, or the records do not fill the rest of
    the body."""
    start = head_bytes or len(prefix)
    if not body.startswith(prefix) or len(body) < start or (len(body) - start) % record.size:
        return None
    return list(record.iter_unpack(body[start:]))


def _pack(counts: Pace) -> bytes:
    return b"".join(_COUNT.pack(*id_and_count) for id_and_count in sorted(counts.items()))


@kind
@frozen
class Paced(TimeBody):
    """A body that fires due timers until the entry is full. The leader chooses the counts from how
    long each handler has taken (runtime/logic/timer_pacing.py), and all replicas follow them.

        optionally ("wait" | u64 ns) | "timers" | any number of (u16 message id | u16 count)
    """

    RULE = "timers_paced"
    _WAIT: ClassVar = Struct("<4sQ")

    counts: Pace = field(factory=Pace)
    longest_wait_ns: int = 0

    @property
    def pace(self) -> Pace:
        return self.counts

    @property
    def wait_ns(self) -> int:
        return self.longest_wait_ns

    def encode(self) -> bytes:
        wait = self._WAIT.pack(b"wait", self.wait_ns) if self.wait_ns else b""
        return wait + b"timers" + _pack(self.counts)

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        has_wait = rules.wills_wait_for_queue and body.startswith(b"wait")
        counts = _records(body[cls._WAIT.size :] if has_wait else body, b"timers", _COUNT)
        if counts is None:
            return None
        wait_ns = cls._WAIT.unpack_from(body)[1] if has_wait else 0
        return cls({id: count for id, count in counts}, wait_ns)


@kind
@frozen
class TimersOnly(TimeBody):
    """A body that fires due timers ahead of requests that are waiting at the leader. It ends no
    session and no presence, since those requests may renew them. Each class method makes the body
    for one situation of the leader.

        "ahead" | u8 rooms | u8 flags | any number of (u16 message id | u16 count)
    """

    RULE = "timers_ordered"
    _HEAD: ClassVar = Struct("<5sBB")
    _STOPS_SESSION_CLOCK: ClassVar = 1
    _SKIPS_BACKLOG: ClassVar = 2
    _WIDEST_ROOMS: ClassVar = 2
    """The `rooms` of `all_due`. The leader's forecast of the due timers may be out of date by half
    an entry (timer_outlook.c), so one entry's worth might not be enough."""

    counts: Pace = field(factory=Pace)
    rooms: int = 1
    """How many entries' worth of timers this entry may fire."""
    stops_session_clock: bool = False
    """Whether requests have been waiting for timers since the previous entry. That time does not
    count toward the expiry of sessions."""
    skips_backlog: bool = False
    """Whether this entry fires nothing if there is a backlog: a due timer for which an earlier
    entry had no room. The machine decides that, since the leader may not have applied the earlier
    entry yet."""

    @classmethod
    def all_due(cls, widest: Pace) -> Self:
        """Make the body that precedes requests which must not overtake the due timers, if those
        timers fit into one entry."""
        return cls(widest, cls._WIDEST_ROOMS)

    @classmethod
    def unless_backlog(cls, pace: Pace) -> Self:
        """Make the body that precedes requests which take turns with a backlog. If it fired the
        backlog too, each batch of requests would wait for a further entry of timers."""
        return cls(pace, skips_backlog=True)

    @classmethod
    def during_wait(cls, pace: Pace, *, is_first: bool) -> Self:
        """Make the body of an entry that fires a backlog while requests wait for it. The first of
        these entries does not stop the session clock, since the time before it was no wait."""
        return cls(pace, stops_session_clock=not is_first)

    @classmethod
    def clock_stop(cls) -> Self:
        """Make the body that precedes a command which may pass while other requests wait for a
        backlog. It fires nothing, and only keeps the session clock stopped."""
        return cls(rooms=0, stops_session_clock=True)

    @property
    def pace(self) -> Pace:
        return self.counts

    def encode(self) -> bytes:
        flags = self._STOPS_SESSION_CLOCK if self.stops_session_clock else 0
        flags |= self._SKIPS_BACKLOG if self.skips_backlog else 0
        return self._HEAD.pack(b"ahead", self.rooms, flags) + _pack(self.counts)

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        counts = _records(body, b"ahead", _COUNT, cls._HEAD.size)
        if counts is None:
            return None
        _, rooms, flags = cls._HEAD.unpack_from(body)
        return cls(
            {id: count for id, count in counts},
            rooms,
            stops_session_clock=bool(flags & cls._STOPS_SESSION_CLOCK),
            skips_backlog=bool(flags & cls._SKIPS_BACKLOG),
        )


@kind
@frozen
class MemoryWait(TimeBody):
    """A body that lets time pass while timers are held back for lack of memory: sessions expire,
    and the leases and backoffs of effects end. With a pace, it also fires the timers that are
    marked `frees=True`.

        "memory", or "freeing" | any number of (u16 message id | u16 count)
    """

    RULE = "owed_work_kept"

    freeing: Pace | None = None

    def encode(self) -> bytes:
        return b"memory" if self.freeing is None else b"freeing" + _pack(self.freeing)

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        if body == b"memory":
            return cls()
        counts = _records(body, b"freeing", _COUNT)
        return None if counts is None else cls({id: count for id, count in counts})


@kind
@frozen
class Unpaced(TimeBody):
    """The empty body, which fires as many due timers as an entry may, whatever they cost."""

    @property
    def pace(self) -> None:
        return None

    @property
    def wait_ns(self) -> int:
        return 0

    def encode(self) -> bytes:
        return b""

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        return None if body else cls()


@kind
@frozen
class JobBatch(TimeBody):
    """Advances jobs (machine_state/jobs.py), and does nothing else.

    "visits" | at least one (u64 job id | u32 steps)
    """

    RULE = "jobs"
    _STEPS: ClassVar = Struct("<QI")

    batch: Batch

    def encode(self) -> bytes:
        return b"visits" + b"".join(self._STEPS.pack(*steps) for steps in self.batch)

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        batch = _records(body, b"visits", cls._STEPS)
        return cls([(id, steps) for id, steps in batch]) if batch else None


@kind
@frozen
class Sweep(TimeBody):
    """Removes old events and replies (machine/sweeps.py).

    "forget" | i64 period | i64 oldest | any number of u32 member id
    """

    RULE = "old_data_forgotten"
    _HEAD: ClassVar = Struct("<6sqq")
    _MEMBER: ClassVar = Struct("<I")

    period_ns: int
    """The period after which old data must be gone, or 0 to stop forgetting."""
    oldest_ns: int = 0
    """The time of the leader's oldest copy of the data. A member that has just left the cluster has
    a copy of that age too."""
    absent: tuple[int, ...] = ()
    """The members that the leader does not hear from."""

    def encode(self) -> bytes:
        head = self._HEAD.pack(b"forget", self.period_ns, self.oldest_ns)
        return head + b"".join(map(self._MEMBER.pack, self.absent))

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        members = _records(body, b"forget", cls._MEMBER, cls._HEAD.size)
        if members is None:
            return None
        _, period_ns, oldest_ns = cls._HEAD.unpack_from(body)
        return cls(period_ns, oldest_ns, tuple(id for (id,) in members))


@kind
@frozen
class Restored(TimeBody):
    """Marks the end of a backup's log, and does nothing else (machine_state/restores.py). It needs no
    rule, since only a restore writes it, and the restored replica links with no older release.

    "restored" | the new cluster's id | u8 purpose
    """

    _BODY: ClassVar = Struct("<8s16sB")
    _PURPOSES: ClassVar[tuple[Literal["replacement", "copy"] | None, ...]] = (
        None,
        "replacement",
        "copy",
    )

    cluster_id: bytes
    purpose: Literal["replacement", "copy"] | None = None

    def encode(self) -> bytes:
        return self._BODY.pack(b"restored", self.cluster_id, self._PURPOSES.index(self.purpose))

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self | None:
        if len(body) != cls._BODY.size:
            return None
        prefix, cluster_id, number = cls._BODY.unpack(body)
        if prefix != b"restored" or number >= len(cls._PURPOSES):
            return None
        return cls(cluster_id, cls._PURPOSES[int(number)])


@frozen
class Entropy(TimeBody):
    """Random bytes for the secret keys (determinism/secure_random.py), or a body of no known kind."""

    secret: bytes = field(repr=False)

    def encode(self) -> bytes:
        return self.secret

    @classmethod
    def read(cls, body: bytes, rules: Rules) -> Self:
        return cls(body)


def encode_batch(batch: Batch) -> bytes:
    """Encode the body that takes these steps of jobs. It is empty if there are none."""
    return JobBatch(batch).encode() if batch else b""


def read_batch(body: bytes, rules: Rules = _NEWEST_RULES) -> Batch:
    """Return the steps of jobs in a body, or [] if the body is of another kind."""
    decoded = decode(body, rules)
    return decoded.batch if isinstance(decoded, JobBatch) else []
