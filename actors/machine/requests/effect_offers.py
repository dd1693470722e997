"""Chooses the effects that a worker should lease next.

Classes take turns, and so do the groups within each, so that many effects of one do not delay the
others. No more are offered than rates and pauses allow. An offer is only a hint: `lease` in effects.py
decides, and does not depend on it.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import islice
from typing import NamedTuple

from attrs import define

from ...app import App
from ...effect import options_of
from ...machine_state.effect_groups import group_in
from ...machine_state.effect_index import round_robin
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...system_messages.system_requests import Keys, ReadyEffects, ReadyGroup

KEYS_MAX = 1_000
GROUPS_MAX = 100
SUSPECTS_MAX = 20


def first_offer(state: State, id: int, full_groups: Collection[str] = ()) -> str | None:
    """The key of the effect of this class that a worker would lease first, if there is one."""
    timers = state.timers
    queues = timers.effects.ready.get(id)
    if queues and not timers.throttles.blocks(id, state.time_ns):
        for name in timers.effects.next_queues(id, full_groups):
            return next(iter(queues[name]))
    return None


class _Turn(NamedTuple):
    """A queue, and how many of its effects may start."""

    message_id: int
    group: str
    keys: Collection[str]
    most: int


@define(eq=False)
class Offers:
    """Answers one query."""

    app: App
    state: State
    rules: Rules
    signs: Collection[str]
    """The last errors that make a suspect of an effect with several attempts."""

    def answer(self, request: ReadyEffects) -> Keys:
        """The effects of the queues whose turn it is."""
        turns, most = self._turns(request), min(request.most, KEYS_MAX)
        if request.full_hosts is None:
            keys = round_robin(islice(turn.keys, turn.most) for turn in turns)
            return Keys(list(islice(keys, most)))
        most = min(most, KEYS_MAX // max(1, len(turns)))
        if request.with_suspects and self.state.timers.effects.retried:
            return self._with_suspects(turns, most)
        groups = (
            ReadyGroup(turn.message_id, turn.group, [*islice(turn.keys, min(most, turn.most))])
            for turn in turns
        )
        return Keys([], (*groups,))

    def _turns(self, request: ReadyEffects) -> list[_Turn]:
        index, full = self.state.timers.effects, set(request.full_hosts or ())
        allowances = {id: self._allowance(id) for id in request.message_ids if index.ready.get(id)}

        def queues_of(id: int) -> Iterator[tuple[int, str]]:
            names = index.next_queues(id, full, request.skip)
            return ((id, name) for name in islice(names, allowances[id]))

        chosen = list(islice(round_robin(map(queues_of, allowances)), GROUPS_MAX))
        sharing = Counter(id for id, _ in chosen)
        turns: list[_Turn] = []
        for id, name in chosen:
            share = allowances[id] // sharing[id]
            most = min(share, index.limit_of(id, name) or share)
            turns.append(_Turn(id, group_in(name), index.ready[id][name], most))
        return turns

    def _allowance(self, id: int) -> int:
        options = options_of(self.app.messages[id])
        interval_ns = options.interval_ns if self.rules.effects_throttled else 0
        return self.state.timers.throttles.allowance(id, interval_ns, self.state.time_ns)

    def _with_suspects(self, turns: list[_Turn], most: int) -> Keys:
        """Workers report every error, so an attempt that ended without one has lost its worker. Once
        may be chance."""
        timers, others = self.state.timers, list[ReadyGroup]()
        suspects: list[tuple[int, ReadyGroup]] = []
        for turn in turns:
            keys, count_max = list[str](), min(most, turn.most)
            for key in islice(turn.keys, KEYS_MAX):
                if key in timers.effects.retried:
                    effect = timers.effect_with(key)
                    if effect.last_error in self.signs:
                        suspect = ReadyGroup(turn.message_id, turn.group, [key])
                        suspects.append((effect.attempts, suspect))
                        continue
                if len(keys) == count_max:
                    break
                keys.append(key)
            others.append(ReadyGroup(turn.message_id, turn.group, keys))
        least_tried = sorted(suspects, key=lambda pair: pair[0])[:SUSPECTS_MAX]
        return Keys([], (*others,), tuple(group for _, group in least_tried))
