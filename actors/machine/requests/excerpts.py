"""Cuts one value out of an actor, for `leftfold state` with a path and for `leftfold set`.

Objects may refer to each other: if an item refers back to its container, following every reference
from the item would print the whole actor. So the *excerpt* of a value has only the
value and the objects that belong to it alone. An object that the actor also reaches without passing
through the value is a `$ref`:

    world.bank[7]  ->  {"$class": "Item", "id": 7, "container": {"$ref": "world"}}

Finding those objects takes one walk over the actor, in C. A value needs none if it refers only to
the objects on its own path.

codec/unfolding.py walks the value. For each object, it asks `_name` or `_identify` whether a text
stands in for that object, and passes a `Spot`, which says where the walk is. A *serial* is a number
that identifies a stored object on all replicas. An object *has an owner* if it is a mutable part of
an actor whose objects are tracked as a graph.
"""

from functools import cached_property
from typing import Any

from attrs import define

from ... import _native
from ...codec.json_values import STATE, to_plain
from ...codec.state_json import to_state
from ...codec.unfolding import Spot, Unfolding, may_be_in_graph, unfolded
from ...protocol.entry_rules import RUNNING_ENTRY
from ...system_messages.operator_requests import Step
from ...undeclared.serializing.codec import GraphCodec
from .places import Place, digest_of, path_text


@define(eq=False, slots=False)
class Excerpt:
    """The value at the end of a path into an actor."""

    graph_codec: GraphCodec
    path: list[Step]
    places: list[Place]
    """The location that each step of the path leads to. A location's `holder` is the object that
    contains it, so the first holder is the actor, and the last location has the value."""

    def to_state(self, values_max: int | None) -> Any:
        """Convert the excerpt to plain values, as `leftfold state` prints them. Raises TooManyValues."""
        place = self.places[-1]
        unfolding = Unfolding(path_text(self.path), self._name, values_max=values_max)
        tree = unfolding.of(place.value, place.type)
        # Without a mark such as `$ref`, the value is an ordinary tree, and is printed as one.
        return to_plain(tree, STATE) if unfolding.has_marks else to_state(place.value, place.type)

    def digest(self) -> bytes:
        """Hash the excerpt. The result is replicated, so no path or other wording is a part of it."""
        value = self.places[-1].value
        if RUNNING_ENTRY.rules.excerpts_compared and may_be_in_graph(value) and self._is_graph:
            return digest_of(unfolded(value, None, Unfolding(elsewhere=self._identify)))
        return digest_of(value)

    def _name(self, value: object, spot: Spot) -> str | None:
        """Return the text of the `$ref` that stands for an object outside of the excerpt, or None
        if the object belongs to the excerpt."""
        if not self._is_outside(value, spot):
            return None
        if id(value) in self._depths:
            return path_text(self.path[: self._depths[id(value)]])
        serial = _native.serial_of(value)
        return f"a shared {value.__class__.__qualname__}" + (f" #{serial}" if serial else "")

    def _identify(self, value: object, spot: Spot) -> str | None:
        """Return a text that identifies an object outside of the excerpt, or None if the object has
        to be compared by its content. That is the case inside the excerpt, and for an object
        without a serial, such as a list, unless it is on the path."""
        if not self._is_outside(value, spot):
            return None
        if value is self.places[0].holder:
            return "actor"
        if serial := _native.serial_of(value):
            return f"#{serial}"
        return f"step {self._depths[id(value)]}" if id(value) in self._depths else None

    def _is_outside(self, value: object, spot: Spot) -> bool:
        """Return whether the actor also reaches an object without passing through the excerpt's
        value."""
        is_root = spot.outer is None
        if is_root or not self._is_graph:
            return False
        return id(value) in self._depths or self._rest.has(value)

    @cached_property
    def _is_graph(self) -> bool:
        """Whether the actor has shared or undeclared objects. This is the same on all replicas,
        unlike whether the actor has an owner."""
        return self.graph_codec.is_needed(self.places[0].holder)

    @cached_property
    def _depths(self) -> dict[int, int]:
        """The objects on the path by `id`, each with the number of steps that lead to it."""
        return {id(place.holder): depth for depth, place in enumerate(self.places)}

    @cached_property
    def _rest(self) -> _native.Census:
        """The objects that the actor reaches without passing through the value. If the value has
        no owner, as a tuple has none, the walk stops at the nearest object around it that has."""
        inner_first = self.places[-1].value, *(place.holder for place in reversed(self.places))
        barrier = next(filter(_native.has_owner, inner_first))
        return self.graph_codec.census_without(self.places[0].holder, barrier)
