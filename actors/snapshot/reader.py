"""Restores the state from the records of a snapshot, chunk by chunk.

A record is dropped once its data is in the state. If the snapshot names the active
build, that build's App reads it. The header is checked first: if the App lacks or misreads
something, the snapshot is refused before any actor is read. Anything that is missing, changed, out
of order or does not decode raises SnapshotRefused too. Actors of an older version are upcast to the
App's version. Garbage collection is off meanwhile, because it would walk over a million new objects
again and again.

`Reader.read` checks the order of the records (format.py), and passes each to the method for its
kind. Most actors are stored as *trees* of their declared types. One with shared or undeclared
objects is stored as a *serialized graph*. An ACTORS record takes one of three routes:

- Serialized graphs are read one by one, and their codec runs any upcasters.
- Trees of the current version are decoded straight into their class.
- Trees of an older version are decoded into plain dicts, and wait in `OutdatedActors`. The PART
  records that follow complete their large fields. The next record of another kind starts the
  upcast, since an upcaster has to see the whole actor.

A *build* is one version of the app, and its *rules* are the behaviors of leftfold that its cluster
version turns on. The codecs find the rules in the global `RUNNING_ENTRY`, so the reader sets them
there. Besides a restart, an *upgrade* to another build uses this file too: the old build writes the
state, and the new one reads it with `is_upgrade`.
"""

import gc
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from typing import Any

import msgspec
from attrs import Factory, define, evolve

from ..app import App
from ..codec.integers import decode_untyped
from ..determinism.logged_zones import divert_zones
from ..errors import ActorDoesNotFit, SnapshotRefused
from ..fields.hooks import decoding_other_build
from ..limits import Limits
from ..machine_state.pending_effects import EFFECT, decode_effect
from ..machine_state.state import State
from ..protocol import wordings
from ..protocol.assigned_ids import FIRST_ASSIGNED
from ..protocol.build_record import BuildRecord
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import FIRST, Rules
from ..protocol.zone_files import zone_files_of
from ..schema.compatibility import of_stored
from ..schema.routes import ActorType, encode_body
from ..table import Table
from ..undeclared.serializing.codec import graphs_in, holds_graphs
from . import format as records
from . import jobs, large_fields
from .actor_codec import ActorCodec
from .depth import more_depth
from .format import ActorTypeSummary, Header, Kind, TimerSummary
from .writer import empty, named

Warn = Callable[[str], None]
LoadBuild = Callable[[BuildRecord], App]
"""Loads the App of a build that is recorded in the log."""


def read(
    app: App,
    limits: Limits,
    seed: int,
    chunks: Iterable[bytes],
    warn: Warn | None = None,
    load: LoadBuild | None = None,
    is_upgrade: bool = False,
    *,
    is_digested: bool = False,
    compares_types: bool = True,
    former: App | None = None,
) -> tuple[App, State]:
    """The state, and the App that reads it: that of the active build if the snapshot names one
    and `load` is given, else `app`.

    SnapshotRefused if anything is missing, changed or unknown. Before any actor is read, `warn`
    gets a message for everything that is lost or that this App reads differently.

    `is_digested`: the source of the chunks checks a digest of them all before it yields the last,
    so each record's CRC and their number suffice here.

    Without `compares_types`, the caller has made sure that each stored value keeps its meaning.

    `former`: the App that wrote the chunks, whose modules the process may still be able to import.
    """
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        # The first cluster version applies, unless a BUILD record names another.
        RUNNING_ENTRY.rules = Rules(FIRST)
        RUNNING_ENTRY.makes_utc = False
        divert_zones()  # Lets `ZoneInfo` use the time zone rules that the build has recorded.
        reader = Reader(app, seed, empty(limits), warn, load, is_upgrade, compares_types, former)
        with more_depth(), reader.stack:
            reader.read(chunks, is_digested)
        return reader.app, reader.state
    finally:
        if was_collecting:
            gc.enable()


def read_actors(app: App, state: State, written: Iterable[bytes]) -> None:
    """Add the actors in the result of `writer.actor_records` to the state. The caller sets the
    rules, raises the recursion limit (depth.py), and tells the decoders which build wrote the
    actors."""
    Reader(app, 0, state, is_upgrade=True).read_actors(written)


@define(eq=False)
class OutdatedActors:
    """Actors of an older version, whose large fields may follow in other records."""

    codec: ActorCodec
    version: int
    keys: list[bytes]
    states: dict[bytes, dict[str, Any]]


@define(eq=False)
class Reader:
    """Reads one snapshot into `state`. The function `read` explains the options."""

    app: App
    seed: int
    state: State
    warn: Warn | None = None
    load: LoadBuild | None = None
    is_upgrade: bool = False
    compares_types: bool = True
    former: App | None = None
    # Keeps the decoding mode that the header has chosen in force until the reading ends.
    stack: ExitStack = Factory(ExitStack)
    # The rules of the snapshot's active build.
    _rules: Rules = Factory(lambda: Rules(FIRST))
    # The versions of the messages in timers, by message id.
    _timer_versions: dict[int, int] = Factory(dict[int, int])
    # The expected number of actors, by type.
    _counts: dict[int, int] = Factory(dict[int, int])
    _types: dict[int, ActorCodec] = Factory(dict[int, ActorCodec])
    _outdated: OutdatedActors | None = None
    # The header's schema, which the messages of jobs and effects are checked against.
    _schema: bytes = b""
    # The ids of the messages in pending effects.
    _effects: set[int] = Factory(set[int])

    def read(self, chunks: Iterable[bytes], is_digested: bool = False) -> None:
        """Read all records, and check that none is missing."""
        readers = {
            Kind.HEADER: self._header,
            Kind.ACTORS: self._actors,
            Kind.PART: self._part,
            Kind.QUARANTINES: self._quarantines,
            Kind.SESSIONS: self._sessions,
            Kind.TIMERS: self._timers,
            Kind.EVICTABLE: self._evictable,
            Kind.PARKED: self._parked,
            Kind.CREATIONS: self._creations,
            Kind.FIRST_EVENTS: self._first_events,
            Kind.DROPPED: self._dropped,
            Kind.SCHEDULES: self._schedules,
            Kind.RATES: self._rates,
            Kind.PAUSES: self._pauses,
            Kind.JOBS: self._jobs,
            Kind.JOB_KEYS: self._job_keys,
            Kind.RANDOM_KEY: self._random_key,
            Kind.UUID_KEY: self._uuid_key,
            Kind.BUILD_PARTS: self._build_parts,
            Kind.STREAMS: self._streams,
            Kind.RECEIPTS: self._receipts,
            Kind.WILLS: self._wills,
            Kind.FORGETTING: self._forgetting,
            Kind.EVENTS: self._events,
            Kind.END: self._end,
        }
        digest = records.Digest()
        # The kind of the previous record, or -1 before the first.
        previous_kind = -1
        for kind, raw, payload in records.split(chunks):
            number = digest.records + 1
            _check_order(number, kind, previous_kind)
            previous_kind = kind
            if kind == Kind.END and not digest.matches(payload, by_count=is_digested):
                raise SnapshotRefused("the snapshot's digest does not match its records")
            digest.add(b"" if is_digested else raw)  # Without its bytes, a record is only counted.
            if kind == Kind.BUILD:
                self._build(payload)
                continue
            try:
                if self._outdated is not None and kind != Kind.PART:
                    self._upcast()
                readers[Kind(kind)](payload)
            except SnapshotRefused, MemoryError:
                raise
            except Exception as error:
                # The application's classes may raise anything when they are made.
                raise SnapshotRefused(
                    f"record {number} of the snapshot, {Kind(kind).name}: {error}"
                ) from error
        if previous_kind != Kind.END:
            raise SnapshotRefused("the snapshot has no end")

    def read_actors(self, written: Iterable[bytes]) -> None:
        """Read records of actors and their parts, without the rest of a snapshot."""
        for kind, _, payload in records.split(written):
            if self._outdated is not None and kind != Kind.PART:
                self._upcast()
            if kind == Kind.PART:
                self._part(payload)
            else:
                self._actors(payload)
        if self._outdated is not None:
            self._upcast()

    # One method for each kind of record

    def _build(self, payload: memoryview) -> None:
        """Restore what the state knows of its builds. The rest of the snapshot is then read under
        the active build's rules, and with the message ids that the log has assigned."""
        state = self.state
        try:
            builds = records.decode_builds(payload)
        except msgspec.DecodeError as error:
            raise SnapshotRefused(f"record 1 of the snapshot, BUILD: {error}") from error
        state.build = builds.active
        state.previous_build = builds.previous
        state.withdrawn_build = builds.withdrawn
        state.unchecked_build = builds.unchecked
        state.ids = builds.ids or {}
        state.migrations = builds.migrations or {}
        state.fingerprints = builds.fingerprints or {}
        state.former_events = builds.former_events
        state.former_keys = builds.former_keys
        state.build_refusal = builds.refusal
        state.previous_code = builds.previous_code
        build = BuildRecord.read(state.build)
        if build is not None:
            self._rules = Rules(build.rules)
            RUNNING_ENTRY.rules = self._rules
            if not self.is_upgrade:  # In an upgrade, the caller chooses the zone files.
                RUNNING_ENTRY.zone_files = zone_files_of(state.build, self._rules)
            if self.load is not None:
                self.app = self.load(build)
            RUNNING_ENTRY.makes_utc = self.app.makes_utc(self._rules)
            self.app.watch_modules(self._rules)
        self.app = self.app.numbered(state.ids)

    def _header(self, payload: memoryview) -> None:
        """Check that the App can read this snapshot, and restore the scalars of the state."""
        header = records.decode_header(payload)
        written_schema = header.schema
        if not self.compares_types:
            # Pretend that this App wrote the snapshot, so that no check finds a changed type.
            header = evolve(header, schema=self.app.schema_json())
        # An upgrade has already guessed at renamed fields, if its rules call for that.
        for warning in check_fits(self.app, header, guesses_renames=not self.is_upgrade):
            if self.warn is not None:
                self.warn(warning)
        if self.is_upgrade or header.schema != self.app.schema_json():
            schema = msgspec.json.decode(written_schema or b"{}")
            self.stack.enter_context(decoding_other_build(schema))
        if header.seed != self.seed:
            raise SnapshotRefused("the snapshot was made with another seed")
        state = self.state
        state.index = header.index
        state.time_ns = header.time_ns
        state.jumps_ns = header.jumps_ns
        state.digest = header.digest
        # These fields are UNSET, which is false, if the header leaves them out.
        state.history = header.history or None
        state.resumed_ns = header.resumed_ns or 0
        state.overrun_ns = header.overrun_ns or 0
        state.reading_ns = header.reading_ns or 0
        state.restore = header.restore or None
        state.timers.next_id = header.next_timer_id
        state.timers.group_effects(self.app.messages)
        state.events.floor = header.events_floor
        self._timer_versions = {id: summary.version for id, summary in header.timers.items()}
        self._schema = header.schema
        self._counts = {id: summary.actors for id, summary in header.actor_types.items()}

    def _actors(self, payload: memoryview) -> None:
        """Add the actors of an ACTORS record to the state. `states` are the actors themselves."""
        id, version, count, keys_bytes = records.ACTORS.unpack_from(payload)
        codec = self._type(id)
        states_at = records.ACTORS.size + keys_bytes
        keys = records.decode_keys(payload[records.ACTORS.size : states_at])
        if holds_graphs(payload[states_at:]):
            states = self._graphs(codec.actor, version, keys, payload[states_at:])
        elif version == codec.version:
            # C decodes actors whose fields are all scalars. For others it returns None.
            flat = None if self.is_upgrade else codec.decode_flat(payload[states_at:])
            states = flat or self._decoded(codec, version, keys, payload[states_at:])
        else:
            states = decode_untyped(payload[states_at:])
            self._outdated = OutdatedActors(
                codec, version, keys, dict(zip(keys, states, strict=True))
            )
        instances = self.state.actors.setdefault(id, Table())
        count_before = len(instances)
        # Actors of an older version are dicts of their fields until `_upcast` replaces them.
        instances.extend(keys, states)
        added = len(instances) - count_before  # It is less than `count` if a key is repeated.
        if len(keys) != count or added != count:
            raise ValueError(f"expected {count} actors")
        self.state.actors_count += count

    def _graphs(
        self, actor: ActorType, version: int, keys: list[bytes], payload: memoryview
    ) -> list[Any]:
        """Decode the actors of a record that holds serialized graphs, one by one."""
        states: list[Any] = []
        # A graph refers to classes and constants by name. These are the names of the old build.
        names = self.former.shapes.names if self.former else None
        for key, body in zip(keys, graphs_in(payload), strict=True):
            try:
                states.append(actor.graph_codec.read(body, version, names))
            except MemoryError:
                raise
            except Exception as error:
                raise SnapshotRefused(
                    f"its class {actor.name} cannot read the stored {named(actor, key)}: {error}"
                ) from error
        return states

    def _part(self, payload: memoryview) -> None:
        """Append the items of a PART record to the large dict or list of an actor that was read
        before."""
        # The head is followed by the actor's key, the field's path, the items' keys and their
        # values.
        head = records.PART.unpack_from(payload)
        id, version, count, actor_key_bytes, path_bytes, item_keys_bytes = head
        codec = self._type(id)
        path_at = records.PART.size + actor_key_bytes
        keys_at = path_at + path_bytes
        values_at = keys_at + item_keys_bytes
        key = bytes(payload[records.PART.size : path_at])
        path = bytes(payload[path_at:keys_at]).decode()
        if version != codec.version:
            # The actor is still a plain dict that waits for its upcast.
            if self._outdated is None:
                raise ValueError("a part without its actor")
            container = large_fields.find_untyped(self._outdated.states[key], path)
            decode, decode_keys = decode_untyped, large_fields.decode_untyped_keys
        else:
            path = large_fields.current_path(self.state.actors[id][key], path)
            field = next(
                (candidate for candidate in codec.splittable_fields if candidate.path == path), None
            )
            if field is None:
                # This build cannot fill the field piece by piece. If the field is gone, its items
                # are dropped, as those of a small field would be. If it still exists, a restart
                # refuses the snapshot, but an upgrade up to cluster version 7 drops the items too.
                if not self.is_upgrade and large_fields.exists(self.state.actors[id][key], path):
                    raise self._unreadable_parts(codec.actor, key, path, version)
                return
            decode, decode_keys = field.decode, field.decode_keys
            container = field.find(self.state.actors[id][key])
        values = decode(payload[values_at:])
        large_fields.append(container, decode_keys(payload[keys_at:values_at]), values)
        if len(values) != count:
            raise ValueError(f"expected {count} items")

    def _unreadable_parts(
        self, actor: ActorType, key: bytes, path: str, version: int
    ) -> SnapshotRefused:
        return SnapshotRefused(
            wordings.UNREADABLE_PARTS.text(
                self._rules,
                path=path,
                owner=named(actor, key),
                actor=actor.name,
                version=version,
                following=version + 1,
            )
        )

    def _quarantines(self, payload: memoryview) -> None:
        for entry in records.decode_quarantines(payload):
            self.state.quarantined[entry.actor_type, entry.key] = entry.quarantine

    def _sessions(self, payload: memoryview) -> None:
        for id_and_caller, last, floor, active_ns, replies in records.decode_sessions(payload):
            id = id_and_caller[: records.SESSION_BYTES]
            caller = id_and_caller[records.SESSION_BYTES :]
            self.state.sessions.restore(id, last, floor, active_ns, replies, caller)

    def _evictable(self, payload: memoryview) -> None:
        self.state.sessions.restore_eviction_order(records.decode_evictable(payload))

    def _timers(self, payload: memoryview) -> None:
        """Restore a record of timers. A timer whose message has the current version is kept as
        it is. A pending effect is decoded, to check that it still loads. Any other timer's
        message is upcast."""
        timers, versions = self.state.timers, self._timer_versions
        current_ids = {id for id in versions if versions[id] == self.app.versions.get(id, 0)}
        put = timers.by_id.put
        # C loads the timers with those ids, and returns the others, or None if it declines the
        # record.
        left_by_c = timers.by_id.load(payload, current_ids)
        remaining = records.decode_timers(payload) if left_by_c is None else left_by_c
        for timer in remaining:
            id = timer.message_id
            if id in current_ids:
                put(timer)
            elif id == EFFECT:
                effect = decode_effect(timer.body)
                # Outside of an upgrade, no rules are passed, since whatever was pending when the
                # snapshot was written has to load.
                rules = self._rules if self.is_upgrade else None
                self.app.decode_effect(timer.actor_type, effect, rules)
                self._effects.add(effect.message_id)
                timers.restore(timer, effect)
            else:
                body = self.app.lift(id, versions[id], timer.body)
                put(timer.rewritten(timer.id, body, self._rules))

    def _parked(self, payload: memoryview) -> None:
        self.state.timers.parked |= {
            parked.timer_id: parked for parked in records.decode_parked(payload)
        }

    def _creations(self, payload: memoryview) -> None:
        self.state.creations.add(records.decode_creations(payload))

    def _first_events(self, payload: memoryview) -> None:
        for name, position in records.decode_first_events(payload):
            self.state.first_events.note(name, position)

    def _dropped(self, payload: memoryview) -> None:
        for item in records.decode_dropped(payload):
            self.state.timers.add_dead_letter(item)

    def _schedules(self, payload: memoryview) -> None:
        schedules = records.decode_schedules(payload)
        timer_ids = (schedule.timer_id for schedule in schedules)
        self.state.timers.schedules.extend(timer_ids, schedules)

    def _rates(self, payload: memoryview) -> None:
        self.state.timers.throttles.not_before_ns.update(records.decode_rates(payload))

    def _pauses(self, payload: memoryview) -> None:
        for pause in records.decode_pauses(payload):
            self.state.timers.throttles.begin_step(pause)

    def _jobs(self, payload: memoryview) -> None:
        jobs.read_jobs(self.state.jobs, payload, self.app, self._schema)

    def _job_keys(self, payload: memoryview) -> None:
        jobs.read_job_keys(self.state.jobs, payload)

    def _build_parts(self, payload: memoryview) -> None:
        self.state.build_parts = bytes(payload)

    def _random_key(self, payload: memoryview) -> None:
        self.state.random_key = bytes(payload)

    def _uuid_key(self, payload: memoryview) -> None:
        self.state.uuid_key = bytes(payload)

    def _streams(self, payload: memoryview) -> None:
        self.state.streams = records.decode_streams(payload)
        # An exporter's *hold* keeps the events that it has yet to write from being discarded. No
        # events have been read yet, so a hold retains all that follow. `_end` corrects its
        # position.
        self.state.streams.protect(self.state.events)

    def _receipts(self, payload: memoryview) -> None:
        for receipt in records.decode_receipts(payload):
            self.state.receipts.add(receipt)

    def _wills(self, payload: memoryview) -> None:
        for will_owner in records.decode_wills(payload):
            self.state.wills.restore(will_owner)

    def _forgetting(self, payload: memoryview) -> None:
        self.state.forgetting = records.decode_forgetting(payload)

    def _events(self, payload: memoryview) -> None:
        for slot in records.decode_events(payload):
            self.state.events.keep(slot)

    def _end(self, _: memoryview) -> None:
        """Make the checks that need all records: that this App can read the pending effects, and
        that no actor is missing."""
        self.state.streams.protect(self.state.events)
        if self._effects and self._schema != self.app.schema_json():
            for change in of_stored(self._schema, self.app.shared_schema(), (), self._effects):
                if change.breaks:
                    raise SnapshotRefused(f"an effect is pending: {change.sentence}")
        for id, count in self._counts.items():
            if len(self.state.actors.get(id, ())) != count:
                raise ValueError(f"expected {count} actors of type {id}")

    # Actors

    def _type(self, id: int) -> ActorCodec:
        codec = self._types.get(id)
        if codec is None:
            codec = self._types[id] = ActorCodec(self.app.actor_types[id])
        return codec

    def _decoded(
        self, codec: ActorCodec, version: int, keys: list[bytes], payload: bytes | memoryview
    ) -> list[Any]:
        """The states of a record; SnapshotRefused names the one that does not fit its class."""
        try:
            return codec.decode(version, payload)
        except MemoryError:
            raise
        except Exception as error:
            # Decode the actors one by one, to find the first that fails.
            for key, state in zip(keys, decode_untyped(payload), strict=True):
                try:
                    codec.decode(version, encode_body([state]))
                except Exception as actor_error:
                    misfit = ActorDoesNotFit(
                        f"the snapshot's {named(codec.actor, key)} (version {version}) does not "
                        f"fit the class (version {codec.version}): {actor_error}"
                    )
                    misfit.actor, misfit.version = codec.actor.name, version
                    raise misfit from actor_error
            raise SnapshotRefused(f"actors of type {codec.actor.name}: {error}") from error

    def _upcast(self) -> None:
        """Upcast the actors of an older version, and replace them in the state."""
        outdated, self._outdated = self._outdated, None
        assert outdated is not None
        payload = encode_body(list(outdated.states.values()))
        states = self._decoded(outdated.codec, outdated.version, outdated.keys, payload)
        instances = self.state.actors[outdated.codec.actor.id]
        instances.extend(outdated.keys, states)


def _check_order(number: int, kind: int, previous_kind: int) -> None:
    """Refuse a record whose kind is unknown, or may not follow that of the previous record."""
    if previous_kind == Kind.END:
        raise SnapshotRefused("the snapshot has data after its end")
    # The stream begins with at most one BUILD, and then exactly one HEADER.
    is_leading = kind in (Kind.BUILD, Kind.HEADER)
    awaits_header = previous_kind < Kind.HEADER
    if is_leading != awaits_header or (is_leading and kind == previous_kind):
        raise SnapshotRefused("the snapshot does not begin with its header")
    if kind not in records.ORDER:
        raise SnapshotRefused(f"record {number} of the snapshot has the unknown kind {kind}")
    if previous_kind < 0 or (previous_kind, kind) == (Kind.PART, Kind.ACTORS):
        return  # This is the first record, or more actors follow the parts of earlier ones.
    if records.ORDER.index(kind) < records.ORDER.index(previous_kind):
        raise SnapshotRefused(f"record {number} of the snapshot is out of order")


def check_fits(app: App, header: Header, *, guesses_renames: bool = True) -> list[str]:
    """Refuse a snapshot that the App cannot read correctly; the message lists every problem.

    Returns warnings if it is readable but something is lost or may be refused.
    """
    refusals = [
        *(_actor_refusal(app, id, summary) for id, summary in header.actor_types.items()),
        *(_timer_refusal(app, id, summary) for id, summary in header.timers.items()),
    ]
    problems = [refusal for refusal in refusals if refusal is not None]
    warnings: list[str] = []
    if not problems and header.schema != app.schema_json():
        try:
            changes = of_stored(
                header.schema,
                app.shared_schema(),
                header.actor_types,
                header.timers,
                guesses_renames,
            )
        except ValueError as error:
            problems = [f"the schema in it: {error}"]
        else:
            problems = [change.sentence for change in changes if change.breaks]
            warnings = [change.sentence for change in changes if not change.breaks]
    if problems:
        raise SnapshotRefused("; ".join(problem.removesuffix(".") for problem in problems))
    return warnings


def _shown(id: int, name: str) -> str:
    """Name a class for a message. An id that the log has assigned is left out, since it means
    nothing to an app's author."""
    return name if id >= FIRST_ASSIGNED else f"{id} ({name})"


def _actor_refusal(app: App, id: int, summary: ActorTypeSummary) -> str | None:
    """Why the App cannot load these actors."""
    actor = app.actor_types.get(id)
    where = f"the snapshot holds {summary.actors} actors of type {_shown(id, summary.name)}"
    if actor is None:
        # Only a class whose id the log has assigned is known by its name, so only it can be
        # renamed.
        renamed = f', or give its new name was="{summary.name}"' if id >= FIRST_ASSIGNED else ""
        return f"{where}, which App {app.name!r} lacks: start an App that has it{renamed}"
    if actor.key.__name__ != summary.key:
        return (
            f"{where} with keys of type {summary.key}, and {actor.name} has keys of type "
            f"{actor.key.__name__}: the type of a key cannot change"
        )
    refusal = actor.versions.refusal(summary.version)
    return None if refusal is None else f"{where}: {refusal}"


def _timer_refusal(app: App, id: int, summary: TimerSummary) -> str | None:
    """Why the App cannot load these timers."""
    where = f"the snapshot holds a timer with message {_shown(id, summary.name)}"
    route = app.timers.get(id)
    if route is None and id >= FIRST_ASSIGNED:
        return (
            f"{where}, which App {app.name!r} lacks: start an App that has it, give its new name "
            "`was=`, or call `take_timers` in a @migration"
        )
    if route is None or route.actor.id != summary.actor_type:
        return (
            f"{where}, which no @on_timer method of actor type {summary.actor_type} takes: start an "
            "App that has one"
        )
    refusal = route.versions.refusal(summary.version)
    return None if refusal is None else f"{where}: {refusal}"
