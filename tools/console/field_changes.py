"""Finds the fields that each step has changed, by comparing their fingerprints with the last ones.

The console's indexer uses this as it replays the log. A *step* is one command, timer or result, and
a field's *fingerprint* is its value as msgpack (values.py). The comparison itself is in C
(actors/machine/recording/field_changes.c). Encoding a field after every command must not cost more
than the command, so a field that grows beyond FIELD_BYTES_MAX is no longer recorded; the console
gets its values by replaying from a checkpoint instead (checkpoints.py).

A *change* is a field's new fingerprint at a step, where b"" means that the field is gone. A *touch*
says that a step has reached or changed an actor. Both are appended to flat lists: two values for a
touch (step, actor id), and four for a change (actor id, field, step, fingerprint).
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
    """The machine's current position."""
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
        known, names = self._recording.known, {id: actor.name for id, actor in types.items()}
        fields = {id: {EXISTS, *attrs.fields_dict(actor.cls)} for id, actor in types.items()}
        # First record what a release has removed: all fields of an actor whose type is renamed or
        # gone, and otherwise the fields that its class no longer has.
        for actor, (id, last) in [*known.items()]:
            if names.get(actor[0]) != self._type_names[actor[0]]:
                del known[actor]
                self._remove(id, last, [*last], step)
            elif removed := last.keys() - fields[actor[0]]:
                self._remove(id, last, [*removed], step)
        self._type_names = names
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
        for actor in actors if _native.count_owned() else ():
            if actor not in known or (id := known[actor][0]) in self._graphs:
                continue
            if _native.has_owner(instances[actor[0]].get(actor[1])):
                self._graphs.add(id)
                self.rows.changes += id, GRAPH, step, b"\xc3"

    def _remove(self, id: int, last: dict[str, bytes | None], names: list[str], step: int) -> None:
        """Record that these fields of an actor are gone."""
        for name in names:
            if last.pop(name) != b"":
                self.rows.changes += id, name, step, b""
                self.rows.touches += step, id

    def _add_type(self, type_id: int) -> Described:
        actor, described = self.machine.app.actor_types[type_id], None
        if not actor.is_keyless:
            names = tuple(attrs.fields_dict(actor.cls))
            self.rows.fields += [part for name in names for part in (actor.name, name)]
            is_direct = not (TaggedUnion.exists or RUNNING_ENTRY.sorts_sets)
            encode = encode_64_bits if is_direct else fingerprint
            if actor.graph_codec.is_always:
                encode = partial(_encode_field, ObjectTexts(Values(self.machine.app)))
            described = self.machine.state.actors[type_id].get, names, encode
        self._recording.types[type_id] = described
        return described

    def _add_actor(self, actor: Actor) -> Known:
        actor_type, key = (
            self.machine.app.actor_types[actor[0]],
            self.machine.app.decode_key(*actor),
        )
        name = self._type_names[actor[0]], label_of(key)
        id = self._ids.setdefault(name, len(self._ids) + 1)  # A rollback brings a name back.
        self._recording.known[actor] = known = id, dict[str, bytes | None]()
        self.rows.actors += id, *name, rank_of_key(key, name[1], actor_type.has_text_keys)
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
