"""The digests by which replicas compare their states, and find the actor that differs.

`digest` covers the whole state, except for what cannot affect a later command: the replies and
events retained for clients (compared when they were emitted), the positions of exporters and
importers (derived from those), and *quarantined* actors, which have been taken out of service.

If two digests differ, `table` computes a checksum for each of 4,096 groups of actors, and one for
the state that belongs to no actor. Replicas compare these checksums, and then those of the group
that differs, until it holds a single actor. The leader asks for each step with a CHECK entry in the
log: one without a body asks for a digest, and one with a `Group` for a table.

In this file, `Table` is such a list of checksums. The mapping that holds the actors is imported as
`StateTable`.
"""

from array import array
from collections.abc import Iterator
from hashlib import blake2b
from itertools import chain, islice
from struct import Struct
from zlib import crc32

from attrs import define, evolve, field, frozen

from ..app import App
from ..machine_state.first_events import FirstEvents
from ..machine_state.forgetting import Forgetting
from ..machine_state.jobs import Jobs
from ..machine_state.receipts import Receipts
from ..machine_state.retained_events import RetainedEvents
from ..machine_state.sessions import Sessions
from ..machine_state.state import State
from ..machine_state.streams import Streams
from ..machine_state.timers import Timers, TimerTable
from ..schema.routes import encode_body
from ..table import Table as StateTable
from . import format as records
from . import jobs
from .depth import more_depth
from .writer import Writer

GROUP_BITS = 12
GROUPS = 1 << GROUP_BITS
HASH_BITS = 60
REST = 0
"""The index in a table of the state that belongs to no actor; the groups follow."""
KEYS_BYTES_MAX = 32 * 1024
"""A table lists the keys of its actors only up to this size."""
SESSIONS_PER_BATCH = 1_000
_GROUP = Struct("<BQ")


@frozen
class Group:
    """The actors whose hash begins with these bits; without any bits, all actors."""

    bits: int = 0
    prefix: int = 0

    def encode(self) -> bytes:
        """Encode the group as the body of a CHECK entry, which `read` decodes."""
        return _GROUP.pack(self.bits, self.prefix)

    @classmethod
    def read(cls, body: bytes) -> Group | None:
        """The group in the body of a CHECK entry, if there is one."""
        return cls(*_GROUP.unpack(body)) if len(body) == _GROUP.size else None

    def part(self, index: int) -> Group | None:
        """The subgroup at this index of the group's table; None if the hash has no more bits."""
        bits = self.bits + GROUP_BITS
        if bits >= HASH_BITS:
            return None
        # The subgroups begin at index 1, after REST.
        return Group(bits, self.prefix << GROUP_BITS | (index - 1))


@define
class Table:
    """The checksums of one group's subgroups."""

    values: array[int] = field(factory=lambda: array("I", bytes(4 * (GROUPS + 1))))
    """The 32-bit checksums: the one at REST, and then one for each subgroup."""
    actors: list[tuple[int, int, bytes]] = field(factory=list[tuple[int, int, bytes]])
    """(index, actor type, key) of the actors in the group."""
    has_all: bool = True
    """Whether `actors` lists every actor of the group."""


def digest(app: App, state: State, seed: int) -> bytes:
    """BLAKE2b over all that later commands depend on."""
    if state.quarantined:
        state = evolve(state, actors=_healthy_actors(state))
    with more_depth():
        return _digest(app, state, seed)


def _digest(app: App, state: State, seed: int) -> bytes:
    hasher = records.Digest()
    # Leave out the parts that are not compared, or that are hashed in another form below.
    bare = evolve(
        state,
        sessions=Sessions(1, 1),
        events=RetainedEvents(1, 1),
        timers=_timers(state),
        streams=Streams(),
        receipts=Receipts(),
        jobs=Jobs(),
        forgetting=Forgetting(),
        fingerprints={},  # A difference in these is also a difference in an actor.
        former_events=(),  # These follow from the events.
        former_keys=(),
        first_events=FirstEvents(),
        # This outlives a rollback to a cluster version whose releases do not keep it.
        history=None,
    )
    for record in Writer(app, bare, seed, False).records():
        hasher.add(record)
    for part in _sessions(state):
        hasher.add(part)
    hasher.add(jobs.positions(state.jobs))
    return hasher.value()


def table(app: App, state: State, group: Group) -> Table:
    """The checksums of this group's subgroups. The order of actors does not matter."""
    with more_depth():
        return _table(app, state, group)


def _table(app: App, state: State, group: Group) -> Table:
    # A subgroup's checksum is the sum of the CRCs of its actors and their timers, so that their
    # order does not matter. A quarantined actor contributes only its quarantine.
    result = Table()
    values = result.values
    # An actor's hash begins with the prefix of its group, and the next GROUP_BITS choose its
    # subgroup. `shift` is the number of bits that follow those.
    shift = HASH_BITS - group.bits - GROUP_BITS
    keys_bytes = 0

    def add(actor_type: int, key: bytes, encoded: bytes) -> int:
        """Add bytes to the checksum of their actor's subgroup. Returns that subgroup's index, or 0
        if the actor is not in this group."""
        hashed = hash_of(actor_type, key)
        if hashed >> (HASH_BITS - group.bits) != group.prefix:
            return 0
        index = 1 + (hashed >> shift & (GROUPS - 1))
        values[index] = (values[index] + crc32(encoded, index)) & 0xFFFFFFFF
        return index

    for id, instances in state.actors.items():
        for key, instance in instances.items():
            if (id, key) in state.quarantined:
                continue
            try:
                encoded = app.actor_types[id].encode(instance)
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001 (a value that no snapshot can hold)
                encoded = b""
            index = add(id, key, encoded)
            if index and result.has_all:
                keys_bytes += len(key) + 8
                result.has_all = keys_bytes <= KEYS_BYTES_MAX
                result.actors.append((index, id, key))
    for (id, key), quarantine in state.quarantined.items():
        add(id, key, encode_body(quarantine))
    for timer in state.timers.by_id.values():
        owner = timer.actor_type, timer.key
        if owner not in state.quarantined:
            schedule = state.timers.schedules.get(timer.id)
            add(*owner, encode_body(timer if schedule is None else (timer, schedule)))
    values[REST] = _checksum_of_rest(state)
    return result


def _checksum_of_rest(state: State) -> int:
    """Return one CRC over the state that belongs to no actor."""
    rest = crc32(state.build + state.previous_build + state.withdrawn_build.encode())
    rest = crc32(state.previous_code, rest)
    rest = crc32(state.unchecked_build.encode() + state.random_key + state.uuid_key, rest)
    for part in _sessions(state):
        rest = crc32(part, rest)
    throttles = state.timers.throttles
    # An actor that has diverged may have changed these parts, so a quarantine leaves them out.
    if not state.quarantined:
        for item in chain(sorted(throttles.not_before_ns.items()), throttles.all_pauses()):
            rest = crc32(encode_body(item), rest)
        if state.overrun_ns:
            rest = crc32(encode_body(state.overrun_ns), rest)
        if state.lasting_reading_ns:
            rest = crc32(encode_body(state.reading_ns), rest)
    if state.resumed_ns:
        rest = crc32(encode_body(state.resumed_ns), rest)
    if state.restore:
        rest = crc32(encode_body(state.restore), rest)
    return crc32(jobs.positions(state.jobs), rest)


def hash_of(actor_type: int, key: bytes) -> int:
    """The hash by which actors are grouped."""
    head = actor_type.to_bytes(2, "little")
    return int.from_bytes(blake2b(head + key, digest_size=8).digest(), "big") >> (64 - HASH_BITS)


def _sessions(state: State) -> Iterator[bytes]:
    """All sessions, without the replies that they keep."""
    rows = (
        (session.id + session.caller, session.last, session.floor, session.active_ns)
        for session in state.sessions
    )
    for part in (rows, state.sessions.eviction_order()):
        while batch := list(islice(part, SESSIONS_PER_BATCH)):
            yield encode_body(batch)


def _healthy_actors(state: State) -> dict[int, StateTable[bytes, object]]:
    """The actors that are not quarantined."""
    affected_types = {id for id, _ in state.quarantined}
    healthy: dict[int, StateTable[bytes, object]] = {}
    for id, instances in state.actors.items():
        if id in affected_types:
            healthy[id] = StateTable(
                (key, instance)
                for key, instance in instances.items()
                if (id, key) not in state.quarantined
            )
        else:
            healthy[id] = instances
    return healthy


def _timers(state: State) -> Timers:
    """The timers of actors that are not quarantined, without the id of the next one."""
    timers = state.timers
    healthy = timers.by_id
    if state.quarantined:
        healthy = TimerTable()
        for timer in timers.by_id.values():
            if (timer.actor_type, timer.key) not in state.quarantined:
                healthy.put(timer)
    schedules = StateTable(
        (id, schedule) for id, schedule in timers.schedules.items() if id in healthy
    )
    compared = Timers(0, healthy, schedules=schedules)
    # The effects of an actor that has diverged may have changed the rates and pauses.
    if not state.quarantined:
        compared.throttles = timers.throttles
    return compared
