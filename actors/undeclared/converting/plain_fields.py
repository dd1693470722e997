"""Gives the upcaster of an actor its declared fields as plain values, even if the actor is a
graph.

An upcaster is written for dicts and lists, which is what an actor that is stored as a tree
decodes to:

    fields["address"]["city"]  # Not `fields["address"].city`.

An actor of the same class is stored as a graph while it shares a record, and a graph decodes to
objects. The upcaster should not have to handle both forms. So it gets plain values from all
actors of a version, whatever fields the class gains later. It gets objects only for a field with
an undeclared location, and for a field that has no plain form because it holds a cycle, a very
long chain, or an instance of a subclass.

To *lower* a field is to turn it into plain values, and to *raise* it is to turn it back. A
location is *undeclared* if no annotation fixes the type of its value, and `shapes.holds_undeclared` tells
whether a field has such a location. A *record* is an instance of a dataclass or a similar class.

`plain_bodies` runs first, and encodes the fields that have a plain form. `PlainFields.lowered` then
decodes them for the upcasters, and `PlainFields.raised` takes their result. Each returned field
gets its loaded objects back, or is decoded to its declared type, or stays as it was returned.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from functools import cache
from typing import Any, get_type_hints

from attrs import Factory, define

from ...codec.integers import decode_any, encode
from ...codec.records import is_record
from ...declared.shapes import Shapes
from ...fields.hooks import state_decoder
from ...versions import Fields
from ..naming.names import MISSING, SCALARS
from ..storable import kinds
from .object_graph import Anatomy, ObjectGraph

DEPTH_MAX = 500
"""The greatest depth of a field that still has a plain form."""
REPEATS_MAX = 64
"""The factor by which a field may grow when its shared objects are written out as a tree. This
limit and DEPTH_MAX are replicated state."""
PLAIN = frozenset((*SCALARS, datetime, list, dict))
ENCODING_ERRORS = (TypeError, ValueError, OverflowError, AttributeError)
IsStored = Callable[[object], bool]
"""Whether the actor had an object before its upcasters ran."""


def plain_bodies(actor: object, shapes: Shapes, *, is_tree: bool) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the bytes of each field that has a plain form."""
    cls = type(actor)
    for name in kinds.stored_fields(cls):
        value = getattr(actor, name, MISSING)
        if value is MISSING or shapes.holds_undeclared(cls, name):
            continue
        if is_tree or _can_be_tree(value, shapes, cls):
            with suppress(*ENCODING_ERRORS):  # Without its own build, it may not fit its class.
                yield name, encode(value)


def _has_subclass(graph: ObjectGraph, shapes: Shapes, actor: type) -> bool:
    """Return whether a value holds an instance of a subclass of a declared class."""
    bases = (base for cls in {*map(type, graph.values.values())} for base in cls.__mro__[1:])
    return shapes.may_hold_undeclared(actor) and any(base in shapes.classes for base in bases)


def _count_stored_references(graph: ObjectGraph, shapes: Shapes) -> int:
    """Count the references as a restored replica has them, where each reference to a value without
    identity has its own copy."""
    count = 1  # The reference to the root.
    seen = set[int]()
    waiting = [graph.root]
    while waiting:
        for part in graph.parts[id(waiting.pop())].values():
            count += 1
            if id(part) not in seen or _lacks_identity(part.__class__, shapes):
                seen.add(id(part))
                waiting.append(part)
    return count


def _lacks_identity(cls: type, shapes: Shapes) -> bool:
    """Return whether a class's instances have no identity, so that a snapshot never shares one."""
    if cls in shapes.classes:
        return not shapes.has_identity(cls)
    return issubclass(cls, tuple | frozenset)


def _can_be_tree(value: object, shapes: Shapes, actor: type) -> bool:
    """Return whether a value has a plain form within the two limits. This walks it level by
    level, as if each reference had its own copy, so a cycle runs into one of them."""
    graph = ObjectGraph([value], Anatomy(shapes))
    if _has_subclass(graph, shapes, actor):
        return False
    level = [graph.root]
    references_left = REPEATS_MAX * _count_stored_references(graph, shapes)
    for _ in range(DEPTH_MAX):
        references_left -= sum(len(graph.parts[id(holder)]) for holder in level)
        if references_left < 0 or not level:
            break
        level = [part for holder in level for part in graph.parts[id(holder)].values()]
    return not level


@define(eq=False)
class PlainFields:
    """The declared fields of one actor, on their way through its upcasters."""

    shapes: Shapes
    actor: type
    decoder_of: Callable[[str], Callable[[bytes], object]]
    bodies: dict[str, bytes]
    """The encoded fields, by the name under which each was stored."""
    is_tree: bool
    """Whether the former build would have written this actor as a tree."""
    replaced: Fields = Factory(dict[str, Any])
    """The stored values of the fields whose objects are not kept."""
    decoded: Fields = Factory(dict[str, Any])
    """What the upcasters have returned for the fields that were decoded."""
    _objects: Fields = Factory(dict[str, Any])
    """The fields as they were loaded, by their stored names."""

    @property
    def stored_names(self) -> list[str]:
        """The stored names of all fields, once `lowered` has run."""
        return [*self._objects]

    def lowered(self, fields: Fields) -> Fields:
        """Return the stored fields in the form in which the first upcaster gets them."""
        self._objects = fields
        # Decode twice: the upcasters may change their copy in place, and `replaced` must keep the
        # stored values for comparison.
        self.replaced = {name: decode_any(body) for name, body in self.bodies.items()}
        return fields | {name: decode_any(body) for name, body in self.bodies.items()}

    def raised(
        self, result: Fields, new_names: list[str], anatomy: Anatomy, is_stored: IsStored
    ) -> Fields:
        """Turn the last upcaster's result back into objects, and give its fields the
        `new_names`."""
        # The counts take a walk through the whole result, so they are made only on demand.
        reference_counts = cache(lambda: ObjectGraph(result, anatomy).locations)
        raised: Fields = {}
        for (name, value), field in zip(result.items(), new_names, strict=True):
            raised[field] = value
            if name in self.replaced and self._keeps_objects(name, field, value):
                del self.replaced[name]
                raised[field] = self._objects[name]
            elif self._needs_decoder(field, value, anatomy, is_stored, reference_counts):
                self.decoded[name] = value
                raised[field] = self.decoder_of(field)(encode(value))
        return raised

    def _keeps_objects(self, name: str, field: str, value: object) -> bool:
        """Tell whether a field keeps its loaded objects, because the upcasters have left it alone.

        `name` is the field's stored name, and `field` its new one. A declared field of an actor
        that was a tree never keeps its objects: it is decoded, as it would be in a tree.
        """
        is_declared = self._is_field(field) and not self.shapes.holds_undeclared(self.actor, field)
        with suppress(*ENCODING_ERRORS):
            is_untouched = encode(value) == encode(self.replaced[name])
            return is_untouched and not (self.is_tree and is_declared)
        return False

    def _is_field(self, name: str) -> bool:
        return name in kinds.stored_fields(self.actor)

    def _needs_decoder(
        self,
        field: str,
        value: object,
        anatomy: Anatomy,
        is_stored: IsStored,
        reference_counts: Callable[[], Counter[int]],
    ) -> bool:
        """Tell whether a returned field should be decoded, which turns its dicts into records.
        Decoding would also copy objects and forget their classes, so it is skipped where that
        matters."""
        if not self._is_field(field):
            return False
        graph = ObjectGraph([value], anatomy, is_stored)
        _, *nested = graph.values.values()  # The first is the list around the value.
        # A copy of an object that the actor already had would lose its other references.
        if any(map(is_stored, nested)):
            return False
        # A field with an undeclared location is decoded only if it is all plain values, and nothing
        # in it is shared.
        if self.shapes.holds_undeclared(self.actor, field):
            parts = (
                part for each in graph.values.values() for part in anatomy.parts_of(each).values()
            )
            is_plain = PLAIN.issuperset(map(type, parts))
            return is_plain and not any(reference_counts()[id(each)] > 1 for each in nested)
        # A declared field is decoded, unless that would lose a subclass or separate a shared
        # record. Sharing does not count in an actor that was a tree.
        records = (
            each for each in nested if is_record(each.__class__) and anatomy.can_change(each)
        )
        shares_records = any(reference_counts()[id(each)] > 1 for each in records)
        is_copy_wrong = shares_records and not self.is_tree
        return not (is_copy_wrong or _has_subclass(graph, self.shapes, self.actor))


def field_decoder(actor: type, field: str) -> Callable[[bytes], object]:
    """Return the decoder for the plain value of one field."""
    return state_decoder(get_type_hints(actor, include_extras=True)[field])
