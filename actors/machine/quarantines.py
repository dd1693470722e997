"""Quarantines that are not caused by a handler's exception, and how quarantines end.

A *quarantined* actor is out of service: it keeps its state, but accepts no messages.

A handler that depends on anything but its command, its actor and its context gives different
results on different replicas. The leader answered the clients, so its state takes precedence. Its
consensus process detects the difference (runtime/consensus/divergence/) and puts QUARANTINE entries
into the log:

1. The first names the actor. From then on it accepts no messages on any replica.
2. Each machine then builds records of its own version of the actor, which no longer changes: some
   with its *dropped items* (the timers and results that its methods have rejected), and one with
   its state and timers. The leader appends its records to the log, and all replicas adopt them.
   Each record stands alone, so the next leader can start over, and no item is missing meanwhile.

A handler may also leave a value that no snapshot can hold, such as a tuple in a list, where the checks
after each command do not look (nested_values.py). That would prevent all further snapshots. So
a record of this kind has each replica read the actor back from its own bytes, which gives it what a
snapshot would have given. Only if that fails is the actor quarantined, and its state is then lost
with the next snapshot.

A record without an actor covers a divergence that only the digest still shows. Like the first kind,
it resets the output digest, so that later divergences are detected.

So `apply` meets five kinds of `QuarantineRecord`, which differ in the fields that are set:

    a `quarantine` alone             begins a quarantine (step 1)
    `dropped`                        one page of the leader's dropped items (step 2)
    a `quarantine` and a `state`     the leader's state and timers (the end of step 2)
    a `quarantine` with LOST_STATE   has the actor read back from its own bytes
    none of these                    only resets the output digest

The code of a quarantine shows how far the steps have come. It is DIFFERENT_STATES while each
replica has its own state of the actor, and DIFFERENT once all have the leader's. The actor is then
*settled*.

When another build of the application takes effect, quarantined actors accept messages again, with
their current state. The exceptions are actors whose state was lost: no snapshot could hold it, or
the replicas have not agreed on one. An operator releases these actors
(requests/quarantined_actors.py).
"""

from collections.abc import Iterator
from typing import Any
from zlib import crc32

import msgspec
from attrs import evolve, frozen

from ..app import App
from ..machine_state.state import UNKNOWN_FINGERPRINT, Quarantine, State
from ..machine_state.timers import Dropped, Parked, Schedule, Timer
from ..protocol.failure import Code
from ..protocol.rules import Rules
from ..protocol.slot_layout import FRAME_BYTES_MAX
from ..schema.routes import ActorType, encode_body
from ..snapshot.actor_codec import ActorCodec
from ..snapshot.depth import more_depth
from ..snapshot.writer import survives_serialization
from ..table import Table

STATE_BYTES_MAX = FRAME_BYTES_MAX
"""The largest state that is put into the log: one entry, which holds the largest message. For a larger
actor, each replica keeps its own."""
PAGE_BYTES_MAX = STATE_BYTES_MAX - 4_096
"""The size limit for the key and the items in a record. The rest is for its other fields."""
STAYS = frozenset({Code.LOST_STATE, Code.DIFFERENT_STATES, Code.BEFORE_RULES})
"""The codes of quarantines that a new build does not lift."""


@frozen
class DroppedPage:
    """All of an actor's dropped items and given-up effects in a range of timer ids."""

    first_id: int
    end_id: int | None
    """The id after the range; None on the last page."""
    items: tuple[Dropped, ...]
    too_large: tuple[int, ...]
    """The ids of the items that fit into no entry. Each replica keeps its own."""

    def replaces(self, item: Dropped) -> bool:
        """Whether a replica's own item gives way to this page."""
        id = item.timer.id
        is_in_range = self.first_id <= id and (self.end_id is None or id < self.end_id)
        return is_in_range and id not in self.too_large


@frozen
class QuarantineRecord:
    """The body of a QUARANTINE entry. Without a quarantine or a page, it names no actor."""

    actor_type: int = 0
    key: bytes = b""
    quarantine: Quarantine | None = None
    version: int = 0
    """The version of the actor's class that wrote the state."""
    state: bytes = b""
    """The actor's state, as in a snapshot; empty in the first entry."""
    timers: tuple[Timer, ...] = ()
    schedules: tuple[Schedule, ...] = ()
    parked: tuple[Parked, ...] | msgspec.UnsetType = msgspec.UNSET
    dropped: DroppedPage | msgspec.UnsetType = msgspec.UNSET
    """A record with a page holds nothing else. Both fields exist from cluster version 17 on."""

    @property
    def is_first(self) -> bool:
        """Whether this record begins a quarantine, or only resets the output digest. The digests of
        all replicas are equal again from its entry on."""
        return not self.state and not self.dropped and not self.rewrites_state

    @property
    def rewrites_state(self) -> bool:
        """Whether the actor is read back from its own bytes, and quarantined only if it cannot be."""
        return self.quarantine is not None and self.quarantine.code == Code.LOST_STATE

    def encode(self) -> bytes:
        """The bytes that `read` reads."""
        return encode_body(self)

    @classmethod
    def read(cls, body: bytes) -> QuarantineRecord:
        """The record in the body of an entry."""
        return _decode(body)


_decode = msgspec.msgpack.Decoder(QuarantineRecord).decode


def apply(app: App, state: State, body: bytes, rules: Rules) -> list[QuarantineRecord]:
    """Apply a QUARANTINE entry. Returns the records that the leader has to put into the log."""
    record = QuarantineRecord.read(body)
    if record.dropped:
        _adopt_page(state, (record.actor_type, record.key), record.dropped)
        return []
    # A fingerprint is a hash of all actors of one type, by which the rollback of a release sees
    # whether any was written. After a divergence, replicas might not agree on that.
    for id in state.fingerprints:
        if id == record.actor_type or record.quarantine is None:
            state.fingerprints[id] = UNKNOWN_FINGERPRINT
    if record.is_first:
        state.digest = crc32(body)  # The same value on all replicas, whatever theirs was.
    actor = app.actor_types.get(record.actor_type)
    if actor is None or record.quarantine is None:
        return []
    if record.rewrites_state:
        _rewrite(actor, state, record.key, record.quarantine)
        return []
    instances = state.actors.setdefault(actor.id, Table())
    name = actor.id, record.key
    quarantine = record.quarantine
    # Older cluster versions have no pages, and make the replicas agree by discarding the items.
    if not rules.debts_outlast_cleanups:
        state.timers.forget_dropped_of(name)
    state.first_events.remove(name)  # Replicas may disagree about whether it was ever deleted.
    # The actor may not exist on every replica, and the order of a Table is part of the state. So
    # each replica removes the actor, or makes a blank one, and then adds it at the end.
    instance = instances.pop(record.key, None)
    if instance is None:
        state.actors_count += 1
        instance = actor.blank()
    if record.state:
        try:
            [instance] = actor.decode_states(record.version, record.state)
            _replace_timers(state, record)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (another build has taken effect, and cannot read it)
            quarantine = evolve(quarantine, code=str(Code.DIFFERENT_STATES))
    instances[record.key] = instance
    state.quarantined.pop(name, None)  # The quarantine moves to the end too.
    state.quarantined[name] = quarantine
    return _own_records(actor, state, record.key, rules) if record.is_first else []


def _rewrite(actor: ActorType, state: State, key: bytes, quarantine: Quarantine) -> None:
    """Give an actor the state that it would have after a snapshot."""
    instances = state.actors[actor.id]
    if key not in instances or (actor.id, key) in state.quarantined:
        return
    if not read_back(actor, instances, key):
        state.quarantined[actor.id, key] = quarantine


def read_back(actor: ActorType, instances: Table[bytes, Any], key: bytes) -> bool:
    """Replace an actor with its deserialized bytes. Returns whether that succeeded."""
    try:
        with more_depth():
            [restored] = actor.decode_states(actor.version, actor.encode_state(instances[key]))
            instances[key] = restored
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (whatever the handler left behind)
        return False
    return True


def _own_records(
    actor: ActorType, state: State, key: bytes, rules: Rules
) -> list[QuarantineRecord]:
    """This replica's version of a quarantined actor. The state comes last, since it marks the actor
    as settled."""
    records: list[QuarantineRecord] = []
    if rules.debts_outlast_cleanups:
        pages = _pages_of(state.timers.dropped_of((actor.id, key)), PAGE_BYTES_MAX - len(key))
        records += (QuarantineRecord(actor.id, key, dropped=page) for page in pages)
    if record := _with_state(actor, state, key, rules):
        records.append(record)
    return records


def _pages_of(items: list[Dropped], bytes_max: int) -> Iterator[DroppedPage]:
    """Split an actor's dropped items into pages. Together the pages cover all timer ids, even if
    there is no item here, since another replica may have one that has to be removed."""
    first_id, used_bytes = 0, 0
    listed: list[Dropped] = []
    too_large: list[int] = []
    for item in items:
        size_bytes = len(encode_body(item))
        fits = size_bytes <= bytes_max
        if not fits:
            size_bytes = len(encode_body(item.timer.id))  # Only its id goes into the page.
        if used_bytes + size_bytes > bytes_max:
            yield DroppedPage(first_id, item.timer.id, (*listed,), (*too_large,))
            first_id, used_bytes, listed, too_large = item.timer.id, 0, [], []
        used_bytes += size_bytes
        if fits:
            listed.append(item)
        else:
            too_large.append(item.timer.id)
    yield DroppedPage(first_id, None, (*listed,), (*too_large,))


def _adopt_page(state: State, name: tuple[int, bytes], page: DroppedPage) -> None:
    """Replace an actor's dropped items with those of a page. An actor that is back in service may
    have newer items, so a late page changes nothing."""
    if name in state.quarantined:
        state.timers.forget_dropped_if(name, page.replaces)
        for item in page.items:
            state.timers.add_dead_letter(item)


def _with_state(
    actor: ActorType, state: State, key: bytes, rules: Rules
) -> QuarantineRecord | None:
    """The record with the state of an actor that is quarantined for divergence; None if this
    state cannot be put into the log."""
    quarantine, instance = state.quarantined[actor.id, key], state.actors[actor.id][key]
    codec = ActorCodec(actor)
    if quarantine.code != Code.DIFFERENT_STATES or codec.large(instance):
        return None
    if not survives_serialization(codec, instance):
        return None
    encoded = actor.encode_state(instance)
    if len(encoded) > STATE_BYTES_MAX:
        return None
    quarantine = evolve(quarantine, code=str(Code.DIFFERENT))
    timers = tuple(state.timers.of_actor(actor.id, key))
    schedules = tuple(filter(None, (state.timers.schedules.get(timer.id) for timer in timers)))
    record = QuarantineRecord(actor.id, key, quarantine, actor.version, encoded, timers, schedules)
    if rules.debts_outlast_cleanups:
        parked = filter(None, (state.timers.parked.get(timer.id) for timer in timers))
        record = evolve(record, parked=tuple(parked))
    return record if len(record.encode()) <= STATE_BYTES_MAX else None


def unsettled(app: App, state: State, rules: Rules) -> list[QuarantineRecord]:
    """The records that an earlier leader has not put into the log."""
    return [
        record
        for (id, key), quarantine in state.quarantined.items()
        if quarantine.code == Code.DIFFERENT_STATES
        for record in _own_records(app.actor_types[id], state, key, rules)
    ]


def _replace_timers(state: State, record: QuarantineRecord) -> None:
    """Replace the actor's timers with the record's."""
    for timer in state.timers.of_actor(record.actor_type, record.key):
        state.timers.take(timer.id)
    for timer in record.timers:
        if timer.id not in state.timers.by_id:
            state.timers.restore(timer)
    state.timers.schedules |= {schedule.timer_id: schedule for schedule in record.schedules}
    state.timers.parked |= {parked.timer_id: parked for parked in record.parked or ()}


def marked(quarantine: Quarantine, actor: ActorType, instance: Any) -> Quarantine:
    """Return the quarantine of an actor whose handler failed, marked if its state is lost. A state
    that no snapshot can hold is lost at the next one, so the actor must not be released."""
    if instance is None or survives_serialization(ActorCodec(actor), instance):
        return quarantine
    return evolve(quarantine, code=str(Code.LOST_STATE))


def end_all(state: State) -> int:
    """Release quarantined actors after a new build takes effect. Returns how many."""
    ended = [name for name, quarantine in state.quarantined.items() if quarantine.code not in STAYS]
    for name in ended:
        del state.quarantined[name]
    if ended:
        state.timers.wake()
    return len(ended)


def keep_all(state: State) -> None:
    """Mark all present quarantines so that no new build lifts them. This is for the first cluster
    version in which builds lift quarantines, since older ones do not say whether a state was
    lost."""
    for name, quarantine in state.quarantined.items():
        state.quarantined[name] = evolve(quarantine, code=str(Code.BEFORE_RULES))
