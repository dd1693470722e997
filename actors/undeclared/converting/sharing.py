"""Keeps a shared object shared, although upcasters rebuild it for each reference to it.

    cart.address is user.address  # True before the release.

If upcasters convert both attributes, each gets a new address, and a later change to one would no
longer show in the other.

A shared object is *displaced* if it has fewer references after the upcasters than before. Its
*successors* are the new objects that those references now lead to. Successors that are alike,
with the same classes and values at every depth, are *united*: all references get the same one.
If they differ, or cannot be told from other new objects, only the author knows what is meant.
The release is then refused, unless an upcaster names one of the attributes in `reinterprets`.

`Sharing` handles every case, by taking all objects apart before and after the upcasters.
`Replacements` handles the usual case at a fraction of that cost, and declines the rest.

An object's *parts* are the objects to which it refers directly, and it is their *holder*. A *label*
is a pair of a role and a name or key, and says where the holder keeps a part. An `ObjectGraph`
(object_graph.py) has these by `id`, and its `locations` count the references to each object.
`Anatomy.can_change` tells whether sharing matters for an object at all.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from functools import cached_property
from itertools import filterfalse
from typing import Any, NamedTuple

from ... import _native
from ...errors import UpcastFailed
from ...versions import Fields
from ..naming.names import SCALARS
from .object_graph import Anatomy, Label, ObjectGraph, Parts, Role

Attribute = tuple[str, str]
"""The name of a class, and the name of the attribute that leads to a shared object."""


class Succession(NamedTuple):
    """One reference to a shared object, and what it leads to after the upcasters."""

    holder: Any
    label: Label
    successor: Any


class Sharing:
    """The shared objects of one actor. Create this before the first upcaster runs."""

    def __init__(self, actor: object, anatomy: Anatomy) -> None:
        self._anatomy = anatomy
        self._before = before = ObjectGraph(actor, anatomy)
        self._shared = {
            identity: value
            for identity, value in before.values.items()
            if before.locations[identity] > 1 and anatomy.can_change(value)
        }

    def had(self, value: object) -> bool:
        """Return whether the actor held this value before the upcasters. Only values with parts
        count."""
        return id(value) in self._before.values

    def restore(
        self, reinterpreted: Collection[str], set_attribute: Callable[[Any, str, Any], None]
    ) -> None:
        """Unite the successors of each shared object. Raises UpcastFailed."""
        if not self._shared:
            return
        before, after = self._before, ObjectGraph(self._before.root, self._anatomy)
        displaced = [
            each for each in self._shared if after.locations[each] < before.locations[each]
        ]
        if not displaced:
            return
        successions, unexplained = self._successions(after)
        for identity in displaced:
            original, found = self._shared[identity], successions[identity]
            # All references are to get the same object, `united`. That is the original if the actor
            # still holds it, and otherwise its first successor.
            united = original if identity in after.values or not found else found[0].successor
            # A reference without a successor may simply have been deleted. But if a new object of
            # the same class has appeared elsewhere, that may be its successor.
            has_vanished = len(found) + after.locations[identity] < before.locations[identity]
            is_doubtful = has_vanished and type(original) in unexplained
            if is_doubtful or not all(self._can_become(each, united) for each in found):
                self._refuse_unless_named(original, reinterpreted)
                continue
            for holder, (role, name), successor in found:
                if successor is united:
                    continue
                if role is Role.ATTRIBUTE:
                    set_attribute(holder, name, united)
                else:
                    holder[name] = united

    def _successions(self, after: ObjectGraph) -> tuple[dict[int, list[Succession]], set[type]]:
        """Return the new successors of each shared object, and the classes of the new objects that
        succeed nothing. An old object that replaces another is no successor, since it has only
        moved."""
        before = self._before
        successions = defaultdict[int, list[Succession]](list)
        # Walk both graphs side by side. A pair has the ids of an old object and of the object that
        # stands for it now, which may be the same one.
        pairs = {(id(before.root), id(before.root))}
        waiting = [*pairs]
        for old_holder_id, new_holder_id in waiting:  # The list grows during the loop.
            for label, old_part in before.parts[old_holder_id].items():
                new_part = after.parts[new_holder_id].get(label)
                is_new = new_part is not None and id(new_part) not in before.values
                if is_new and id(old_part) in self._shared and self._anatomy.can_change(new_part):
                    holder = after.values[new_holder_id]
                    successions[id(old_part)].append(Succession(holder, label, new_part))
                # Go on with the new object that has replaced the part, or else with the part itself
                # if the actor still holds it anywhere.
                counterpart = new_part if is_new else old_part
                pair = id(old_part), id(counterpart)
                if id(counterpart) in after.values and pair not in pairs:
                    pairs.add(pair)
                    waiting.append(pair)
        new_ids = after.values.keys() - before.values.keys()
        unpaired_ids = new_ids - {new_id for _, new_id in pairs}
        return successions, {type(after.values[identity]) for identity in unpaired_ids}

    def _can_become(self, succession: Succession, united: object) -> bool:
        """Return whether a reference leads to `united` already, or can be made to without
        changing any value."""
        holder, (role, _), successor = succession
        is_settable = role is Role.ATTRIBUTE or (
            role is Role.ITEM and not isinstance(holder, tuple)
        )
        likeness = Likeness(united, self._anatomy)
        return successor is united or (is_settable and likeness.holds_for(successor))

    def _refuse_unless_named(self, original: object, reinterpreted: Collection[str]) -> None:
        """Raise UpcastFailed for a shared object that the upcasters separate, unless one of the
        attributes that lead to it is `reinterpreted`."""
        attributes = self._attributes_leading_to(original)
        full_names = [f"{owner}.{name}" for owner, name in attributes]
        short_names = [name for _, name in attributes]
        if any(name in reinterpreted for name in (*full_names, *short_names)):
            return
        kind = original.__class__.__name__
        raise UpcastFailed(
            f"one {kind} has several places, in {' and '.join(full_names)}, and an upcaster would "
            "separate them: give all of them the same result, or convert a class with "
            f'@upcast(..., of=ThatClass); to separate them, write reinterprets=["{full_names[0]}"]'
        )

    def _attributes_leading_to(self, original: object) -> list[Attribute]:
        """Return the nearest attribute above each reference that an object had."""
        before = self._before
        nearest: dict[int, Attribute] = {}
        found: dict[Attribute, None] = {}
        for identity, parts in before.parts.items():  # Each comes after one of its holders.
            owner = type(before.values[identity]).__name__
            for (role, name), part in parts.items():
                attribute = (owner, name) if role is Role.ATTRIBUTE else nearest[identity]
                nearest.setdefault(id(part), attribute)
                if part is original:
                    found[attribute] = None
        return [*found]


Change = tuple[object, str, object]
"""An attribute that held a shared object before the upcasters: its holder, its name and its new
value. The value is None if the attribute or its holder is gone."""


class Replacements:
    """The shared objects that upcasters have replaced or dropped in the attributes that they return.

    It needs only two *censuses*, which count the references to each object (reference_census.c),
    and each upcast object's attributes from before and after. If those attributes explain every
    reference that a shared object has lost, no other object needs a look.
    """

    def __init__(self, before: _native.Census, after: _native.Census, anatomy: Anatomy) -> None:
        self._before = before
        self._after = after
        self._anatomy = anatomy
        self._displaced = [
            (original, lost)
            for original, lost in before.displaced_in(after)
            if anatomy.can_change(original)
        ]
        """Each displaced object, with the number of references that it has lost."""

    def unite(
        self,
        upcast: Iterable[tuple[object, Fields, Fields]],
        set_attribute: Callable[[Any, str, Any], None],
    ) -> bool:
        """Unite the successors of each shared object, or return False if the case needs `Sharing`.
        `upcast` has each object that an upcaster got, with its attributes from before and after."""
        changes = self._changes_in(upcast)
        for original, lost in self._displaced:
            # `lost` counts the references that the original has lost. Decline unless the upcast
            # attributes account for all of them. Also decline if one has no successor while a new
            # object of the same class exists, which may be that successor.
            changed = changes[id(original)]
            found = [
                (holder, name, value)
                for holder, name, value in changed
                if self._is_successor(value)
            ]
            is_doubtful = len(found) < lost and type(original) in self._new_classes
            if is_doubtful or len(changed) != lost:
                return False
            if self._after.has(original) or not found:
                united = original
            else:
                _, _, united = found[0]  # The first successor.
            likeness = Likeness(united, self._anatomy)
            for holder, name, successor in found:
                if not likeness.holds_for(successor):
                    return False
                set_attribute(holder, name, united)
        return True

    def _changes_in(
        self, upcast: Iterable[tuple[object, Fields, Fields]]
    ) -> dict[int, list[Change]]:
        """Return the attributes that have lost a displaced object, by its `id`."""
        changes: dict[int, list[Change]] = {id(original): [] for original, _ in self._displaced}
        for holder, stored, returned in upcast:
            is_held = self._after.has(holder)
            for name, value in stored.items():
                new_value = returned.get(name) if is_held else None
                if new_value is not value and id(value) in changes:
                    changes[id(value)].append((holder, name, new_value))
        return changes

    def _is_successor(self, value: object) -> bool:
        is_new = self._after.has(value) and not self._before.has(value)
        return is_new and self._anatomy.can_change(value)

    @cached_property
    def _new_classes(self) -> set[type]:
        """The classes of the objects that the upcasters have created."""
        _root, *entries = self._after.entries()
        return {*map(type, filterfalse(self._before.has, entries))}


class Likeness:
    """Tells which objects are alike to one model, which is taken apart only once."""

    def __init__(self, model: object, anatomy: Anatomy) -> None:
        self._model = model
        self._anatomy = anatomy
        self._model_parts: dict[int, Parts] = {}

    def holds_for(self, candidate: object) -> bool:
        """Tell whether an object has the same classes and values as the model, at every depth."""
        return self._is_shallow_copy(candidate) or self._has_same_parts(candidate)

    @cached_property
    def _model_attributes(self) -> Fields | None:
        """The model's attributes; None if it holds anything else."""
        return self._anatomy.plain_attributes(self._model)

    def _is_shallow_copy(self, candidate: object) -> bool:
        """Tell whether an object's attributes hold the model's own objects, or equal scalars. An
        upcaster may make a million such successors, and this test is quicker than the general one."""
        expected = self._model_attributes
        if expected is None or type(candidate) is not type(self._model):
            return False
        found = self._anatomy.plain_attributes(candidate)
        if found is None or [*found] != [*expected]:
            return False
        for name, value in found.items():
            other = expected[name]
            is_scalar = type(value) is type(other) and type(value) in SCALARS
            if not (value is other or (is_scalar and value == other)):
                return False
        return True

    def _has_same_parts(self, candidate: object) -> bool:
        """Walk the candidate and the model side by side, and tell whether all their parts match.
        Sets are compared whole, since their members have no positions by which to pair them."""
        anatomy = self._anatomy
        seen: set[tuple[int, int]] = set()
        waiting: list[tuple[Any, Any]] = [(candidate, self._model)]
        for value, model_value in waiting:  # The list grows during the loop.
            if value is model_value or (id(value), id(model_value)) in seen:
                continue
            if type(value) is not type(model_value):
                return False
            if not anatomy.has_parts(value) or isinstance(value, set | frozenset):
                if value != model_value:
                    return False
                continue
            seen.add((id(value), id(model_value)))
            if id(model_value) not in self._model_parts:
                self._model_parts[id(model_value)] = anatomy.parts_of(model_value)
            parts, model_parts = anatomy.parts_of(value), self._model_parts[id(model_value)]
            if [*parts] != [*model_parts]:
                return False
            waiting += zip(parts.values(), model_parts.values(), strict=True)
        return True
