"""Frees the previous build's actors and indexes after a release, a slice at a time. To free them
all at once would make clients wait."""

from collections.abc import Iterable
from typing import Any

from attrs import Factory, define

from ... import _native
from ...codec.records import holds_undeclared
from .findings import Instances
from .slice_sizes import HUGE_VALUES, VALUES_PER_ACTOR, cost_of


@define(eq=False)
class Leftovers:
    """Actors and indexes that nothing uses any more."""

    _waiting: list[tuple[Instances, Iterable[_native.Index]]] = Factory(
        list[tuple[Instances, Iterable[_native.Index]]]
    )
    _dismantled: list[Any] = Factory(list[Any])
    """What remains of a *huge* actor, which has too many objects to be freed in one slice, and is
    taken apart over several (undeclared/converting/dismantling.c)."""

    def __bool__(self) -> bool:
        return bool(self._waiting or self._dismantled)

    def add(self, instances: Instances, their_indexes: Iterable[_native.Index]) -> None:
        """Queue these actors, and the indexes that refer to them, to be freed."""
        self._waiting.append((instances, their_indexes))

    def free(self, count: int) -> bool:
        """Free up to `count` actors, where a large actor counts as several.

        Their objects are moved to the youngest generation, so that its next collection frees their
        cycles. Return True once a huge actor is gone, since it may have left cycles that only a
        search can find (machine/dropped_cycles.py).
        """
        if self._dismantled:
            _native.dismantle(self._dismantled, count * VALUES_PER_ACTOR)
            return not self._dismantled
        instances, their_indexes = self._waiting[-1]
        keys: list[bytes] = []
        is_huge = False
        for key in _native.keys_after(instances, None, count):
            keys.append(key)
            objects_count = _native.make_young(instances[key], HUGE_VALUES)
            is_huge = objects_count == HUGE_VALUES
            count -= cost_of(objects_count)
            if count <= 0 or is_huge:
                break
        # Take apart only an actor with undeclared values. Any other may share its containers with
        # the new build's actor.
        if is_huge and holds_undeclared(instances[keys[-1]].__class__):
            self._dismantled.append(instances[keys[-1]])
        batch = Instances()
        batch.extend(keys, map(instances.pop, keys))
        for index in their_indexes:
            index.update(batch, False)  # This removes their entries.
        if not instances:
            self._waiting.pop()
        return is_huge and not self._dismantled
