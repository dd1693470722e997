"""Migrates the state from one build of an App to another. The result equals a snapshot written by
the old build and restored by the new one.

Clients wait meanwhile, so whatever both builds store identically is reused unchanged: sessions,
events, and the fields of actors that hold plain values. All other actors are written and read as in
a snapshot: their classes have upcasters, or fields of classes that the application defines.

If the new code cannot read the state, the migration fails and nothing changes.
"""

from contextlib import suppress
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import attrs

from ... import _native
from ...app import App
from ...codec.message_codec import is_bare
from ...indexes import indexes
from ...limits import Limits
from ...machine_state.state import State
from ...protocol.assigned_ids import assign
from ...protocol.build_record import BuildRecord
from ...protocol.rules import FIRST, Rules
from ...schema.routes import ActorType
from ...snapshot import reader, writer
from ...snapshot.actor_codec import ActorCodec
from ...table import Table, dict_hint
from .. import adoption

PLAIN = (int, float, str, bytes, bool, NoneType)
CONTAINERS = (list, dict, tuple, Union, UnionType)
FIELDS_MAX = 64

Field = tuple[str, bool, object]
"""A field of the new class: its name, whether the old class has it too, and if not, its value."""


def convert(
    old: App, new: App, state: State, limits: Limits, seed: int, build: bytes = b""
) -> State:
    """The state as `new` reads it, by the rules in the record `build`, if one is given. Raises
    ActorsError if that is not possible."""
    ids = ids_with(new, old, state)
    new = new.numbered(ids)
    build_before = BuildRecord.read(state.build)
    if build_before is not None and Rules(build_before.rules).functions_removable:
        state = _without_unused_host(old, new, state)
    reader.check_fits(new, writer.header(old, state, seed))
    moved: dict[int, Table[bytes, Any]] = {}
    for id, instances in state.actors.items():
        if not instances:
            continue
        before, after = old.actor_types[id], new.actor_types[id]
        fields = shared_fields(before, after)
        if fields is not None:
            written = as_written(before, instances, state)
            with suppress(
                AttributeError
            ):  # A handler deleted a field, and the writer leaves it out.
                moved[id] = _native.convert_instances(written, before.cls, after.cls, fields)
    rest = attrs.evolve(
        state,
        sessions=writer.empty(limits).sessions,
        events=writer.empty(limits).events,
        receipts=writer.empty(limits).receipts,
        actors={
            id: Table[bytes, Any]() if id in moved else written
            for id, written in state.actors.items()
        },
        build=build or state.build,
        ids=ids,
    )
    chunk_bytes = limits.snapshot_chunk_bytes
    chunks = writer.write(old, rest, seed, chunk_bytes=chunk_bytes, verify=False)
    _, converted = reader.read(new, limits, seed, chunks, is_upgrade=True)
    adoption.adopt_upgraded(new, converted)
    converted.sessions, converted.events = state.sessions, state.events
    converted.receipts, converted.writer_python = state.receipts, state.writer_python
    converted.actors |= moved
    converted.actors_count = state.actors_count
    for actor in new.actor_types.values():
        indexes.build(actor, converted, Rules(FIRST), checks=True)  # Only the declared can fail.
    return converted


def resets_fields(app: App, rules_before: int, rules: int) -> bool:
    """Whether hooks get their way again with `init=False` fields. The state must then be converted
    even for the same App, or no snapshot could hold it."""
    goes_back = Rules(rules_before).hooks_keep_writes and not Rules(rules).hooks_keep_writes
    return goes_back and any("__has_computed__" in vars(a.cls) for a in app.actor_types.values())


def _without_unused_host(old: App, new: App, state: State) -> State:
    """The stand-in actor of functions has no fields, so it can go when the last of them does."""
    unused = [
        id
        for id, actor in old.actor_types.items()
        if actor.is_keyless and id not in new.actor_types
    ]
    actors = {id: instances for id, instances in state.actors.items() if id not in unused}
    count = state.actors_count - sum(len(state.actors.get(id, ())) for id in unused)
    return attrs.evolve(state, actors=actors, actors_count=count)


def ids_with(new: App, old: App, state: State) -> dict[str, int]:
    """The log's table of ids once this App is active."""
    return assign(state.ids, new.claims, old.claims if state.build else ())


def as_written(actor: ActorType, instances: Table[bytes, Any], state: State) -> Table[bytes, Any]:
    """The instances as a snapshot holds them: a quarantined one that would not survive
    serialization is replaced by a new one. Other replicas may have restored such a snapshot."""
    stored = ActorCodec(actor)
    replaced = {
        key: actor.blank()
        for id, key in state.quarantined
        if id == actor.id
        and key in instances
        and not writer.survives_serialization(stored, instances[key])
    }
    return instances | replaced if replaced else instances


def shared_fields(old: ActorType, new: ActorType) -> tuple[Field, ...] | None:
    """The fields of the new class if all the old one's values can be reused unchanged, else
    None."""
    same_key = old.key is new.key
    if not same_key or old.version != new.version or not is_bare(old.cls) or not is_bare(new.cls):
        return None
    before = get_type_hints(old.cls, include_extras=True)
    after = get_type_hints(new.cls, include_extras=True)
    kept = {field.name for field in attrs.fields(old.cls)}
    fields: list[Field] = []
    for field in attrs.fields(new.cls):
        name = field.name
        if name in kept:
            if before.get(name) != after.get(name) or not is_plain(after.get(name)):
                return None
            fields.append((name, True, None))
        elif type(field.default) in PLAIN:
            fields.append((name, False, field.default))
        else:
            return None
    is_lossless = kept <= {name for name, _, _ in fields}
    return tuple(fields) if is_lossless and len(fields) <= FIELDS_MAX else None


def is_plain(hint: Any) -> bool:
    """Whether a field of this type holds any value of it, and no instance of an application's class."""
    hint = dict_hint(hint) or hint
    if get_origin(hint) in CONTAINERS:
        return all(part is Ellipsis or is_plain(part) for part in get_args(hint))
    return hint in PLAIN or hint in CONTAINERS
