"""The snapshot format: a stream of records that depends only on the state.

    u32 total length │ u8 kind │ u32 CRC-32 of length, kind and payload │ payload

    BUILD        a msgpack array: the records of the active build and of the previous one
                 (build_record.py), and the name of one that was rolled back; then, if there is one,
                 the name of the build whose calls are not checked, the table of assigned ids,
                 from cluster version 8 on each `AppliedMigration`, and from version 9 on the
                 fingerprints, the former event classes, the note of a refusal and the former key
                 types, and from version 17 on the record of the previous code. Missing if the log has
                 named no build
    HEADER       u32 format, then a msgpack map: `Header`
    ACTORS       many actors of one type: `ACTORS`, a msgpack array of keys, one of states
    PART         items of a large dict or list of an actor in the ACTORS record before: `PART`, the
                 actor's key, the path of the field, a msgpack array of keys, one of values
    QUARANTINES  a msgpack array of `Quarantined`
    SESSIONS     a msgpack array of (id, last, floor, active_ns, replies); the caller follows the id
    TIMERS       a msgpack array of `Timer`, pending effects among them
    EVICTABLE    a msgpack array of the rows of `Sessions.eviction_order`; from version 12 on
    PARKED       a msgpack array of `Parked`; from cluster version 6 on
    CREATIONS    a msgpack array of ((actor type, key), (index, ordinal)); from version 6 on
    FIRST_EVENTS a msgpack array of ((actor type, key), (index, ordinal, number)); from version 13 on
    DROPPED      a msgpack array of `Dropped`, oldest first; from cluster version 7 on
    SCHEDULES    a msgpack array of `Schedule`; from cluster version 6 on
    RATES        a msgpack array of (message id, time of the next attempt); from version 14 on
    PAUSES       a msgpack array of `Pause`; from version 14 on
    JOBS         a msgpack array of (is running, `StoredJob` without its keys); from version 8 on
    JOB_KEYS     a msgpack array of (job id, kind of keys, a run of keys); from version 8 on
    RANDOM_KEY   32 bytes; from cluster version 6 on, if a TIME entry has held entropy
    UUID_KEY     32 bytes; from cluster version 13 on
    BUILD_PARTS  the sources of a build whose record has yet to follow, if any (build_parts.py)
    STREAMS      a msgpack map: `Streams`; missing if it is empty
    RECEIPTS     a msgpack array of `Receipt`, oldest first; from cluster version 6 on
    WILLS        a msgpack array of `WillOwner`; from cluster version 6 on
    FORGETTING   a msgpack map: `Forgetting`; from cluster version 7 on, if there is a period
    EVENTS       a msgpack array of EVENT slots
    END          the number of records before it, and BLAKE2b over them

in this order: actors by type id, then in order of their first command; quarantines by their age;
sessions in order of opening; timers by id; events oldest first. Insertion order is kept everywhere,
since handlers can see it. A kind may take several records, and where they are divided depends only
on the state. So two machines with the same state write the same bytes, and the digest over the
records is the digest of the state.

The caller cuts the stream into chunks, and stores it.

A *build* is one version of the app, and a *cluster version* fixes leftfold's own replicated
behavior. The classes that the list names are in machine_state/, unless this file defines them. The
file has the layouts and the decoders of the payloads, then `record`, which frames one payload, and
`split`, which takes a stream apart again. writer.py and reader.py do the rest.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import IntEnum
from hashlib import blake2b
from struct import Struct
from typing import NamedTuple
from zlib import crc32

import msgspec
from attrs import asdict, frozen

from ..errors import SnapshotRefused
from ..machine_state.effect_throttles import Pause
from ..machine_state.forgetting import Forgetting
from ..machine_state.receipts import Receipt
from ..machine_state.restores import Restore
from ..machine_state.state import AppliedMigration, FormerEventClass, FormerKeyType, Quarantine
from ..machine_state.streams import Streams
from ..machine_state.timers import Dropped, Parked, Schedule, Timer
from ..machine_state.wills import WillOwner
from ..protocol.build_record import HistoryId
from ..schema.routes import encode_body

FORMAT = 2
DIGEST_BYTES = 32

# total length, kind, checksum
RECORD = Struct("<IBI")
LENGTH_AND_KIND = Struct("<IB")
FORMAT_NUMBER = Struct("<I")
# actor type, version of the states, actors, bytes of the keys
ACTORS = Struct("<HHII")
# actor type, version of the state, items, bytes of the actor's key, of the path, of the keys
PART = Struct("<HHIHHI")


class Builds(NamedTuple):
    """The payload of BUILD."""

    active: bytes
    previous: bytes
    withdrawn: str
    unchecked: str = ""
    ids: dict[str, int] | None = None
    migrations: dict[str, AppliedMigration] | None = None
    fingerprints: dict[int, int] | None = None
    former_events: tuple[FormerEventClass, ...] = ()
    refusal: str = ""
    former_keys: tuple[FormerKeyType, ...] = ()
    previous_code: bytes = b""


class Kind(IntEnum):
    """What a record holds."""

    BUILD = 0
    HEADER = 1
    ACTORS = 2
    PART = 3
    QUARANTINES = 4
    SESSIONS = 5
    TIMERS = 6
    EVENTS = 7
    END = 8
    STREAMS = 9
    EVICTABLE = 10
    PARKED = 16
    SCHEDULES = 30
    JOBS = 40
    JOB_KEYS = 41
    RANDOM_KEY = 31
    BUILD_PARTS = 32
    UUID_KEY = 33
    RECEIPTS = 20
    WILLS = 21
    CREATIONS = 17
    DROPPED = 18
    FIRST_EVENTS = 19
    FORGETTING = 24
    RATES = 50
    PAUSES = 51


ORDER: tuple[int, ...] = (
    # The kinds from BUILD to TIMERS, whose numbers are in order.
    *range(Kind.EVENTS),
    Kind.EVICTABLE,
    Kind.PARKED,
    Kind.CREATIONS,
    Kind.FIRST_EVENTS,
    Kind.DROPPED,
    Kind.SCHEDULES,
    Kind.RATES,
    Kind.PAUSES,
    Kind.JOBS,
    Kind.JOB_KEYS,
    Kind.RANDOM_KEY,
    Kind.UUID_KEY,
    Kind.BUILD_PARTS,
    Kind.STREAMS,
    Kind.RECEIPTS,
    Kind.WILLS,
    Kind.FORGETTING,
    Kind.EVENTS,
    Kind.END,
)
"""The order of the records. STREAMS comes before EVENTS, since it has the exporters' *holds*,
which determine how many events are kept."""


@frozen
class ActorTypeSummary:
    """An actor type that the snapshot needs, and how many actors it holds."""

    name: str
    key: str
    version: int
    actors: int


@frozen
class TimerSummary:
    """A message that is in timers, and the type of the actors that set them."""

    name: str
    actor_type: int
    # The message's version, which is the same in all timers.
    version: int


@frozen
class Header:
    """The scalars of the state, and the metadata that the restoring App must match."""

    app: str
    seed: int
    index: int
    time_ns: int
    jumps_ns: int
    digest: int
    next_timer_id: int
    events_floor: tuple[int, int, int]
    # By actor type id.
    actor_types: dict[int, ActorTypeSummary]
    # By message id.
    timers: dict[int, TimerSummary]
    # The schema of the App that wrote it, as canonical JSON.
    schema: bytes
    # Left out while it is unset, as cluster versions before 11 require.
    history: HistoryId | msgspec.UnsetType = msgspec.UNSET
    # Left out while it is unset, as cluster versions before 14 require.
    resumed_ns: int | msgspec.UnsetType = msgspec.UNSET
    # Left out while it is unset, as cluster versions before 15 require.
    overrun_ns: int | msgspec.UnsetType = msgspec.UNSET
    # Left out while it is unset, as cluster versions before 17 require.
    reading_ns: int | msgspec.UnsetType = msgspec.UNSET
    # Left out unless the log marks a restore.
    restore: Restore | msgspec.UnsetType = msgspec.UNSET


@frozen
class Quarantined:
    """A quarantine with the actor it concerns."""

    actor_type: int
    key: bytes
    quarantine: Quarantine


@frozen
class End:
    """The number of records before this one, and the digest over them."""

    records: int
    digest: bytes


SESSION_BYTES = 16
# A session's id followed by its caller's name, the number of its last request, the number after
# which its kept replies begin, when it was last used, and those replies.
SessionFields = tuple[bytes, int, int, int, list[bytes]]

decode_builds = msgspec.msgpack.Decoder(Builds).decode
decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode
decode_quarantines = msgspec.msgpack.Decoder(list[Quarantined]).decode
decode_sessions = msgspec.msgpack.Decoder(list[SessionFields]).decode
decode_evictable = msgspec.msgpack.Decoder(list[tuple[bytes, int]]).decode
decode_timers = msgspec.msgpack.Decoder(list[Timer]).decode
decode_parked = msgspec.msgpack.Decoder(list[Parked]).decode
decode_creations = msgspec.msgpack.Decoder(list[tuple[tuple[int, bytes], tuple[int, int]]]).decode
decode_first_events = msgspec.msgpack.Decoder(
    list[tuple[tuple[int, bytes], tuple[int, int, int]]]
).decode
decode_dropped = msgspec.msgpack.Decoder(list[Dropped]).decode
decode_schedules = msgspec.msgpack.Decoder(list[Schedule]).decode
decode_rates = msgspec.msgpack.Decoder(list[tuple[int, int]]).decode
decode_pauses = msgspec.msgpack.Decoder(list[Pause]).decode
decode_streams = msgspec.msgpack.Decoder(Streams).decode
decode_receipts = msgspec.msgpack.Decoder(list[Receipt]).decode
decode_wills = msgspec.msgpack.Decoder(list[WillOwner]).decode
decode_forgetting = msgspec.msgpack.Decoder(Forgetting).decode
decode_events = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_header = msgspec.msgpack.Decoder(Header).decode


class Record(NamedTuple):
    """One record of a stream."""

    kind: int
    raw: memoryview
    payload: memoryview


class Digest:
    """What the END record says about the records before it."""

    def __init__(self) -> None:
        self.records = 0
        self._hash = blake2b(digest_size=DIGEST_BYTES)

    def add(self, record: bytes | memoryview) -> None:
        """Add the next record."""
        self.records += 1
        self._hash.update(record)

    def value(self) -> bytes:
        """The digest so far."""
        return self._hash.digest()

    def end(self) -> bytes:
        """The payload of END."""
        return encode_body(End(self.records, self.value()))

    def matches(self, end: memoryview, *, by_count: bool = False) -> bool:
        """Whether this payload of END fits the records that were added. With `by_count`, only
        their number is compared, and not the digest."""
        if not by_count:
            return bytes(end) == self.end()
        with suppress(msgspec.DecodeError):
            return msgspec.msgpack.decode(end, type=End).records == self.records
        return False


def record(kind: Kind, *payload: bytes) -> bytes:
    """Encode a record with its length, kind and checksum."""
    length = RECORD.size + sum(map(len, payload))
    if length >= 1 << 32:
        raise OverflowError(f"a record of {length} bytes is longer than 4 GiB")
    checksum = crc32(LENGTH_AND_KIND.pack(length, kind))
    for piece in payload:
        checksum = crc32(piece, checksum)
    return b"".join((RECORD.pack(length, kind, checksum), *payload))


def encode_header(header: Header) -> bytes:
    """The payload of HEADER."""
    # The header is encoded as a dict of the fields that are set. For the object itself, msgspec
    # would choose the map's prefix by the number of all fields, and that prefix is longer from 16
    # fields on. This would change the digests of states that use none of the later fields.
    fields = asdict(header, recurse=False, filter=lambda _, value: value is not msgspec.UNSET)
    return FORMAT_NUMBER.pack(FORMAT) + encode_body(dict(sorted(fields.items())))


def decode_header(payload: bytes | memoryview) -> Header:
    """The header in this payload; SnapshotRefused if it has another format."""
    (number,) = FORMAT_NUMBER.unpack_from(payload)
    if number != FORMAT:
        raise SnapshotRefused(
            f"the snapshot's content has format {number} and this version reads format {FORMAT}: "
            "use the version of leftfold that wrote it"
        )
    return _decode_header(payload[FORMAT_NUMBER.size :])


def read_header(chunks: Iterable[bytes]) -> Header:
    """The header alone; it reads only the chunks that it needs."""
    for kind, _, payload in split(chunks):
        if kind == Kind.BUILD:
            continue
        if kind != Kind.HEADER:
            break
        try:
            return decode_header(payload)
        except (msgspec.MsgspecError, ValueError) as error:
            raise SnapshotRefused(f"the snapshot's header cannot be decoded: {error}") from error
    raise SnapshotRefused("the snapshot does not begin with its header")


def split(chunks: Iterable[bytes]) -> Iterator[Record]:
    """The records of a stream, each checked against its CRC. A record's views are valid until the next."""
    number = 0
    pieces: list[bytes] = []
    # `pieces` has the bytes that are not yet part of a whole record, `available` in all. They are
    # joined only once there are `needed` bytes, so a long record is not copied for each chunk.
    available, needed = 0, RECORD.size
    for chunk in chunks:
        pieces.append(chunk)
        available += len(chunk)
        if available < needed:
            continue
        data = memoryview(pieces[0] if len(pieces) == 1 else b"".join(pieces))
        start, needed = 0, RECORD.size
        while available - start >= RECORD.size:
            length, kind, checksum = RECORD.unpack_from(data, start)
            if length < RECORD.size:
                raise SnapshotRefused(f"record {number + 1} of the snapshot has no length")
            if available - start < length:
                needed = length
                break
            raw = data[start : start + length]
            payload = raw[RECORD.size :]
            number += 1
            if crc32(payload, crc32(LENGTH_AND_KIND.pack(length, kind))) != checksum:
                raise SnapshotRefused(
                    f"record {number} of the snapshot does not match its checksum"
                )
            yield Record(kind, raw, payload)
            start += length
        pieces = [bytes(data[start:])]
        available -= start
    if available:
        raise SnapshotRefused("the snapshot ends within a record")
