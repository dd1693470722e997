"""Keeps a shared object shared, although upcasters rebuild it for each reference to it.

    cart.address is user.address  # True before the release.

If upcasters convert both attributes, each gets a new address, and a later change to one would no
longer show in the other. A *successor* of an object is what one of its references leads to after
the upcasters. Successors that are alike become one object. If they differ, or cannot be told from
other new objects, only the author knows what is meant. The release is then refused, unless an
upcaster names one of the attributes in `reinterprets`.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from ...errors import UpcastFailed
from .object_graph import Anatomy, Label, ObjectGraph, Role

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
            kept = [original] if identity in after.values else []
            successors = [*kept, *(each.successor for each in found)]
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
        holder, (role, _), successor = succession
        is_settable = role is Role.ATTRIBUTE or (
            role is Role.ITEM and not isinstance(holder, tuple)
        )
        return successor is united or (is_settable and self._are_alike(successor, united))

    def _are_alike(self, first: object, second: object) -> bool:
        anatomy = self._anatomy
        seen = set[tuple[int, int]]()
        waiting = deque[tuple[Any, Any]]([(first, second)])
        while waiting:
            one, other = waiting.popleft()
            if one is other or (id(one), id(other)) in seen:
                continue
            if type(one) is not type(other):
                return False
            if not anatomy.has_parts(one) or isinstance(one, set | frozenset):
                if one != other:
                    return False
                continue
            seen.add((id(one), id(other)))
            parts, other_parts = anatomy.parts_of(one), anatomy.parts_of(other)
            if [*parts] != [*other_parts]:
                return False
            waiting += zip(parts.values(), other_parts.values(), strict=True)
        return True

    def _refuse_unless_named(self, original: object, reinterpreted: Collection[str]) -> None:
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
