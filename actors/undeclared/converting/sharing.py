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
            # All references are to get `successors[0]`. That is the original if the actor still
            # holds it, and otherwise its first successor.
            kept = [original] if identity in after.values else []
            successors = [*kept, *(each.successor for each in found)]
            # A reference without a successor may simply have been deleted. But if a new object of
            # the same class has appeared elsewhere, that may be its successor.
            has_vanished = len(found) + after.locations[identity] < before.locations[identity]
            is_doubtful = has_vanished and type(original) in unexplained
            if is_doubtful or not all(self._can_become(each, successors[0]) for each in found):
                self._refuse_unless_named(original, reinterpreted)
                continue
            for holder, (role, name), successor in found:
                if successor is successors[0]:
                    continue
                if role is Role.ATTRIBUTE:
                    set_attribute(holder, name, successors[0])
                else:
                    holder[name] = successors[0]

    def _successions(self, after: ObjectGraph) -> tuple[dict[int, list[Succession]], set[type]]:
        """Return the new successors of each shared object, and the classes of the new objects that
        succeed nothing. An old object that replaces another is no successor, since it has only
        moved."""
        before = self._before
        successions = defaultdict[int, list[Succession]](list)
        # Walk both graphs side by side. A pair has the ids of an old object and of the object that
        # has its place now, which may be the same one.
        pairs = {(id(before.root), id(before.root))}
        waiting = [*pairs]
        for old, new in waiting:  # The list grows during the loop.
            for label, part in before.parts[old].items():
                now = after.parts[new].get(label)
                is_new = now is not None and id(now) not in before.values
                if is_new and id(part) in self._shared and self._anatomy.can_change(now):
                    successions[id(part)].append(Succession(after.values[new], label, now))
                heir = now if is_new else part
                if id(heir) in after.values and (id(part), id(heir)) not in pairs:
                    pairs.add((id(part), id(heir)))
                    waiting.append((id(part), id(heir)))
        others = after.values.keys() - before.values.keys() - {new for _, new in pairs}
        return successions, {type(after.values[each]) for each in others}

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
        if any(each in reinterpreted for each in (*full_names, *(name for _, name in attributes))):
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

    It needs only the counts of references, and each upcast object's attributes from before and after.
    If those explain every reference that a shared object has lost, no other object needs a look."""

    def __init__(self, before: _native.Census, after: _native.Census, anatomy: Anatomy) -> None:
        self._before = before
        self._after = after
        self._anatomy = anatomy
        self._displaced = [
            each for each in before.displaced_in(after) if anatomy.can_change(each[0])
        ]

    def unite(
        self,
        upcast: Iterable[tuple[object, Fields, Fields]],
        set_attribute: Callable[[Any, str, Any], None],
    ) -> bool:
        """Unite the successors of each shared object, or return False if that takes `Sharing`. `upcast`
        has each object that an upcaster got, with its attributes from before and after."""
        changes = self._changes_in(upcast)
        for original, lost in self._displaced:
            # `lost` counts the references that the original has lost. Decline unless the upcast
            # attributes account for all of them. Also decline if one has no successor while a new
            # object of the same class exists, which may be that successor.
            found = [each for each in changes[id(original)] if self._is_successor(each[2])]
            is_doubtful = len(found) < lost and type(original) in self._new_classes
            if is_doubtful or len(changes[id(original)]) != lost:
                return False
            united = original if self._after.has(original) or not found else found[0][2]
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
                now = returned.get(name) if is_held else None
                if now is not value and (found := changes.get(id(value))) is not None:
                    found.append((holder, name, now))
        return changes

    def _is_successor(self, value: object) -> bool:
        is_new = self._after.has(value) and not self._before.has(value)
        return is_new and self._anatomy.can_change(value)

    @cached_property
    def _new_classes(self) -> set[type]:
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
        anatomy = self._anatomy
        seen: set[tuple[int, int]] = set()
        waiting: list[tuple[Any, Any]] = [(candidate, self._model)]
        for one, other in waiting:  # The list grows during the loop.
            if one is other or (id(one), id(other)) in seen:
                continue
            if type(one) is not type(other):
                return False
            if not anatomy.has_parts(one) or isinstance(one, set | frozenset):
                if one != other:
                    return False
                continue
            seen.add((id(one), id(other)))
            if id(other) not in self._model_parts:
                self._model_parts[id(other)] = anatomy.parts_of(other)
            parts, other_parts = anatomy.parts_of(one), self._model_parts[id(other)]
            if [*parts] != [*other_parts]:
                return False
            waiting += zip(parts.values(), other_parts.values(), strict=True)
        return True
