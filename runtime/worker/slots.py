"""Shares a worker's concurrency, so that effects which hang do not delay the others. No I/O.

Each effect class keeps a reserve of slots that the others cannot take. Within a class, a host gets a
further slot only while it has fewer than are free: alone it can take half, and leaves room for the next.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from attrs import define, field

from ...actors.system_messages.system_requests import ReadyGroup

SAME_EFFECT_MAX = 2
"""Attempts of one effect at a time, so that one whose thread always hangs cannot take all slots."""
FULL_HOSTS_MAX = 400
"""The maximum that fits in a request."""


class Slot(NamedTuple):
    """What an attempt occupies."""

    key: str
    message_id: int
    """0 if the cluster's release does not report it."""
    host: str


@define(eq=False)
class Slots:
    """The slots of the running attempts."""

    total: int
    limits: Mapping[int, int]
    """By message id, for every class that the worker runs."""
    per_host: int | None = None
    """A fixed limit instead of the share."""
    hung: Counter[int] = field(factory=Counter[int], kw_only=True)
    """By message id: the calls that have no slot, but count toward the limit of their class."""
    used: int = field(default=0, init=False)
    by_key: Counter[str] = field(factory=Counter[str], init=False)
    _by_class: Counter[int] = field(factory=Counter[int], init=False)
    _by_host: Counter[str] = field(factory=Counter[str], init=False)

    def open_classes(self) -> list[int]:
        """The classes for which another effect may start."""
        return [id for id in self.limits if self._free_for(id) > 0]

    def full_hosts(self) -> list[str]:
        """The hosts for which no further effect may start."""
        free = self.total - self.used
        return [host for host in self._by_host if not self._admits(host, free)][:FULL_HOSTS_MAX]

    def has_more_room(self, open_classes: Sequence[int], full_hosts: Sequence[str] | None) -> bool:
        """Whether there is room for a class or a host that had none when these were listed."""
        free = self.total - self.used
        return any(self._free_for(id) > 0 for id in self.limits if id not in open_classes) or any(
            self._admits(host, free) for host in full_hosts or ()
        )

    def take(self, groups: Sequence[ReadyGroup]) -> Iterator[Slot]:
        """Occupy a slot for as many ready effects as may begin. The least busy hosts come first."""
        ranked = sorted(groups, key=lambda group: self._by_host[group.host] if group.host else 0)
        for keys in zip_longest(*(group.keys for group in ranked)):
            if self.used >= self.total:
                return
            for group, key in zip(ranked, keys, strict=True):
                if key is None or self.by_key.get(key, 0) >= SAME_EFFECT_MAX:
                    continue
                free = self._free_for(group.message_id)
                if free > 0 and self._admits(group.host, free):
                    slot = Slot(key, group.message_id, group.host)
                    self._count(slot, 1)
                    yield slot

    def release(self, slot: Slot) -> None:
        """The attempt has ended, or another worker has leased it."""
        self._count(slot, -1)

    def _free_for(self, id: int) -> int:
        if id not in self.limits:
            return self.total - self.used
        if self._by_class[id] + self.hung.get(id, 0) >= self.limits[id]:
            return 0
        free, reserve = self.total - self.used, self.total // (2 * len(self.limits))
        for other, limit in self.limits.items():
            if other != id and (running := self._by_class[other]) < reserve:
                free -= max(0, min(reserve, limit) - running)
        return free

    def _admits(self, host: str, free: int) -> bool:
        return not host or self._by_host[host] < (self.per_host or free)

    def _count(self, slot: Slot, change: int) -> None:
        self.used += change
        self._by_class[slot.message_id] += change
        for counter, name in ((self.by_key, slot.key), (self._by_host, slot.host)):
            if count := counter.pop(name, 0) + change:
                counter[name] = count
