"""Converts the state from one build of an App to another.

Each actor is an instance of the old build's class. The new build has its own class `Account`, even
if the source has not changed, so every actor has to become an instance of that one. The simple way
would be to write a snapshot with the old build, and to restore it with the new one. That defines
the result, but would take far too long, since clients wait meanwhile.

So only what may differ goes through a snapshot. Sessions, events and, if their versions stay,
timers pass to the new state as they are. An actor whose types are unchanged (kept_types.py) is
copied field by field into its new class, and keeps its containers and its index entries. Actors may
also have been converted in advance (preparation.py).

The invariant: the result equals a snapshot that the old build writes and the new one restores. If
the new code cannot read the state, the conversion raises and nothing changes.

A container is *tracked* if its writes go to the undo log. That depends on the declared types of the
class that holds it, so the new build has to track the containers that it takes over.

Start at `take_over`, which lists the steps. `old` and `new` are the Apps of the two builds. `build`
is the new build's encoded record, and `state.build` that of the old one. Each record names a
cluster version, whose *rules* say how leftfold behaves. A *judge* has usually examined the stored
values before, and accepted the new build.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, TypeAlias

import attrs
from attrs import frozen

from ... import _native
from ...app import App
from ...indexes import indexes
from ...indexes.keys import order_of
from ...limits import Limits
from ...machine import adoption
from ...machine_state.state import State
from ...machine_state.timers import Timers
from ...protocol.assigned_ids import assign
from ...protocol.build_record import BuildRecord
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.rules import FIRST, Rules
from ...protocol.zone_files import ZoneFiles, zone_files_of
from ...schema.routes import ActorType
from ...snapshot import reader, writer
from ...snapshot.actor_codec import ActorCodec
from ...table import Table
from .kept_types import doubtful_effects, plans_for
from .new_zone_rules import renewed

Indexes: TypeAlias = dict[int, dict[str, _native.Index]]
"""The indexes of an App, by actor type and name."""
SHARED_PARTS = ("sessions", "events", "receipts", "creations", "first_events", "wills")
"""The parts of the state that pass to the new build as they are."""


@frozen
class Actors:
    """The actors of one type, with the new build's classes."""

    instances: Table[bytes, Any]
    indexes: dict[str, _native.Index]
    """The indexes that already hold the right entries."""
    untracked: Table[bytes, Any]
    """The instances whose containers the new build does not track yet."""


@frozen
class Takeover:
    """The result of a conversion: the state as another build reads it."""

    state: State
    indexes: Indexes | None = None
    """The new build's indexes. If they are None, the caller still has to fill them, and to track
    the containers."""
    _sources: Indexes = attrs.Factory(Indexes)
    """The indexes whose entries were moved into `indexes`."""
    _sharing: dict[int, Table[bytes, Any]] = attrs.Factory(dict[int, Table[bytes, Any]])
    """The actors that may share containers with the old state, by type."""

    def undo(self, old: App, old_state: State) -> bool:
        """Give the old build back its indexes and its tracking of containers, after every change
        has been rolled back. Return False if that is not possible, so that the caller has to build
        them again."""
        if self.indexes is None:
            return False
        for id, sources in self._sources.items():
            for name, source in sources.items():
                source.take(self.indexes[id][name])
        for id, sharing_actors in self._sharing.items():
            instances = old_state.actors[id]
            if sharing_actors is not self.state.actors[id]:  # Only some actors of the type share.
                instances = Table((key, instances[key]) for key in sharing_actors)
            old.shapes.classes[old.actor_types[id].cls].track(instances, True)
        return True


def convert(
    old: App, new: App, state: State, limits: Limits, seed: int, build: bytes = b""
) -> State:
    """Return the state as `new` reads it, by the rules in the record `build` if one is given. Raise
    ActorsError if it cannot be read. The two states share whatever is unchanged."""
    return take_over(old, new, state, limits, seed, build, None, {}).state


def copy_of(app: App, state: State, limits: Limits, seed: int) -> State:
    """Return the state as a snapshot would restore it. The two share their sessions, events and
    stored answers, so the copy must run no client's command and emit no event."""
    shared = ("sessions", "events", "receipts")
    empty = writer.empty(limits)
    rest = attrs.evolve(state, **{name: getattr(empty, name) for name in shared})
    chunks = writer.write(app, rest, seed, chunk_bytes=limits.snapshot_chunk_bytes, verify=False)
    _, copy = reader.read(app, limits, seed, chunks)
    for name in (*shared, "writer_python"):
        setattr(copy, name, getattr(state, name))
    return copy


def take_over(
    old: App,
    new: App,
    state: State,
    limits: Limits,
    seed: int,
    build: bytes,
    old_indexes: Indexes | None,
    prepared: Mapping[int, Actors],
    *,
    compares_types: bool = True,
) -> Takeover:
    """Convert the state, as `convert` does. If `old_indexes` are given, also return the new build's
    indexes and track the containers, unless older rules or a quarantined actor prevent that. The
    entries of the old indexes are then moved into the new ones.

    Without `compares_types`, the caller has made sure that each stored value keeps its meaning.

    The steps are:

    1. Check that the new classes fit the stored ones.
    2. Collect the `ready` actors, which need no encoding: they were `prepared`, or can be copied.
    3. Take the rest of the state through a snapshot.
    4. If the time zone files have changed, renew the actors whose datetimes that affects.
    5. Build the indexes. This happens even without `old_indexes`, since it checks the unique ones.
    6. Track the containers.
    """
    ids = ids_with(new, old, state)
    new = new.numbered(ids)
    build = build or state.build
    rules = rules_of(build)
    if compares_types:
        state = check_fits(old, new, state)
    else:
        state = _without_keyless_actor(old, new, state)
    if state.quarantined or not rules.transactions:
        old_indexes = None
    RUNNING_ENTRY.zone_files = conversion_zone_files(state.build, build)
    ready = _without_encoding(old, new, state, build, old_indexes, prepared)
    converted = _through_snapshot(old, new, state, limits, seed, build, ids, ready, compares_types)
    if zone_files := changed_zone_files(state.build, build):
        for id, actor in sorted(new.actor_types.items()):
            if instances := renewed(actor, converted.actors.get(id, {}), *zone_files):
                converted.actors[id] = instances
                ready[id] = Actors(instances, {}, untracked=instances)
    RUNNING_ENTRY.zone_files = zone_files_of(build, rules)
    filled_indexes = {id: actors.indexes for id, actors in ready.items()}
    new_indexes = _build_indexes(new, converted, rules, filled_indexes, checks=True)
    if old_indexes is None:
        return Takeover(converted)
    for id, instances in converted.actors.items():
        shape = new.shapes.classes[new.actor_types[id].cls]
        shape.track(ready[id].untracked if id in ready else instances, True)
    sharing = {id: actors.untracked for id, actors in ready.items()}
    return Takeover(converted, new_indexes, filled_indexes, sharing)


def _without_encoding(
    old: App,
    new: App,
    state: State,
    build: bytes,
    old_indexes: Indexes | None,
    prepared: Mapping[int, Actors],
) -> dict[int, Actors]:
    """Return the actors that need not go through a snapshot, by type: those that were prepared, and
    those that only have to take their new classes."""
    values_are_exact = is_exact(state, build) and not state.quarantined
    checks_defaults = rules_of(build).stored_values_checked
    ready: dict[int, Actors] = {}
    for id, instances in state.actors.items():
        if not instances:
            continue
        old_actor = old.actor_types[id]
        plans = plans_for(old, new, id, is_exact=values_are_exact, checks_defaults=checks_defaults)
        kept_indexes: dict[str, _native.Index] = {}
        if old_indexes and plans:
            kept_indexes = still_valid(
                old_indexes[id], old_actor, new.actor_types[id], state, rules_of(build)
            )
        if id in prepared:
            ready[id] = attrs.evolve(prepared[id], indexes=kept_indexes | prepared[id].indexes)
        elif plans is not None and not old_actor.graph_codec.is_needed_in(instances):
            # C copies only trees of declared values, so no actor may need the codec for graphs.
            # An actor may also lack an attribute that a handler has deleted. The type then goes
            # through the snapshot, whose writer leaves that field out.
            with suppress(AttributeError):
                copies = _native.convert_instances(
                    as_written(old_actor, instances, state), plans, True
                )
                ready[id] = Actors(copies, kept_indexes, untracked=copies)
    return ready


def _through_snapshot(
    old: App,
    new: App,
    state: State,
    limits: Limits,
    seed: int,
    build: bytes,
    ids: dict[str, int],
    ready: Mapping[int, Actors],
    compares_types: bool,
) -> State:
    """Write the rest of the state with the old build and read it with the new one. Then add the
    `ready` actors, and the parts that no build reads differently."""
    timers = state.timers
    message_ids = {id for id, _ in timers.by_id.kinds()}
    keeps_timers = all(old.versions.get(id, 0) == new.versions.get(id, 0) for id in message_ids)
    empty = writer.empty(limits)
    rest = attrs.evolve(
        state,
        build=build,
        ids=ids,
        actors={id: instances for id, instances in state.actors.items() if id not in ready},
        timers=_effects_to_check(old, new, state, build) if keeps_timers else timers,
        **{name: getattr(empty, name) for name in SHARED_PARTS},
    )
    chunk_bytes = limits.snapshot_chunk_bytes
    heir = heir_of(new, state, build)
    chunks = writer.write(old, rest, seed, chunk_bytes=chunk_bytes, verify=False, heir=heir)
    _, converted = reader.read(
        new, limits, seed, chunks, is_upgrade=True, compares_types=compares_types, former=old
    )
    adoption.adopt_upgraded(new, converted)
    for name in (*SHARED_PARTS, "actors_count", "writer_python"):
        setattr(converted, name, getattr(state, name))
    if keeps_timers:
        converted.timers = timers
        timers.wake()
    converted.actors |= {id: actors.instances for id, actors in ready.items()}
    return converted


def _effects_to_check(old: App, new: App, state: State, build: bytes) -> Timers:
    """Return the pending effects that the new build might not be able to read. The timers pass to
    it as they are, so only these effects go through the snapshot, as a check."""
    effects = Timers()
    pending = state.timers.effects
    if not pending.by_key:
        return effects
    doubtful = doubtful_effects(old, new)
    if not doubtful:
        return effects
    # Older rules check all pending effects as soon as one class is in doubt.
    is_by_class = all(rules_of(side).effects_reloaded_by_class for side in (state.build, build))
    ids = pending.timers_holding(doubtful) if is_by_class else pending.by_key.values()
    for id in ids:
        effects.by_id.put(state.timers.by_id[id])
    return effects


def keep_indexes(
    app: App, state: State, rules: Rules, old_indexes: Indexes | None
) -> Indexes | None:
    """Return the indexes of an App that stays active under new rules, reusing the entries of
    `old_indexes` where possible. Return None if all have to be filled again."""
    if old_indexes is None or state.quarantined or not rules.transactions:
        return None
    filled = {
        id: still_valid(old_indexes[id], actor, actor, state, rules)
        for id, actor in app.actor_types.items()
    }
    return _build_indexes(app, state, rules, filled, checks=False)


def still_valid(
    built: dict[str, _native.Index], old: ActorType, new: ActorType, state: State, rules: Rules
) -> dict[str, _native.Index]:
    """Return those of the old class's indexes that the new class would fill in the same way under
    `rules`, given that the fields keep their values."""
    old_rules = rules_of(state.build)
    # No index stays valid if only one of the two sides orders the actors' keys by their parts.
    if (order_of(old, old_rules).parts is None) != (order_of(new, rules).parts is None):
        return {}
    old_specs = indexes.kept(old, old_rules)
    new_specs = indexes.kept(new, rules)
    valid: dict[str, _native.Index] = {}
    for name, index in built.items():
        if name not in new_specs or index.had_duplicates():
            continue
        old_layouts = [field.layout for field in old_specs[name].fields]
        new_layouts = [field.layout for field in new_specs[name].fields]
        becomes_unique = new_specs[name].is_unique and not old_specs[name].is_unique
        if old_layouts == new_layouts and not becomes_unique:
            valid[name] = index
    return valid


def _build_indexes(
    app: App, state: State, rules: Rules, filled: Indexes, *, checks: bool
) -> Indexes:
    """Build all indexes of an App. Those in `filled` are not computed again: their entries are
    moved over at the end, when nothing can fail any more."""
    built = {
        id: indexes.build(actor, state, rules, checks=checks, left_empty=filled.get(id, ()))
        for id, actor in app.actor_types.items()
    }
    for id, sources in filled.items():
        for name, source in sources.items():
            built[id][name].take(source)
    return built


def check_fits(old: App, new: App, state: State) -> State:
    """Raise SnapshotRefused if `new` lacks or would misread a class. Return the state to
    convert."""
    if rules_of(state.build).functions_removable:
        state = _without_keyless_actor(old, new, state)
    reader.check_fits(new, writer.header(old, state, 0), guesses_renames=guesses_renames(state))
    return state


def guesses_renames(state: State) -> bool:
    """Return whether to refuse a build in which an actor loses a field and gains one of the same
    type, since that looks like an undeclared rename.

    Only older rules make that guess. Later ones have a judge that examines each loss, and the guess
    would only block a migration or a rollback.
    """
    return not rules_of(state.build).values_kept


def heir_of(new: App, state: State, build: bytes) -> App | None:
    """Return the App that will read the snapshot, so that the writer can adapt large fields to its
    classes. Return None under older rules, which adapt nothing: a field that the new class cannot
    read in parts is then emptied."""
    return new if rules_of(state.build).values_kept or rules_of(build).values_kept else None


def rules_of(build: bytes) -> Rules:
    """Return the rules in an encoded build record, or the first rules if it is empty."""
    record = BuildRecord.read(build)
    return Rules(FIRST if record is None else record.rules)


def _recorded_zone_files(build: bytes) -> ZoneFiles | None:
    return zone_files_of(build, rules_of(build))


def conversion_zone_files(old_build: bytes, build: bytes) -> ZoneFiles | None:
    """Return the time zone files under which upcasters and hooks run. These are the old build's, as
    new_zone_rules.py explains. If it has recorded none, they are the new build's, since the
    system's files differ between replicas."""
    return _recorded_zone_files(old_build) or _recorded_zone_files(build)


def changed_zone_files(old_build: bytes, build: bytes) -> tuple[ZoneFiles, ZoneFiles] | None:
    """Return the time zone files of both builds if they differ, so that a stored datetime may come
    to mean another instant. Otherwise return None."""
    old, new = _recorded_zone_files(old_build), _recorded_zone_files(build)
    return (old, new) if old and new and old != new else None


def is_exact(state: State, build: bytes) -> bool:
    """Return whether the rules before and after this build guarantee that each live value is
    exactly what a snapshot would give back. Only then can an actor be copied instead of encoded."""
    return rules_of(state.build).hooks_keep_writes and rules_of(build).hooks_keep_writes


def resets_fields(app: App, old_rules: Rules, rules: Rules) -> bool:
    """Return whether the new rules let hooks overwrite `init=False` fields again. The state must
    then be converted even for the same App, or no snapshot could hold it."""
    goes_back = old_rules.hooks_keep_writes and not rules.hooks_keep_writes
    return goes_back and any("__has_computed__" in vars(a.cls) for a in app.actor_types.values())


def _without_keyless_actor(old: App, new: App, state: State) -> State:
    """Remove the made-up actor that hosts an App's standalone functions, if the new build has no
    functions. It has no fields, so nothing is lost."""
    unused = [
        id
        for id, actor in old.actor_types.items()
        if actor.is_keyless and id not in new.actor_types
    ]
    actors = {id: instances for id, instances in state.actors.items() if id not in unused}
    count = state.actors_count - sum(len(state.actors.get(id, ())) for id in unused)
    return attrs.evolve(state, actors=actors, actors_count=count)


def ids_with(new: App, old: App, state: State) -> dict[str, int]:
    """Return the log's table of ids as it will be once `new` is active."""
    return assign(state.ids, new.claims, old.claims if state.build else ())


def as_written(actor: ActorType, instances: Table[bytes, Any], state: State) -> Table[bytes, Any]:
    """Return the instances as a snapshot would hold them.

    A snapshot replaces a quarantined actor that cannot be serialized with a blank one. Other
    replicas may have restored such a snapshot, so this replica must convert the blank actor too.
    """
    stored = ActorCodec(actor)
    replaced = {
        key: actor.blank()
        for id, key in state.quarantined
        if id == actor.id
        and key in instances
        and not writer.survives_serialization(stored, instances[key])
    }
    return instances | replaced if replaced else instances
