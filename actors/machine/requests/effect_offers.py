"""Chooses the effects that a worker should lease next.

An *effect* is work outside the cluster. A worker asks for an *offer*, which lists the keys of
effects that are ready, and then *leases* those that it will run.

The ready effects of a class are queued by *group*, which the app declares, or which is the host of
a webhook. A host's effects are queued again by *receiver*, that is, by URL and credentials. So
`effects.ready[id][group][receiver]` holds keys, oldest first. In this file, `full` has the names of
the groups and receivers for which the worker has no room.

Classes take turns, as do the groups of a class and the receivers of a host, so that many effects of one
do not delay the others. No more are offered than rates and pauses allow. An offer is only a hint:
`lease` in effects.py decides, and does not depend on it.

A restored cluster offers nothing until an operator has stated its *purpose*, as a replacement or a
copy, and then only to workers that use the right keys (machine_state/restores.py).

`Offers.answer` first chooses the receivers whose turn it is (`_turns`), and then takes the oldest
keys of each (`_offer`). `id` is always the message id of an effect class. The effects that have no
group are in the group "", whose only receiver is also named "".
"""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import islice
from typing import NamedTuple

from attrs import define, evolve

from ...app import App
from ...effect import options_of
from ...machine_state.effect_turns import Group, Receiver, round_robin
from ...machine_state.restores import Restore
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...system_messages.system_requests import OFFERED_MAX, Keys, ReadyEffects, ReadyGroup

KEYS_MAX = 1_000
"""The most keys that an offer takes from its receivers, which number at most OFFERED_MAX."""
SUSPECTS_MAX = 20
"""The most suspects in an offer (see `Offers.death_errors`)."""
NO_LIMIT = KEYS_MAX * OFFERED_MAX
"""A number of effects that no offer exceeds."""


def first_offer(state: State, id: int, full: Collection[str] = ()) -> str | None:
    """The key of the effect of this class that a worker would lease first, if there is one."""
    if awaits_purpose(state) or state.timers.throttles.blocks(id, state.time_ns):
        return None
    if (receiver := _only_receiver(state, id)) is not None and "" not in full:
        return next(iter(receiver))
    for _, group in _groups_with_room(state, id, full):
        first_receiver = next(_receivers_with_room(group, full))
        return next(iter(group[first_receiver]))
    return None


def awaits_purpose(state: State) -> bool:
    """Whether the cluster was restored, and nobody has said what it is."""
    return state.restore is not None and state.restore.purpose is None


def _only_receiver(state: State, id: int) -> Receiver | None:
    """Return the only receiver of a class whose ready effects have no group, and so take no turns.
    Returns None for any other class."""
    groups = state.timers.effects.ready[id]
    group = groups.ahead.get("")  # `ahead` has the groups that no worker has passed over.
    return group[""] if group is not None and group.effects == groups.effects else None


def _groups_with_room(state: State, id: int, full: Collection[str]) -> Iterator[tuple[str, Group]]:
    """Yield the groups of a class in the order of their turns, except for any in which the worker
    has no room for a single receiver."""
    groups = state.timers.effects.ready[id]

    def has_room(name: str) -> bool:
        return name not in full and any(receiver not in full for receiver in groups[name])

    return ((name, groups[name]) for name in groups.in_turn(has_room))


def _receivers_with_room(group: Group, full: Collection[str]) -> Iterator[str]:
    return group.in_turn(lambda name: name not in full)


class _Turn(NamedTuple):
    """A receiver, and how many of its effects may start."""

    message_id: int
    group: str
    name: str
    """The receiver's name. A group that is not a host is its own receiver."""
    keys: Receiver
    """The keys of all the receiver's ready effects, oldest first."""
    most: int

    def offer(self, keys: list[str]) -> ReadyGroup:
        """Describe some of this turn's effects as a worker gets them."""
        receiver = "" if self.name == self.group else self.name
        return ReadyGroup(self.message_id, self.group, keys, receiver)


@define(eq=False)
class Offers:
    """Answers one query."""

    app: App
    state: State
    rules: Rules
    death_errors: Collection[str]
    """The values of `last_error` that make an effect with several attempts a *suspect*: one that
    may be what kills its workers."""

    def answer(self, request: ReadyEffects) -> Keys:
        """Offer the effects of the receivers whose turn it is. `request.passed` has the receivers
        that the worker could not take from its last offer. They first move behind the others, and
        `has_advanced` tells the worker whether that has changed the order."""
        if self.state.restore is not None and not self._admits_worker(self.state.restore, request):
            return Keys([])
        index = self.state.timers.effects
        moved = [index.pass_over(id, name) for id, name in request.passed if id in index.ready]
        offer = self._offer(request)
        return evolve(offer, has_advanced=True) if any(moved) else offer

    def _admits_worker(self, restore: Restore, request: ReadyEffects) -> bool:
        """Return whether the worker uses the keys that suit the restored cluster's purpose."""
        return restore.purpose is not None and request.copy_id == restore.copy_id

    def _offer(self, request: ReadyEffects) -> Keys:
        """Take the keys from the receivers whose turn it is. A request without `full_hosts` gets
        one flat list, in which the receivers alternate. Any other request gets a `ReadyGroup` for
        each receiver, and `request.most` then limits each of those."""
        turns, most = self._turns(request), min(request.most, KEYS_MAX)
        if request.full_hosts is None:
            keys = round_robin(islice(turn.keys, turn.most) for turn in turns)
            return Keys(list(islice(keys, most)))
        most = min(most, KEYS_MAX // max(1, len(turns)))
        if request.with_suspects and self.state.timers.effects.retried:
            return self._with_suspects(turns, most)
        groups = [turn.offer(list(islice(turn.keys, min(most, turn.most)))) for turn in turns]
        return Keys([], tuple(groups))

    def _turns(self, request: ReadyEffects) -> list[_Turn]:
        """Choose the receivers for one offer, and divide each class's allowance among its
        receivers."""
        ready, full = self.state.timers.effects.ready, set(request.full_hosts or ())
        ids = [id for id in request.message_ids if id in ready and ready[id].effects]
        if not ids:
            return []
        allowances = {id: self._allowance(id) for id in ids}
        # This is a shortcut for a single class without groups, where nothing takes turns.
        if len(ids) == 1 and "" not in full and (receiver := _only_receiver(self.state, ids[0])):
            most = min(allowances[ids[0]], KEYS_MAX, len(receiver))
            return [_Turn(ids[0], "", "", receiver, most)] if most else []
        turns_by_class = [
            islice(self._turns_of_class(id, full), allowances[id]) for id in allowances
        ]
        chosen = [*islice(round_robin(turns_by_class), OFFERED_MAX)]
        # The chosen receivers of a class get equal shares of what its rate allows.
        receiver_counts = Counter(turn.message_id for turn in chosen)
        shares = {id: allowances[id] // count for id, count in receiver_counts.items()}
        return [turn._replace(most=min(turn.most, shares[turn.message_id])) for turn in chosen]

    def _turns_of_class(self, id: int, full: Collection[str]) -> Iterator[_Turn]:
        """Yield the first receiver of each group, then the second, and so on."""
        groups = islice(_groups_with_room(self.state, id, full), OFFERED_MAX)
        return round_robin(self._turns_of_group(id, name, group, full) for name, group in groups)

    def _turns_of_group(
        self, id: int, group_name: str, group: Group, full: Collection[str]
    ) -> Iterator[_Turn]:
        """Yield a turn for each receiver of one group that the worker has room for. If a pause
        limits the group's attempts, its receivers share that limit. A limit of 0 cannot occur here,
        since such a group or receiver is held, and not ready."""
        index = self.state.timers.effects
        left = index.limit_of(id, group_name) or NO_LIMIT
        for name in _receivers_with_room(group, full):
            most = min(left, index.limit_of(id, name) or KEYS_MAX, len(group[name]))
            yield _Turn(id, group_name, name, group[name], most)
            left -= most
            if not left:
                return

    def _allowance(self, id: int) -> int:
        """Return how many effects of a class its rate allows to start now."""
        options = options_of(self.app.messages[id])
        interval_ns = options.interval_ns if self.rules.effects_throttled else 0
        return self.state.timers.throttles.allowance(id, interval_ns, self.state.time_ns)

    def _with_suspects(self, turns: list[_Turn], most: int) -> Keys:
        """Make an offer that lists the suspects apart from the ordinary effects.

        Workers report every error, so an attempt that ended without a report has lost its worker.
        One such attempt may be chance, so only an effect that has been retried can be a suspect.
        The suspects with the fewest attempts are offered first.
        """
        timers = self.state.timers
        ordinary: list[ReadyGroup] = []
        suspects: list[tuple[int, ReadyGroup]] = []  # Each with its number of attempts.
        for turn in turns:
            keys: list[str] = []
            count_max = min(most, turn.most)
            # Look past the suspects for ordinary effects, but not without end: each suspect is
            # decoded for every query, so all receivers share one limit.
            suspects_left = max(0, KEYS_MAX - len(suspects))
            for key in islice(turn.keys, count_max + suspects_left):
                if key in timers.effects.retried:
                    effect = timers.effect_with(key)
                    if effect.last_error in self.death_errors:
                        suspects.append((effect.attempts, turn.offer([key])))
                        continue
                if len(keys) == count_max:
                    break
                keys.append(key)
            ordinary.append(turn.offer(keys))
        least_tried = sorted(suspects, key=lambda pair: pair[0])[:SUSPECTS_MAX]
        return Keys([], tuple(ordinary), tuple(group for _, group in least_tried))
