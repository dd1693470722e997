"""Finds the timers of effects, and keeps the effects that are ready in queues which take turns.

Each group has a queue, and so may a receiver that was paused (effect_groups.py). No step takes longer
with more effects or groups, and unlike dicts, Tables grow without a pause.

The index is not state: timers.py keeps it in sync with the timers. A replica that has restored a
snapshot has its queues in another order, so only queries may depend on them.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import chain, islice, zip_longest
from typing import TypeVar

from attrs import Factory, define

from ..table import Table
from .effect_groups import group_in, group_of, receiver_of
from .pending_effects import FINISHED, READY, PendingEffect

T = TypeVar("T")
Queues = Table[str, Table[str, None]]
"""The keys of effects, by the name of their queue."""

FULL_GROUPS_MAX = 400
"""As many groups as a worker's request can leave out."""
QUEUES_SEEN_MAX = 1_000
"""A search looks at this many queues of a class, and at the newest."""
NEWEST_QUEUES = 50
REGROUPED_MAX = 500
"""The effects that one slice moves, in a few milliseconds."""


def round_robin(groups: Iterable[Iterable[T]]) -> Iterator[T]:
    """The first item of each group, then the second, and so on."""
    return (item for item in chain.from_iterable(zip_longest(*groups)) if item is not None)


@define
class EffectIndex:
    """Whatever is kept for each class is found by its message id."""

    by_key: Table[str, int] = Factory(Table[str, int])
    """The ids of the timers."""
    ready: dict[int, Queues] = Factory(dict[int, Queues])
    """The effects that are waiting for a worker. The most recently served queue comes last."""
    held: dict[int, Queues] = Factory(dict[int, Queues])
    """The effects that would be ready if their queue were not paused."""
    held_counts: Counter[int] = Factory(Counter[int])
    limits: dict[int, Table[str, int]] = Factory(dict[int, Table[str, int]])
    """How many attempts may start, by the name of a pause (effect_throttles.py). No class is empty."""
    retried: Table[str, None] = Factory(Table[str, None])
    """The keys of the effects that have had several attempts."""
    by_class: dict[int, Table[str, None]] = Factory(dict[int, Table[str, None]])
    """The keys of the effects that are not finished, oldest first."""
    newly_given_up: Counter[int] = Factory(Counter[int])
    """Until they are reported to the operator. Cancelled effects do not count."""
    misfiled: dict[int, dict[str, None]] = Factory(dict[int, dict[str, None]])
    """The queues whose first effects may belong elsewhere, until `regroup_slice` has moved those."""
    _group_fields: Mapping[int, str] = Factory(dict[int, str])
    _queue_names: Table[str, str] = Factory(Table[str, str])
    """The queue of each effect that is ready or held, by key."""

    def add(self, timer_id: int, effect: PendingEffect) -> None:
        """Record that a timer was added with this effect, or changed to it."""
        self.by_key[effect.key] = timer_id
        if effect.phase is FINISHED:
            self._remove_from_class(effect)
        elif (keys := self.by_class.get(effect.message_id)) is not None:
            keys[effect.key] = None
        else:
            self.by_class[effect.message_id] = Table({effect.key: None})
        if effect.attempts > 1:
            self.retried[effect.key] = None
        if effect.phase is not READY:
            self.remove_ready(effect)
        elif effect.key not in self._queue_names:
            self._enqueue(effect, group_of(effect, self._group_fields.get(effect.message_id)))

    def remove(self, effect: PendingEffect) -> None:
        """Record that the timer with this effect was removed."""
        self.by_key.pop(effect.key, None)
        if self.retried:
            self.retried.pop(effect.key, None)
        self._remove_from_class(effect)
        self.remove_ready(effect)

    def _remove_from_class(self, effect: PendingEffect) -> None:
        if keys := self.by_class.get(effect.message_id):
            keys.pop(effect.key, None)

    def _enqueue(self, effect: PendingEffect, name: str) -> None:
        id, shelf = effect.message_id, self.ready
        if self.limits and self._is_held(id, name):
            shelf = self.held
            self.held_counts[id] += 1
        if (queues := shelf.get(id)) is None:
            queues = shelf[id] = Table()
        if (keys := queues.get(name)) is None:
            keys = queues[name] = Table()
        keys[effect.key] = None
        self._queue_names[effect.key] = name

    def remove_ready(self, effect: PendingEffect) -> None:
        """Record that it no longer waits for a worker, which is all that a first lease changes."""
        if (name := self._queue_names.pop(effect.key, None)) is None:
            return
        id, shelf = effect.message_id, self.ready
        if self.limits and self._is_held(id, name):
            shelf = self.held
            self.held_counts[id] -= 1
        queues = shelf[id]
        keys = queues.pop(name)
        del keys[effect.key]
        if keys:
            queues[name] = keys

    def set_aside(self, effect: PendingEffect, name: str) -> None:
        """Move an effect that is ready to the queue of the pause that holds it back. Nothing finds a
        receiver's effects in their group's queue, so they leave it as they reach its head."""
        self.misfiled.setdefault(effect.message_id, {})[self._queue_names[effect.key]] = None
        self._move(effect, name)

    def _move(self, effect: PendingEffect, name: str) -> None:
        self.remove_ready(effect)
        self._enqueue(effect, name)

    def next_queues(self, id: int, full_groups: Collection[str], skip: int = 0) -> Iterator[str]:
        """The queues of a class in the order of their turns, without those of these groups. The first
        `skip` come last."""
        queues = self.ready[id]
        # A worker with more full groups than it can name needs a while to get past the others. But a
        # group that is new, or was just served, is at the end.
        is_crowded = len(full_groups) >= FULL_GROUPS_MAX and len(queues) > NEWEST_QUEUES
        newest_count = NEWEST_QUEUES if is_crowded or len(queues) > QUEUES_SEEN_MAX else 0
        end = len(queues) - newest_count
        start = skip % end
        older = chain(islice(queues, start, end), islice(queues, start))
        names: Iterator[str] = islice(older, QUEUES_SEEN_MAX)
        if newest_count:
            newest = islice(reversed(queues), newest_count)
            names = round_robin((names, newest)) if is_crowded else chain(names, newest)
        if not full_groups:
            return names
        return (name for name in names if group_in(name) not in full_groups)

    # Pauses

    def set_limit(self, id: int, name: str, attempts: int | None) -> None:
        """Record how many attempts a pause allows. None: it has ended."""
        was_held = self._is_held(id, name)
        if attempts is not None:
            self.limits.setdefault(id, Table())[name] = attempts
        else:
            del self.limits[id][name]
            if not self.limits[id]:
                del self.limits[id]
        is_held = attempts == 0
        source, target = (self.ready, self.held) if is_held else (self.held, self.ready)
        if is_held != was_held and name in source.get(id, ()):
            keys = target.setdefault(id, Table())[name] = source[id].pop(name)
            self.held_counts[id] += len(keys) if is_held else -len(keys)

    def limit_of(self, id: int, name: str) -> int | None:
        """What `set_limit` has recorded."""
        limits = self.limits.get(id)
        return None if limits is None else limits.get(name)

    def _is_held(self, id: int, name: str) -> bool:
        return self.limit_of(id, name) == 0

    # Effects that belong in another queue

    def group_by(self, fields: Mapping[int, str]) -> None:
        """Use these fields from now on. The effects that are waiting move in slices."""
        for id in self.ready.keys() | self.held.keys():
            if fields.get(id) != self._group_fields.get(id):
                names = chain(self.ready.get(id, ()), self.held.get(id, ()))
                self.misfiled[id] = dict.fromkeys(names)
        self._group_fields = fields

    def regroup_slice(self, effect_with: Callable[[str], PendingEffect]) -> None:
        """Move some effects to the queues of their new groups, or of their paused receivers.
        `effect_with` takes a key."""
        for _ in range(REGROUPED_MAX):
            if not self.misfiled:
                return
            id, names = next(iter(self.misfiled.items()))
            if not names:
                del self.misfiled[id]
            elif not self._regroup_first(id, next(reversed(names)), effect_with):
                names.popitem()

    def _regroup_first(
        self, id: int, name: str, effect_with: Callable[[str], PendingEffect]
    ) -> bool:
        """Returns whether this queue began with an effect that belongs in another."""
        shelf = self.held if self._is_held(id, name) else self.ready
        if name not in shelf.get(id, ()):
            return False
        effect = effect_with(next(iter(shelf[id][name])))
        target = group_of(effect, self._group_fields.get(id))
        if id in self.limits and self._is_held(id, receiver := receiver_of(effect, target)):
            target = receiver
        if target != name:
            self._move(effect, target)
        return target != name
