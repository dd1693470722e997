"""Finds the timers of effects, and keeps the keys of the ready effects by receiver.

An *effect* is work outside the cluster, such as an HTTP call. It is stored as a timer
(pending_effects.py), and is *ready* until a worker *leases* it for an attempt.

Each ready effect belongs to a *receiver*, such as one URL, and each receiver to a *group*, such as
that URL's host (effect_groups.py). The groups of a class take turns, and so do the receivers of a
group. No operation takes longer with more effects or groups. That is why the index uses Tables,
which grow without the stall of a large dict.

The index is not replicated state: timers.py keeps it in sync with the timers. A replica that has
restored a snapshot, or has answered workers, has its receivers in another order than its peers. So
only queries may depend on that order.

The queues have four levels: `ready[message id][group name][receiver name]` is a Table of effect
keys. The groups of a class, and the receivers of a group, are each a `Turns` (effect_turns.py).
That has two *lines*: `ahead`, which is served first, and `passed`, for those that a worker could
not take. Its `effects` counts all the keys below it. Empty receivers and groups are removed.

A *pause* limits the attempts of a class, a group or a receiver. While it allows a group or a
receiver none, that group or receiver moves from `ready` to `held`.

A parameter `id` is the message id of an effect class.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping

from attrs import Factory, define

from ..effect import RECEIVER_SCOPE
from ..table import Table
from .effect_groups import RECEIVER_MARK, group_in, receiver_of, scope_of
from .effect_turns import Groups, Receiver, Turns
from .pending_effects import FINISHED, READY, PendingEffect

REGROUPED_MAX = 200
"""The most effects that one call of `regroup_slice` moves, which takes a few milliseconds."""


def _groups_by_class() -> defaultdict[int, Groups]:
    return defaultdict(Turns)


@define
class EffectIndex:
    """The index of a machine's effects. Whatever is kept for each class is found by its message
    id."""

    by_key: Table[str, int] = Factory(Table[str, int])
    """The id of each effect's timer, by the effect's key."""
    ready: defaultdict[int, Groups] = Factory(_groups_by_class)
    """The effects that are waiting for a worker."""
    held: defaultdict[int, Groups] = Factory(_groups_by_class)
    """The effects that would be ready, but for a pause. Here a paused receiver is a group of its
    own."""
    limits: dict[int, Table[str, int]] = Factory(dict[int, Table[str, int]])
    """How many attempts may start, by the name of the class, group or receiver that is paused
    (effect_throttles.py). A class without pauses has no table."""
    retried: Table[str, None] = Factory(Table[str, None])
    """The keys of the effects that have had several attempts."""
    by_class: dict[int, Table[str, None]] = Factory(dict[int, Table[str, None]])
    """The keys of the effects that are not finished, oldest first."""
    newly_given_up: Counter[int] = Factory(Counter[int])
    """How many effects were given up and not yet reported to the operator. Cancelled effects do not
    count."""
    misfiled: dict[int, list[str]] = Factory(dict[int, list[str]])
    """The groups whose effects may belong elsewhere, until `regroup_slice` has moved them."""
    _group_fields: Mapping[int, str] = Factory(dict[int, str])
    """The field by which each effect class groups its effects, if it declares one."""
    _receivers: Table[str, str] = Factory(Table[str, str])
    """The receiver of each effect that is ready or held, by key."""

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
        elif effect.key not in self._receivers:
            self._enqueue(effect, receiver_of(effect, self._group_fields.get(effect.message_id)))

    def remove(self, effect: PendingEffect) -> None:
        """Record that the timer with this effect was removed."""
        self.by_key.pop(effect.key, None)
        if self.retried:
            self.retried.pop(effect.key, None)
        self._remove_from_class(effect)
        if effect.key in self._receivers:  # Saves a call for an effect that was leased.
            self.remove_ready(effect)

    def _remove_from_class(self, effect: PendingEffect) -> None:
        if keys := self.by_class.get(effect.message_id):
            keys.pop(effect.key, None)

    def timers_holding(self, messages: Iterable[int]) -> list[int]:
        """The ids of the timers that may hold an effect or a result of these classes. Results are not
        indexed by class, so this returns all timers while any effect is finished."""
        unfinished_count = sum(map(len, self.by_class.values()))
        if unfinished_count < len(self.by_key):
            return list(self.by_key.values())
        return sorted(self.by_key[key] for id in messages for key in self.by_class.get(id, ()))

    def _enqueue(self, effect: PendingEffect, name: str) -> None:
        """Append a ready effect to the queue of the receiver with this name."""
        # This and `remove_ready` run for every effect, so they call `_location_of` only if they
        # must. Without pauses, a name that lacks RECEIVER_MARK is its own group in `ready`. So is
        # the empty name, which no pause moves.
        groups, group_name = self.ready[effect.message_id], name
        if name and (self.limits or name.startswith(RECEIVER_MARK)):
            groups, group_name = self._location_of(effect.message_id, name)
        group = groups.ahead.get(group_name) or groups.bring_ahead(group_name, Turns)
        receiver = group.ahead.get(name) or group.bring_ahead(name, Table)
        receiver[effect.key] = None
        group.effects += 1
        groups.effects += 1
        self._receivers[effect.key] = name

    def remove_ready(self, effect: PendingEffect) -> None:
        """Record that an effect no longer waits for a worker, which is all that a first lease
        changes."""
        if (name := self._receivers.pop(effect.key, None)) is None:
            return
        groups, group_name = self.ready[effect.message_id], name
        if name and (self.limits or name.startswith(RECEIVER_MARK)):
            groups, group_name = self._location_of(effect.message_id, name)
        # Take the group and the receiver out of whichever line they are in. If they have effects
        # left, they rejoin at the end of the first line, which makes them take turns.
        group = groups.ahead.pop(group_name, None) or groups.passed.pop(group_name)
        receiver = group.ahead.pop(name, None) or group.passed.pop(name)
        del receiver[effect.key]
        group.effects -= 1
        groups.effects -= 1
        if receiver:
            group.ahead[name] = receiver
        if group.effects:
            groups.ahead[group_name] = group

    def _location_of(self, id: int, name: str) -> tuple[Groups, str]:
        """Return where a receiver belongs: the ready or the held groups, and the name of its own
        group."""
        group_name = group_in(name)
        if limits := self.limits.get(id):
            if limits.get(name) == 0:
                return self.held[id], name
            if limits.get(group_name) == 0:
                return self.held[id], group_name
        return self.ready[id], group_name

    def pass_over(self, id: int, name: str) -> bool:
        """Move a receiver that a worker cannot take to the end of the second line
        (effect_turns.py). Its group follows once it has no other receiver in the first line.
        Returns whether the receiver was in the first line."""
        groups, group_name = self.ready[id], group_in(name)
        if group_name not in groups or name not in groups[group_name]:
            return False
        group = groups.pop(group_name)
        was_ahead = name in group.ahead
        group.passed[name] = group.pop(name)
        line = groups.ahead if group.ahead else groups.passed
        line[group_name] = group
        return was_ahead

    # Pauses

    def set_limit(self, id: int, name: str, attempts: int | None) -> None:
        """Record how many attempts a pause allows. None: it has ended.

        Queues move only if the limit becomes 0 or stops being 0. A receiver is taken out before the
        limit changes and put back afterwards, since `_location_of` goes by the limits. A group
        moves as a whole between `ready` and `held`.
        """
        is_held = attempts == 0
        was_held = self.limit_of(id, name) == 0
        if is_held == was_held:
            self._keep_limit(id, name, attempts)
        elif scope_of(name) == RECEIVER_SCOPE:
            receiver = self._take_receiver(id, name)
            self._keep_limit(id, name, attempts)
            if receiver is not None:
                self._put_receiver(id, name, receiver)
        else:
            self._keep_limit(id, name, attempts)
            source, target = (self.ready, self.held) if is_held else (self.held, self.ready)
            if name in source[id]:
                group = source[id].pop(name)
                target[id].ahead[name] = group
                source[id].effects -= group.effects
                target[id].effects += group.effects

    def limit_of(self, id: int, name: str) -> int | None:
        """Return the limit that `set_limit` has recorded, if any."""
        limits = self.limits.get(id)
        return None if limits is None else limits.get(name)

    def _keep_limit(self, id: int, name: str, attempts: int | None) -> None:
        if attempts is not None:
            self.limits.setdefault(id, Table())[name] = attempts
            return
        del self.limits[id][name]
        if not self.limits[id]:
            del self.limits[id]

    def _take_receiver(self, id: int, name: str) -> Receiver | None:
        """Remove a receiver's queue from its group, and return it. None if it has no effects."""
        groups, group_name = self._location_of(id, name)
        if group_name not in groups or name not in groups[group_name]:
            return None
        group = groups[group_name]
        receiver = group.pop(name)
        group.effects -= len(receiver)
        groups.effects -= len(receiver)
        if not group.effects:
            groups.pop(group_name)
        return receiver

    def _put_receiver(self, id: int, name: str, receiver: Receiver) -> None:
        """Put a queue from `_take_receiver` where it now belongs."""
        groups, group_name = self._location_of(id, name)
        group = groups.bring_ahead(group_name, Turns)
        group.ahead[name] = receiver
        group.effects += len(receiver)
        groups.effects += len(receiver)

    # Effects that a release has put into other groups

    def group_by(self, fields: Mapping[int, str]) -> None:
        """Group each class's effects by its field in `fields` from now on. The effects that are
        already waiting stay in their old groups until `regroup_slice` moves them."""
        for id in self.ready.keys() | self.held.keys():
            if fields.get(id) != self._group_fields.get(id):
                ready, held = self.ready[id], self.held[id]
                self.misfiled[id] = [*ready.ahead, *ready.passed, *held.ahead]
        self._group_fields = fields

    def regroup_slice(self, effect_with: Callable[[str], PendingEffect]) -> None:
        """Move some effects to their new groups. `effect_with` returns the effect with a given key.
        A group counts as done once it is empty, or its first effect belongs in it."""
        for _ in range(REGROUPED_MAX):
            if not self.misfiled:
                return
            id, names = next(iter(self.misfiled.items()))
            if not names:
                del self.misfiled[id]
            elif not self._regroup_first(id, names[-1], effect_with):
                names.pop()

    def _regroup_first(
        self, id: int, group_name: str, effect_with: Callable[[str], PendingEffect]
    ) -> bool:
        """Move a group's first effect if it belongs in another group, and return whether it did."""
        groups, found_name = self._location_of(id, group_name)
        if found_name not in groups:
            return False
        group = groups[found_name]
        old_receiver = next(iter(group))
        first_key = next(iter(group[old_receiver]))
        effect = effect_with(first_key)
        new_receiver = receiver_of(effect, self._group_fields.get(id))
        if new_receiver == old_receiver:
            return False
        self.remove_ready(effect)
        self._enqueue(effect, new_receiver)
        return True
