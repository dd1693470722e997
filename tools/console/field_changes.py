"""Finds the fields that each step has changed, by comparing their fingerprints with the last ones.

The console's indexer uses this as it replays the log. A *step* is one command, timer or result, and
a field's *fingerprint* is its value as msgpack (values.py). The comparison itself is in C
(actors/machine/recording/field_changes.c). Encoding a field after every command must not cost more
than the command, so a field that grows beyond FIELD_BYTES_MAX is no longer recorded; the console
gets its values by replaying from a checkpoint instead (checkpoints.py).

A *change* is a field's new fingerprint at a step, where b"" means that the field is gone. A *touch*
says that a step has reached or changed an actor. Both are appended to flat lists: two values for a
touch (step, actor id), and four for a change (actor id, field, step, fingerprint).

A *graph* is an actor that has shared or undeclared objects, and any other actor is a *tree*.
`_native.has_owner` tells whether an actor is a graph, and `_native.count_owned` is 0 if none is.
EXISTS, TOUCHED and GRAPH are pseudo-fields, which are recorded like real ones (index_files.py).
"""

from collections.abc import Callable, Container, Iterable
from functools import partial
from typing import Any, NamedTuple

import attrs
from attrs import define, field

from ...actors import _native
from ...actors.codec.integers import encode_64_bits
from ...actors.codec.unions import TaggedUnion
from ...actors.machine.machine import Machine
from ...actors.machine.recording.change_log import OBSERVED_MAX
from ...actors.protocol.entry_rules import RUNNING_ENTRY
from ..objects.values import Values
from .index_files import EXISTS, GRAPH, TOUCHED
from .index_writer import Rows
from .object_texts import ObjectTexts
from .ordering import rank_of_key
from .values import encode_preview, fingerprint, label_of

FIELD_BYTES_MAX = 1_024

Actor = tuple[int, bytes]
"""The id of an actor's type, and its encoded key."""
Known = tuple[int, dict[str, bytes | None]]
"""An actor's id in the index, and its fields as they were last recorded."""
Described = tuple[Callable[[bytes], object], tuple[str, ...], Callable[[Any], bytes]] | None
"""What is needed to record an actor type: a function that finds an instance, the names of its
fields, and a function that gives the `fingerprint` of a value or else raises. It is None for the
keyless actor type that stands in for the app's plain functions, and has no state.
"""


class Recording(NamedTuple):
    """The state of the comparison in C. That code calls `add_type` and `add_actor` for keys that
    `types` and `known` lack, and appends to `touches` and `changes`.
    """

    types: dict[int, Described]
    add_type: Callable[[int], Described]
    known: dict[Actor, Known]
    add_actor: Callable[[Actor], Known]
    fingerprint: Callable[[object], bytes]
    touches: list[int]
    changes: list[Any]
    bytes_max: int = FIELD_BYTES_MAX
    exists: str = EXISTS
    touched: str = TOUCHED


@define(eq=False)
class FieldChanges:
    """Follows a machine, and adds the actors, fields, touches and changes that it sees to
    `rows`."""

    machine: Machine
    position: memoryview
    """The machine's current position: the index of the entry, and the ordinal of the step."""
    rows: Rows
    first_step: int | None = field(default=None, init=False)
    """The number of the current entry's first step. A change belongs to that step plus its ordinal
    in the entry. While it is None, nothing is recorded.
    """
    _changed: set[Actor] = field(factory=set[Actor], init=False)
    _type_names: dict[int, str] = field(factory=dict[int, str], init=False)
    """The names under which the known actors are in the index."""
    _ids: dict[tuple[str, str], int] = field(factory=dict[tuple[str, str], int], init=False)
    """The id of each actor in the index, by the name of its type and the label of its key."""
    _graphs: set[int] = field(factory=set[int], init=False)
    """The ids of the actors that have been recorded as GRAPH."""
    _recording: Recording = field(init=False)

    def __attrs_post_init__(self) -> None:
        touches, changes = self.rows.touches, self.rows.changes
        self._recording = Recording(
            {}, self._add_type, {}, self._add_actor, fingerprint, touches, changes
        )
        self.machine.follow_changes(self._changed, self.record_changed)

    def record_changed(self) -> None:
        """Compare the actors that the step which has just ended may have changed. If the step
        failed, those are the actors that it reached.
        """
        changed = self._changed
        if changed and self.first_step is not None:
            step = self.first_step + self.position[1]
            # The last argument makes each actor count as touched, even if no field differs.
            _native.compare_actors(self._recording, changed, step, True)
            self._note_graphs(changed, step)
            if len(changed) >= OBSERVED_MAX:  # The machine has left out the rest.
                self.record_all(step, besides=changed)
        changed.clear()

    def record_all(self, step: int, besides: Container[Actor] = ()) -> None:
        """Compare every actor except those in `besides`. The actors of a renamed type are recorded
        as deleted under the old name, and created under the new.
        """
        self._recording.types.clear()
        types, actors = self.machine.app.actor_types, self.machine.state.actors
        known = self._recording.known
        type_names = {id: actor_type.name for id, actor_type in types.items()}
        fields = {
            id: {EXISTS, *attrs.fields_dict(actor_type.cls)} for id, actor_type in types.items()
        }
        # First record what a release has removed: all fields of an actor whose type is renamed or
        # gone, and otherwise the fields that its class no longer has.
        for actor, (actor_id, recorded) in [*known.items()]:
            type_id, _ = actor
            if type_names.get(type_id) != self._type_names[type_id]:
                del known[actor]
                self._remove(actor_id, recorded, [*recorded], step)
            elif removed := recorded.keys() - fields[type_id]:
                self._remove(actor_id, recorded, [*removed], step)
        self._type_names = type_names
        existing = ((id, key) for id in types for key in actors.get(id, ()))
        compared = [actor for actor in dict.fromkeys((*known, *existing)) if actor not in besides]
        # The index has only previews of a graph's fields, so a change inside one of its objects may
        # not show. Every graph therefore counts as touched.
        candidates = compared if _native.count_owned() else ()
        graphs = {
            (id, key): None for id, key in candidates if _native.has_owner(actors[id].get(key))
        }
        trees = [actor for actor in compared if actor not in graphs]
        _native.compare_actors(self._recording, trees, step, False)
        _native.compare_actors(self._recording, graphs, step, True)
        self._note_graphs(graphs, step)

    def _note_graphs(self, actors: Iterable[Actor], step: int) -> None:
        """Record the pseudo-field GRAPH for each of these actors that now has shared or undeclared
        objects for the first time. Its value is msgpack's true.
        """
        instances, known = self.machine.state.actors, self._recording.known
        if not _native.count_owned():
            return
        for actor in actors:
            if actor not in known:
                continue
            actor_id, _ = known[actor]
            if actor_id in self._graphs:
                continue
            type_id, key = actor
            if _native.has_owner(instances[type_id].get(key)):
                self._graphs.add(actor_id)
                self.rows.changes += actor_id, GRAPH, step, b"\xc3"

    def _remove(self, id: int, last: dict[str, bytes | None], names: list[str], step: int) -> None:
        """Record that these fields of an actor are gone."""
        for name in names:
            if last.pop(name) != b"":
                self.rows.changes += id, name, step, b""
                self.rows.touches += step, id

    def _add_type(self, type_id: int) -> Described:
        """Add an actor type's fields to the index, and choose how their values are encoded."""
        actor, described = self.machine.app.actor_types[type_id], None
        if not actor.is_keyless:
            names = tuple(attrs.fields_dict(actor.cls))
            for name in names:
                self.rows.fields += actor.name, name
            # The plain encoder is enough unless unions or sets have to be marked.
            needs_marks = TaggedUnion.exists or RUNNING_ENTRY.sorts_sets
            encode = fingerprint if needs_marks else encode_64_bits
            if actor.graph_codec.is_always:  # The type may hold undeclared objects.
                encode = partial(_encode_field, ObjectTexts(Values(self.machine.app)))
            described = self.machine.state.actors[type_id].get, names, encode
        self._recording.types[type_id] = described
        return described

    def _add_actor(self, actor: Actor) -> Known:
        """Give an actor its id and its row in the index."""
        type_id, encoded_key = actor
        actor_type = self.machine.app.actor_types[type_id]
        key = self.machine.app.decode_key(type_id, encoded_key)
        type_name, label = self._type_names[type_id], label_of(key)
        # The actor may have an id already, if the rollback of a release has restored a type's name.
        id = self._ids.setdefault((type_name, label), len(self._ids) + 1)
        self._recording.known[actor] = known = id, dict[str, bytes | None]()
        self.rows.actors += id, type_name, label, rank_of_key(key, label, actor_type.has_text_keys)
        return known


def _encode_field(texts: ObjectTexts, value: object) -> bytes:
    """Encode a field of an actor that may hold undeclared objects, as a short preview. For a large
    container, return enough bytes that the field counts as too large for the index.
    """
    if not texts.values.has_parts(value):
        return fingerprint(value)
    texts.has_met_large = False
    text = texts.text(value)
    return bytes(FIELD_BYTES_MAX + 1) if texts.has_met_large else encode_preview(text)
