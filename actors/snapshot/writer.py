"""Writes a snapshot: the state of a machine as the records of format.py.

Many actors are encoded at once, and large dicts and lists in them piece by piece, so a writer needs
little memory besides the state. With `verify`, each record is decoded immediately by the code that
restores it, encoded again and compared: the bytes, and the live values with the decoded ones by
type and identity. A value that would not survive serialization is refused, with its actor, key and
field. Most values in a Table are checked without touching them instead (table_runs.py).

Most actors are written as *trees* of their declared types. An actor with shared or undeclared
objects is written as a *serialized graph* (undeclared/serializing/).

A *quarantined* actor has been taken out of service. One that would not survive serialization is
written as a new actor, with or without `verify`: no handler will see it again, and only its
quarantine matters.

`Writer.records` gives the records in order, and `Writer.actors` those of one actor type. An actor
takes one of three routes:

- A graph is written by itself (`_graphs`).
- Trees are written in batches (`_trees`). A batch is a `Run` if C could write it straight from the
  Table, and table_runs.py has then verified it. Otherwise `_encode` makes an `Actors`.
- A large container in a tree is left empty there, and follows in PART records (`_parts`).

An upgrade to another build of the app uses this file too, to pass the state to that build. The App
of that build is the *heir*.
"""

import gc
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import groupby
from typing import Any

from attrs import Factory, define
from msgspec import UNSET

from ..app import App
from ..errors import StateNotEncodable
from ..limits import Limits
from ..machine_state.pending_effects import EFFECT
from ..machine_state.retained_events import RetainedEvents
from ..machine_state.sessions import Sessions
from ..machine_state.state import State
from ..machine_state.streams import Streams
from ..protocol.build_record import BuildRecord
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import FIRST, Rules
from ..protocol.zone_files import zone_files_of
from ..schema.routes import ActorType, decode_key, encode_body
from ..table import Table
from ..undeclared.serializing.codec import array_of
from . import format as records
from . import jobs, large_fields, round_trip
from .actor_codec import ActorCodec
from .batching import cut
from .depth import more_depth
from .format import Header, Kind
from .table_runs import Run, runs

GRAPH_RECORD_BYTES = 256 * 1024
"""A record of serialized graphs ends with the graph that takes it beyond this size."""


def empty(limits: Limits) -> State:
    """The state before the first entry."""
    return State(
        sessions=Sessions(limits.sessions_max, limits.session_timeout_ns),
        events=RetainedEvents(limits.events_kept_max, limits.events_kept_bytes_max),
    )


def write(
    app: App, state: State, seed: int, *, chunk_bytes: int, verify: bool, heir: App | None = None
) -> Iterator[bytes]:
    """The chunks, each of exactly `chunk_bytes` but the last. StateNotEncodable names an actor."""
    chunks = _chunks(Writer(app, state, seed, verify, heir), chunk_bytes)
    # Raise the recursion limit for one chunk at a time, so that the caller runs under its own
    # limit.
    while True:
        with more_depth():
            chunk = next(chunks, None)
        if chunk is None:
            return
        yield chunk


def _chunks(writer: Writer, chunk_bytes: int) -> Iterator[bytes]:
    buffer = bytearray()
    digest = records.Digest()
    for record in writer.records():
        digest.add(record)
        buffer += record
        while len(buffer) >= chunk_bytes:
            yield bytes(buffer[:chunk_bytes])
            del buffer[:chunk_bytes]
    buffer += records.record(Kind.END, digest.end())
    for start in range(0, len(buffer), chunk_bytes):
        yield bytes(buffer[start : start + chunk_bytes])


def digest(app: App, state: State, seed: int) -> bytes:
    """BLAKE2b over the records of the state."""
    hasher = records.Digest()
    with more_depth():
        for record in Writer(app, state, seed, False).records():
            hasher.add(record)
    return hasher.value()


def header(app: App, state: State, seed: int) -> Header:
    """The header, which precedes all actors."""
    return Writer(app, state, seed, False).header()


def actor_records(
    app: App, state: State, actor_type: int, heir: App | None = None
) -> Iterator[bytes]:
    """The records of one type's actors alone. The caller sets the rules in `RUNNING_ENTRY`, and
    raises the recursion limit (depth.py)."""
    return Writer(app, state, 0, False, heir).actors(actor_type)


@define(eq=False)
class Actors:
    """A batch of actors of one type, which Python has encoded."""

    keys: list[bytes]
    # The actors as they are written. One with large fields, or a quarantined one, may be replaced
    # by another object.
    states: list[Any]
    # The large containers that were left empty in `states`, each with its actor's key and its
    # field.
    split_fields: list[tuple[bytes, large_fields.LargeField, large_fields.Container]]
    encoded_keys: bytes
    payload: bytes

    @property
    def count(self) -> int:
        """The number of actors."""
        return len(self.keys)


@define(eq=False)
class Items:
    """A batch of anything other than actors, encoded."""

    payload: bytes


@define(eq=False)
class Writer:
    """Writes one state."""

    app: App
    state: State
    seed: int
    verify: bool
    # In an upgrade: the App that is going to read the records.
    heir: App | None = None
    # The mutable objects, in all actors, that may have a second reference.
    seen: round_trip.Seen = Factory(round_trip.Seen)

    def _take_rules(self) -> None:
        """Encode from now on as the state's build does. The codecs read its rules, which are the
        behaviors that its cluster version turns on, from the global `RUNNING_ENTRY`."""
        build = BuildRecord.read(self.state.build)
        RUNNING_ENTRY.rules = rules = Rules(build.rules if build else FIRST)
        RUNNING_ENTRY.sorts_sets = self.app.sorts_sets(rules)
        RUNNING_ENTRY.makes_utc = self.app.makes_utc(rules)
        if self.heir is None:  # In an upgrade, the caller chooses the zone files.
            RUNNING_ENTRY.zone_files = zone_files_of(self.state.build, rules)

    def records(self) -> Iterator[bytes]:
        """Yield all records except END."""
        state = self.state
        self._take_rules()
        if state.build:
            yield _build_record(state)
        header = self.header()
        payload = records.encode_header(header)
        assert not self.verify or records.decode_header(payload) == header
        yield records.record(Kind.HEADER, payload)
        for id in sorted(state.actors):
            if state.actors[id]:
                yield from self.actors(id)
        quarantines = (
            records.Quarantined(*actor, quarantine)
            for actor, quarantine in state.quarantined.items()
        )
        yield from self._items(Kind.QUARANTINES, quarantines, records.decode_quarantines)
        sessions = (
            (
                session.id + session.caller,
                session.last,
                session.floor,
                session.active_ns,
                session.replies,
            )
            for session in state.sessions
        )
        yield from self._items(Kind.SESSIONS, sessions, records.decode_sessions)
        yield from self._timers()
        evictable = state.sessions.eviction_order()
        yield from self._items(Kind.EVICTABLE, evictable, records.decode_evictable)
        yield from self._items(Kind.PARKED, state.timers.parked.values(), records.decode_parked)
        yield from self._items(Kind.CREATIONS, state.creations, records.decode_creations)
        yield from self._items(Kind.FIRST_EVENTS, state.first_events, records.decode_first_events)
        yield from self._items(Kind.DROPPED, state.timers.all_dropped(), records.decode_dropped)
        schedules = state.timers.schedules.values()
        yield from self._items(Kind.SCHEDULES, schedules, records.decode_schedules)
        yield from self._throttles()
        yield from self._items(Kind.JOBS, jobs.without_keys(state.jobs), jobs.decode_jobs)
        yield from self._items(Kind.JOB_KEYS, jobs.keys_of(state.jobs), jobs.decode_job_keys)
        if state.random_key:
            yield records.record(Kind.RANDOM_KEY, state.random_key)
        if state.uuid_key:
            yield records.record(Kind.UUID_KEY, state.uuid_key)
        if state.build_parts:
            yield records.record(Kind.BUILD_PARTS, state.build_parts)
        if state.streams != Streams():
            yield records.record(Kind.STREAMS, encode_body(state.streams))
        yield from self._items(
            Kind.RECEIPTS, state.receipts.by_key.values(), records.decode_receipts
        )
        yield from self._items(Kind.WILLS, state.wills.by_owner.values(), records.decode_wills)
        if state.forgetting.period_ns:
            yield records.record(Kind.FORGETTING, encode_body(state.forgetting))
        yield from self._items(Kind.EVENTS, state.events, records.decode_events)

    def header(self) -> Header:
        """What is in the state, and which classes wrote it."""
        state, app = self.state, self.app
        counts = {id: len(instances) for id, instances in state.actors.items() if instances}
        for id, _ in state.quarantined:
            counts.setdefault(id, 0)
        types: dict[int, records.ActorTypeSummary] = {}
        for id in sorted(counts):
            actor = app.actor_types[id]
            version = ActorCodec(actor).version
            types[id] = records.ActorTypeSummary(
                actor.name, actor.key.__name__, version, counts[id]
            )
        timers = {
            id: records.TimerSummary(
                app.messages[id].__qualname__, actor_type, app.versions.get(id, 0)
            )
            for id, actor_type in sorted(state.timers.by_id.kinds())
            if id != EFFECT  # Pending effects are stored among the timers, under this id.
        }
        return Header(
            app.name,
            self.seed,
            state.index,
            state.time_ns,
            state.jumps_ns,
            state.digest,
            state.timers.next_id,
            state.events.floor,
            types,
            timers,
            app.schema_json(),
            state.history or UNSET,
            state.resumed_ns or UNSET,
            state.overrun_ns or UNSET,
            state.lasting_reading_ns or UNSET,
            state.restore or UNSET,
        )

    def _items(self, kind: Kind, items: Iterable[Any], decode: Any) -> Iterator[bytes]:
        """The records for anything other than actors and timers."""
        for piece in cut((items,), partial(self._encode_items, decode)):
            yield records.record(kind, piece.payload)

    def _encode_items(self, decode: Any, items: list[Any]) -> Items:
        payload = encode_body(items)
        # These classes are leftfold's own, so a difference is a bug in leftfold.
        assert not self.verify or encode_body(decode(payload)) == payload, type(items[0])
        return Items(payload)

    def _throttles(self) -> Iterator[bytes]:
        throttles = self.state.timers.throttles
        rates = sorted(throttles.not_before_ns.items())
        yield from self._items(Kind.RATES, rates, records.decode_rates)
        yield from self._items(Kind.PAUSES, throttles.all_pauses(), records.decode_pauses)

    def _timers(self) -> Iterator[bytes]:
        """The records of the timers. What C writes needs no check, since it has fixed types."""
        table = self.state.timers.by_id

        def encode(positions: list[int]) -> Items:
            if payload := table.encode(positions[0], len(positions)):
                return Items(payload)
            timers, _ = table.page(positions[0], len(positions))
            return self._encode_items(records.decode_timers, timers)

        for piece in cut((table.all_positions(),), encode):
            yield records.record(Kind.TIMERS, piece.payload)

    # Actors

    def actors(self, actor_type: int) -> Iterator[bytes]:
        """Yield the records of one actor type. Each holds either trees or serialized graphs."""
        actor, instances = self.app.actor_types[actor_type], self.state.actors[actor_type]
        quarantined = {key for id, key in self.state.quarantined if id == actor.id}
        if not actor.graph_codec.may_be_needed(instances):
            yield from self._trees(actor, instances, quarantined)
            return
        graph_keys = [
            key for key, instance in instances.items() if actor.graph_codec.is_needed(instance)
        ]
        if not graph_keys:
            yield from self._trees(actor, instances, quarantined)
            return
        # The actors must keep their order, so runs of graphs and runs of trees alternate.
        is_graph = partial(_has_key_in, set(graph_keys))
        for are_graphs, run in groupby(instances.items(), is_graph):
            if are_graphs:
                yield from self._graphs(actor, run, quarantined)
            else:
                yield from self._trees(actor, Table(run), quarantined)

    def _graphs(
        self, actor: ActorType, run: Iterable[tuple[bytes, Any]], quarantined: set[bytes]
    ) -> Iterator[bytes]:
        """Yield the records of consecutive actors that are serialized graphs."""
        keys: list[bytes] = []
        bodies: list[bytes] = []
        size = 0
        for key, instance in run:
            if key in quarantined and not survives_serialization(ActorCodec(actor), instance):
                instance = actor.blank()
            keys.append(key)
            bodies.append(self._graph(actor, key, instance))
            size += len(bodies[-1])
            if size >= GRAPH_RECORD_BYTES:
                yield _graph_record(actor, keys, bodies)
                keys, bodies, size = [], [], 0
                if self.verify and not gc.isenabled():
                    gc.collect(0)  # The decoded copies may have cycles.
        if keys:
            yield _graph_record(actor, keys, bodies)

    def _graph(self, actor: ActorType, key: bytes, instance: object) -> bytes:
        try:
            body = actor.graph_codec.write(instance)
            if self.verify:
                actor.graph_codec.check_round_trip(body)
        except MemoryError:
            raise
        except Exception as error:
            raise _not_encodable(f"{named(actor, key)}: {error}", (actor.id, key)) from error
        return body

    def _trees(
        self, actor: ActorType, instances: Table[bytes, Any], quarantined: set[bytes]
    ) -> Iterator[bytes]:
        """Yield the ACTORS records of actors that are trees. Each record is followed by the PART
        records for the large containers of its actors."""
        codec = ActorCodec(actor, self.heir.actor_types.get(actor.id) if self.heir else None)

        def encode(keys: list[bytes], states: list[Any]) -> Actors:
            return self._encode(codec, keys, states, quarantined)

        # A quarantined actor may be broken, so `runs` checks the values even without `verify`.
        verify = self.verify or bool(quarantined)
        for batch in runs(instances, bytes, actor.cls, encode, verify=verify):
            if self.verify and not isinstance(batch, Run):
                self._verify(codec, batch)
            head = records.ACTORS.pack(
                actor.id, codec.version, batch.count, len(batch.encoded_keys)
            )
            yield records.record(Kind.ACTORS, head, batch.encoded_keys, batch.payload)
            if isinstance(batch, Run):
                continue  # C writes no actor that has a large container.
            for key, field, container in batch.split_fields:
                yield from self._parts(codec, key, field, container, instances[key])

    def _encode(
        self, codec: ActorCodec, keys: list[bytes], states: list[Any], quarantined: set[bytes]
    ) -> Actors:
        """Encode a batch of actors in Python. Their large fields are left empty, and are listed in
        the result so that PART records can follow."""
        # What is written in place of some actors, by their position in the batch.
        replaced: dict[int, Any] = {}
        split_fields: list[tuple[bytes, large_fields.LargeField, large_fields.Container]] = []
        if quarantined or codec.splittable_fields:
            for number, (key, instance) in enumerate(zip(keys, states, strict=True)):
                if key in quarantined and not survives_serialization(codec, instance):
                    replaced[number] = codec.actor.blank()
                elif large := codec.large(instance):
                    split_fields += [(key, field, container) for field, container in large]
                    paths = [field.path for field, _ in large]
                    replaced[number] = large_fields.stand_in(instance, paths)
        if replaced:
            states = [replaced.get(number, state) for number, state in enumerate(states)]
        try:
            payload = encode_body(states)
        except MemoryError:
            raise
        except Exception as error:
            raise self._refusal(codec, keys, states, error) from error
        return Actors(keys, states, split_fields, encode_body(keys), payload)

    def _verify(self, codec: ActorCodec, batch: Actors) -> None:
        """Refuse a record that would not survive serialization."""
        try:
            decoded = codec.decode(codec.version, batch.payload)
            same = (
                encode_body(decoded) == batch.payload
                and records.decode_keys(batch.encoded_keys) == batch.keys
                and round_trip.same_types(batch.states, decoded, self.seen)
            )
        except MemoryError:
            raise
        except Exception as error:
            raise self._refusal(codec, batch.keys, batch.states, error) from error
        if not same:
            raise self._refusal(codec, batch.keys, batch.states, None)

    def _parts(
        self,
        codec: ActorCodec,
        key: bytes,
        field: large_fields.LargeField,
        container: large_fields.Container,
        instance: Any,
    ) -> Iterator[bytes]:
        """The records of one large container."""

        def encode(*run: list[Any]) -> large_fields.Part:
            try:
                return large_fields.encode_part(*run)
            except MemoryError:
                raise
            except Exception as error:
                raise self._refusal(codec, [key], [instance], error) from error

        # The actor's record had an empty stand-in, so nothing has checked yet whether the container
        # itself is shared.
        if self.verify and not self.seen.add([container], 1):
            raise self._refusal(codec, [key], [instance], None)
        path = field.path.encode()
        if isinstance(container, Table):
            key_hint, value_hint = field.hints
            parts = runs(container, key_hint, value_hint, encode, verify=self.verify)
        else:
            parts = cut(large_fields.columns(container), encode)
        for part in parts:
            if self.verify and not isinstance(part, Run):
                self._verify_part(codec, key, field, part, instance)
            head = records.PART.pack(
                codec.actor.id,
                codec.version,
                part.count,
                len(key),
                len(path),
                len(part.encoded_keys),
            )
            yield records.record(Kind.PART, head, key, path, part.encoded_keys, part.payload)

    def _verify_part(
        self,
        codec: ActorCodec,
        key: bytes,
        field: large_fields.LargeField,
        part: large_fields.Part,
        instance: Any,
    ) -> None:
        """Refuse a part of a large container that would not survive serialization."""
        try:
            keys, values = field.decode_keys(part.encoded_keys), field.decode(part.payload)
            same = (
                encode_body(keys) == part.encoded_keys
                and encode_body(values) == part.payload
                and round_trip.same_types(part.keys, keys, self.seen)
                and round_trip.same_types(part.values, values, self.seen)
            )
        except MemoryError:
            raise
        except Exception as error:
            raise self._refusal(codec, [key], [instance], error) from error
        if not same:
            raise self._refusal(codec, [key], [instance], None)

    def _refusal(
        self, codec: ActorCodec, keys: list[bytes], states: list[Any], error: Exception | None
    ) -> StateNotEncodable:
        """The error for these actors, one of which would not survive serialization.

        Each actor is examined by itself first. If none is at fault and nothing has raised `error`,
        the remaining cause is an object that two actors share.
        """
        actor = codec.actor
        for key, instance in zip(keys, states, strict=True):
            problem = serialization_problem(actor, named(actor, key), instance)
            if problem is not None:
                return _not_encodable(problem, (actor.id, key))
        if error is not None:
            return _not_encodable(f"{actor.name}: {error}", None)
        problem, culprit = self._shared()
        return _not_encodable(problem, culprit)

    def _shared(self) -> tuple[str, tuple[int, bytes]]:
        """Return a text that says which two actors hold one object, and the type and key of the
        second."""
        paths: round_trip.SeenPaths = {}
        for id, instances in sorted(self.state.actors.items()):
            actor = self.app.actor_types[id]
            for key, instance in instances.items():
                if actor.graph_codec.is_needed(instance):
                    continue
                problem = round_trip.shared(instance, named(actor, key), paths)
                if problem is not None:
                    return problem, (id, key)
        raise AssertionError("a record does not survive serialization, but each value in it does")


def _build_record(state: State) -> bytes:
    """Return the BUILD record, whose items are the fields of `Builds` in format.py."""
    optional = [
        state.unchecked_build,
        state.ids,
        state.migrations,
        state.fingerprints,
        state.former_events,
        state.build_refusal,
        state.former_keys,
        state.previous_code,
    ]
    # Leave out the empty items at the end, since older releases know only the first ones.
    while optional and not optional[-1]:
        optional.pop()
    builds = [state.build, state.previous_build, state.withdrawn_build, *optional]
    return records.record(Kind.BUILD, encode_body(builds))


def _has_key_in(keys: set[bytes], item: tuple[bytes, object]) -> bool:
    key, _ = item
    return key in keys


def _graph_record(actor: ActorType, keys: list[bytes], bodies: list[bytes]) -> bytes:
    encoded_keys = encode_body(keys)
    head = records.ACTORS.pack(actor.id, actor.version, len(keys), len(encoded_keys))
    return records.record(Kind.ACTORS, head, encoded_keys, array_of(bodies))


def _not_encodable(problem: str, culprit: tuple[int, bytes] | None) -> StateNotEncodable:
    return StateNotEncodable(
        f"no snapshot can hold the state: {problem}; correct the handler that put it there, "
        "and replace the value with a command",
        culprit,
        problem,
    )


def named(actor: ActorType, key: bytes) -> str:
    """Return the name by which error messages refer to an actor."""
    return f"{actor.name} {decode_key(actor.key, key)!r}"


def serialization_problem(actor: ActorType, name: str, instance: Any) -> str | None:
    """What in this actor would not survive serialization, if anything."""
    try:
        return round_trip.fault(actor.cls, instance, name) or round_trip.shared(instance, name, {})
    except RecursionError:
        return f"{name} holds itself"


def survives_serialization(codec: ActorCodec, instance: Any) -> bool:
    """Whether one actor survives serialization."""
    try:
        if codec.actor.graph_codec.is_needed(instance):
            codec.actor.graph_codec.check_round_trip(codec.actor.graph_codec.write(instance))
            return True
        with more_depth():
            payload = encode_body([instance])
            decoded = codec.decode(codec.version, payload)
            return encode_body(decoded) == payload and round_trip.same_types(
                [instance], decoded, round_trip.Seen()
            )
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (whatever the handler left behind)
        return False
