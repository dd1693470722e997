"""Runs the inverses of upcasters on one actor that is a graph, so that an older build can load
it.

Suppose that a release has replaced `Order.total` by `Order.cents`, and is rolled back. The
inverse turns `cents` into `total`. It is code of the newer build, and needs that build's
objects. But the newer Order may have no room for `total`, so the result cannot be stored in the
object. The work therefore has two halves:

1. `invert` runs the inverses on a copy of the actor. It serializes the copy together with their
   results, which keeps the identity of every object that both refer to.
2. The older build loads those bytes, and `Downcasting` gives each object its result.

The live actor is only read.
"""

import decimal
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, override

from attrs import define, field

from ... import _native
from ...codec.integers import decode_any, encode
from ...declared.shapes import Shapes
from ...versions import Fields, Versions
from ..serializing.graph_format import Forms
from ..serializing.loading import renamed
from ..storable import kinds
from .object_graph import Anatomy, ObjectGraph
from .plain_fields import IsStored
from .upcasting import Upcasting

Results = list[tuple[object, Fields]]
"""Objects, each with the attributes that the inverses have returned for it."""


class Inverted(NamedTuple):
    """What the newer build hands to the older build for one actor."""

    root: list[Any]
    """The copy of the actor, the `Results`, and the actor's returned fields that hold objects."""
    classes: list[str]
    """The stored names of the classes in those results."""
    plain_fields: Fields | None
    """The actor's other returned fields; None if every inverse is for a class of objects."""
    reinterpreted: frozenset[str]
    """The attributes in which the inverses may separate a shared object."""


def invert(
    copy: object,
    plain_bodies: Mapping[str, bytes],
    versions: Versions,
    version: int,
    shapes: Shapes,
    forms: Forms,
    is_undeclared: Callable[[str], bool],
) -> Inverted:
    """Run the inverses down to `version`. `is_undeclared` tells which of the actor's fields hold
    undeclared values in the older build. Raises UpcastFailed.

    Each step undoes one version. Its inverse is either for the actor itself, and converts `fields`,
    or for a class of objects, and adds to `results`. The actor's inverses get the fields in
    `plain_bodies` as dicts and lists, and its other fields as objects. The *census* lists all
    objects of the copy (reference_census.c).
    """
    steps = range(version, versions.current)[::-1]
    anatomy, census = Anatomy(shapes), _native.Census(copy, forms)
    objects = {name: value for name, value in anatomy.attributes(copy) if name in versions.fields}
    fields = objects | {name: decode_any(body) for name, body in plain_bodies.items()}
    results: dict[int, tuple[object, Fields]] = {}
    with decimal.localcontext():  # Replicas convert in different orders and slices.
        for step in steps:
            cls = versions.class_upcast_from(step)
            if cls is None:
                fields = versions.lower_once(step, fields, objects.keys() - plain_bodies.keys())
                continue
            for instance, attributes in results.values():  # This inverse may read other objects.
                _show_attributes(instance, attributes)
            for instance in (each for each in census.entries() if issubclass(type(each), cls)):
                if id(instance) in results:
                    _, attributes = results[id(instance)]
                else:
                    attributes = dict(anatomy.attributes(instance))
                lowered = versions.lower_once(step, attributes, attributes.keys())
                results[id(instance)] = instance, lowered

    def holds_objects(name: str) -> bool:
        """Return whether a returned field has to be serialized with the copy, because it is
        undeclared or refers to one of the copy's objects."""
        if is_undeclared(name):
            return True
        graph = ObjectGraph([fields[name]], anatomy, is_opaque=census.has)
        return any(map(census.has, graph.values.values()))

    # A step without a class is an inverse of the actor itself. Only then are there returned fields,
    # which travel either with the copy (`linked`) or as plain values.
    has_own_step = not all(map(versions.class_upcast_from, steps))
    linked = {name: fields[name] for name in fields if has_own_step and holds_objects(name)}
    plain = {name: fields[name] for name in fields if has_own_step and name not in linked}
    classes = dict.fromkeys(type(instance) for instance, _ in results.values())
    return Inverted(
        root=[copy, [*results.values()], linked],
        classes=[*map(shapes.names.name_of, classes)],
        plain_fields=decode_any(encode(plain)) if has_own_step else None,
        reinterpreted=versions.reinterpreted_since(version),
    )


def _show_attributes(instance: object, attributes: Fields) -> None:
    """Give an object of the copy the attributes that it can take."""
    slots = kinds.slot_owners(type(instance))
    for name, value in attributes.items():
        if name in slots:
            object.__setattr__(instance, name, value)
        elif type(instance).__dictoffset__:
            object.__getattribute__(instance, "__dict__")[name] = value


@define(eq=False)
class Downcasting(Upcasting):
    """Gives the objects of a loaded actor the results of `invert`, in place of running upcasters."""

    results: Results = field(kw_only=True)
    fields: Fields = field(kw_only=True)
    """What the actor's own inverses have returned; empty if it has none."""
    restored: Fields = field(kw_only=True)
    """The values that the inverse of a migration has assigned to the actor's former fields."""
    reinterpreted: frozenset[str] = field(kw_only=True)

    @override
    def _reinterpreted(self) -> set[str]:
        return set(self.reinterpreted)

    @override
    def _upcast(self, is_stored: IsStored) -> None:
        """Give each object its result, and then the actor its own. An `Adaptation` fits the loaded
        objects of one class to the older build, and keeps each object with its attributes."""
        for instance, attributes in self.results:
            if adaptation := self._adaptations.get(id(instance)):  # Otherwise its class is gone.
                _, loaded_attributes = adaptation.objects[id(instance)]
                self._stored[id(instance)] = loaded_attributes
                names = renamed(attributes, adaptation.cls, adaptation.former, adaptation.new_names)
                adaptation.give(instance, dict(zip(names, attributes.values(), strict=True)))
        actor_adaptation = self._adaptations[id(self.instance)]
        if self.plain:
            self._lowered(self.plain)  # No upcaster gets the result, but `_raise` needs this step.
            self._raise(self.plain, self.fields, is_stored, actor_adaptation.former)
        _, actor_attributes = actor_adaptation.objects[id(self.instance)]
        actor_adaptation.give(self.instance, actor_attributes | self.restored)
