"""Shares a worker's concurrency, so that effects which hang do not delay the others. No I/O.

Each effect class keeps a reserve of slots that the others cannot take. Within a class:

- A host gets a further slot only while it has fewer than are free: alone it can take half, and leaves
  room for the next. A declared group may go on until only a tenth of all slots is free.
- The groups whose last attempt was slow together leave a tenth of their slots. Those whose last attempt
  timed out together leave half.

The groups within such a share take turns at it, however many they are.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from attrs import define, field

from ...actors.machine_state.effect_groups import is_declared
from ...actors.machine_state.effect_index import FULL_GROUPS_MAX
from ...actors.system_messages.system_requests import ReadyGroup

SAME_EFFECT_MAX = 2
"""Attempts of one effect at a time, so that one whose thread always hangs cannot take all slots."""
SPARE_SHARE = 10
"""A small reserve is one slot in this many."""
SLOW_S = 1.0
TIMEOUT_MIN_S = 5.0
"""Any error after this long counts as a timeout, since a function may have one of its own."""
SLOW_GROUPS_MAX = 10_000
"""Beyond this many, the one with the oldest attempt is forgotten."""


class Delay(Enum):
    """How an attempt has ended after more than SLOW_S."""

    SLOW = auto()
    TIMED_OUT = auto()


class Slot(NamedTuple):
    """What an attempt occupies."""

    key: str
    message_id: int
    """0 if the cluster's release does not report it."""
    host: str
    """The name of its group, if it has one."""
    delay: Delay | None = None
    """That of the group's last attempt, when this one began."""


@define(eq=False)
class Slots:
    """The slots of the running attempts."""

    total: int
    limits: Mapping[int, int]
    """By message id, for every class that the worker runs."""
    per_host: int | None = None
    """A fixed limit instead of a host's share."""
    hung: Counter[int] = field(factory=Counter[int], kw_only=True)
    """By message id: the calls that have no slot, but count toward the limit of their class."""
    used: int = field(default=0, init=False)
    by_key: Counter[str] = field(factory=Counter[str], init=False)
    _by_class: Counter[int] = field(factory=Counter[int], init=False)
    _by_host: Counter[str] = field(factory=Counter[str], init=False)
    _by_delay: Counter[tuple[int, Delay]] = field(factory=Counter[tuple[int, Delay]], init=False)
    _delays: OrderedDict[str, tuple[int, Delay]] = field(
        factory=OrderedDict[str, tuple[int, Delay]], init=False
    )
    """The class and the delay of each group whose last attempt had one."""

    def open_classes(self) -> list[int]:
        """The classes for which another effect may start."""
        return [id for id in self.limits if self._free_for(id) > 0]

    def full_hosts(self) -> list[str]:
        """The groups for which no further effect may start."""
        free = self.total - self.used
        full = [host for host in self._by_host if not self._admits(host, free)]
        if not (spent := self._spent_shares()):
            return full[:FULL_GROUPS_MAX]
        delayed = (host for host, share in self._delays.items() if share in spent)
        return [*dict.fromkeys(islice(chain(full, delayed), FULL_GROUPS_MAX))]

    def has_more_room(self, open_classes: Sequence[int], full_hosts: Sequence[str] | None) -> bool:
        """Whether there is room for a class or a group that had none when these were listed."""
        if any(self._free_for(id) > 0 for id in self.limits if id not in open_classes):
            return True
        if not full_hosts:
            return False
        free, spent = self.total - self.used, self._spent_shares()
        return any(
            self._delays.get(host) not in spent and self._admits(host, free) for host in full_hosts
        )

    def take(self, groups: Sequence[ReadyGroup]) -> Iterator[Slot]:
        """Occupy a slot for as many ready effects as may begin. The least busy groups come first."""
        ranked = sorted(groups, key=lambda group: self._by_host[group.host] if group.host else 0)
        for keys in zip_longest(*(group.keys for group in ranked)):
            if self.used >= self.total:
                return
            for group, key in zip(ranked, keys, strict=True):
                if key is None or self.by_key.get(key, 0) >= SAME_EFFECT_MAX:
                    continue
                id, host = group.message_id, group.host
                free = self._free_for(id)
                if free <= 0 or not self._admits(host, free):
                    continue
                _, delay = self._delays.get(host, (id, None))
                if delay is None or self._has_share(id, delay, free):
                    slot = Slot(key, id, host, delay)
                    self._count(slot, 1)
                    yield slot

    def release(self, slot: Slot) -> None:
        """The attempt has ended, or another worker has leased it."""
        self._count(slot, -1)

    def note_duration(self, slot: Slot, seconds: float, *, has_failed: bool) -> None:
        """Remember how an attempt of a group has ended."""
        self._delays.pop(slot.host, None)
        if slot.host and seconds > SLOW_S:
            delay = Delay.TIMED_OUT if has_failed and seconds >= TIMEOUT_MIN_S else Delay.SLOW
            self._delays[slot.host] = slot.message_id, delay
            if len(self._delays) > SLOW_GROUPS_MAX:
                self._delays.popitem(last=False)

    def _free_for(self, id: int) -> int:
        if id not in self.limits:
            return self.total - self.used
        if self._by_class[id] + self.hung.get(id, 0) >= self.limits[id]:
            return 0
        free, reserve = self.total - self.used, self.total // (2 * len(self.limits))
        if not reserve:  # There are too many classes, so those that run nothing share a reserve.
            return free - self.total // SPARE_SHARE if self._by_class[id] else free
        for other, limit in self.limits.items():
            if other != id and (running := self._by_class[other]) < reserve:
                free -= max(0, min(reserve, limit) - running)
        return free

    def _admits(self, host: str, free: int) -> bool:
        if not host:
            return True
        if is_declared(host):
            return free > min(self._by_host[host], self.total // SPARE_SHARE)
        return self._by_host[host] < (self.per_host or free)

    def _has_share(self, id: int, delay: Delay, free: int) -> bool:
        """Whether the groups of a class that have this delay may take another slot."""
        timed_out = self._by_delay[id, Delay.TIMED_OUT]
        if delay is Delay.TIMED_OUT:
            return timed_out < free
        spare = (self._by_delay[id, Delay.SLOW] + timed_out + free) // SPARE_SHARE
        return free > min(self._by_delay[id, Delay.SLOW], spare)

    def _spent_shares(self) -> set[tuple[int, Delay]]:
        return {
            (id, delay)
            for id, delay in self._by_delay
            if not self._has_share(id, delay, self._free_for(id))
        }

    def _count(self, slot: Slot, change: int) -> None:
        self.used += change
        self._by_class[slot.message_id] += change
        for counter, name in ((self.by_key, slot.key), (self._by_host, slot.host)):
            if count := counter.pop(name, 0) + change:
                counter[name] = count
        if slot.delay is not None:
            share = slot.message_id, slot.delay
            if count := self._by_delay.pop(share, 0) + change:
                self._by_delay[share] = count
