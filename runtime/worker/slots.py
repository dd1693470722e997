"""Shares a worker's concurrency, so that effects which hang do not delay the others. No I/O.

A *slot* is one unit of that concurrency. An effect may belong to a *group*, which is either
declared by the app, or is the *host* of a webhook's URL. A host may serve several *receivers*,
which are told apart so that one of them cannot hold up the others.

The cluster lists the ready effects in *offers* (`ReadyGroup`). An offer has the keys of effects
with the same class, group and receiver. Its field `host` holds the group, even a declared one.

Each effect class keeps a reserve of slots that the others cannot take. Within a class, a *share* is
the most slots that a set of effects may hold:

- A host gets a further slot only while it has fewer than are free. So one host alone can take half,
  and leaves room for the next. A declared group may go on until only a tenth of all slots is free.
- A receiver that was not slow may start a few attempts, its *first* ones, even if the other
  receivers on its host have used up the host's share. The first attempts on one host are counted
  separately, and may also take half.
- A group or a receiver has a *delay* if its last attempt was slow or timed out. All slow ones
  together must leave a tenth of the slots free, and all timed-out ones together must leave half. If
  a receiver has timed out, the others on its host may be dead too, so they must also leave half.

The groups with the same delay take turns at their common share, however many they are.

Most shares are written as `held < free`. Each slot that is taken raises the one and lowers the
other, so the test fails at half: of 100 free slots, a host gets 50, and the next host 25.

`_slot_for` makes three tests, in order: the effect's class has room (`_free_for`), its group and
receiver are within their share (`_admits`), and so are all groups that have the same delay
(`_has_share`).
"""

from collections import Counter, OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from itertools import chain, islice, zip_longest
from typing import NamedTuple, TypeVar

from attrs import define, field

from ...actors.machine_state.effect_groups import is_declared
from ...actors.system_messages.system_requests import ReadyGroup

T = TypeVar("T")

SAME_EFFECT_MAX = 2
"""The most attempts of one effect at a time, so that an effect whose thread always hangs cannot
take all slots."""
SPARE_SHARE = 10
"""A small reserve is one slot in this many."""
SLOW_S = 1.0
TIMEOUT_MIN_S = 5.0
"""Any error after this long counts as a timeout, since a function may have one of its own."""
DELAYS_MAX = 40_000
"""Beyond this many slow groups and receivers, the one with the oldest attempt is forgotten."""
FULL_MAX = 300
"""The most groups and receivers that a request for ready effects may exclude, so that it fits in a
message of any cluster version."""


class Delay(Enum):
    """How an attempt has ended after more than SLOW_S."""

    SLOW = auto()
    TIMED_OUT = auto()
    NEIGHBOR_TIMED_OUT = auto()
    """A host's delay after one of its receivers has timed out. It applies to each receiver on that host
    that has no delay of its own."""


class Slot(NamedTuple):
    """A *slot* is one unit of the worker's concurrency, which an attempt occupies while its
    function runs."""

    key: str
    message_id: int
    """0 if the cluster's release does not report it."""
    group: str
    """The effect's group, or empty if it has none."""
    receiver: str = ""
    """Empty unless the group is a host, and the cluster's release tells its receivers apart."""
    delay: Delay | None = None
    """The delay of the last attempt of this receiver or group, when this attempt began."""
    is_first: bool = False
    """Whether the receiver ran few other attempts, and had no delay of its own."""


@define(eq=False)
class Slots:
    """The slots of the running attempts."""

    total: int
    limits: Mapping[int, int]
    """The limit of every effect class that the worker runs, by message id."""
    per_host: int | None = None
    """A fixed limit instead of a host's share."""
    hung: Counter[int] = field(factory=Counter[int], kw_only=True)
    """How many calls have no slot but count toward the limit of their class, by message id."""
    used: int = field(default=0, init=False)
    by_key: Counter[str] = field(factory=Counter[str], init=False)
    _by_class: Counter[int] = field(factory=Counter[int], init=False)
    _by_group: Counter[str] = field(factory=Counter[str], init=False)
    _by_receiver: Counter[tuple[str, str]] = field(factory=Counter[tuple[str, str]], init=False)
    """The slots in use, by group and receiver."""
    _firsts_by_host: Counter[str] = field(factory=Counter[str], init=False)
    """How many slots with `is_first` each host has."""
    _by_delay: Counter[tuple[int, Delay]] = field(factory=Counter[tuple[int, Delay]], init=False)
    """The slots in use, by the class and the delay with which their attempts began."""
    _delays: OrderedDict[str, tuple[int, Delay]] = field(
        factory=OrderedDict[str, tuple[int, Delay]], init=False
    )
    """The class and the delay of each group and receiver whose last attempt had one."""

    def open_classes(self) -> list[int]:
        """The classes for which another effect may start."""
        return [id for id in self.limits if self._free_for(id) > 0]

    def full_names(self) -> list[str]:
        """The groups and receivers for which no further effect may start."""
        free = self.total - self.used
        # List the hosts that can start nothing, then the running groups and receivers that have
        # used up their own share, and then those whose delay's share is used up.
        full = [host for host in self._firsts_by_host if self._is_full(host, free)]
        for group, receiver in self._by_receiver:
            if not self._admits(group, receiver, free):
                full.append(receiver or group)
        spent = self._spent_shares()
        if not spent:
            return full[:FULL_MAX]
        delayed = (name for name, share in self._delays.items() if share in spent)
        names = islice(chain(full, delayed), FULL_MAX)
        return [*dict.fromkeys(names)]  # This removes duplicates, and keeps the order.

    def has_more_room(self, open_classes: Sequence[int], full_names: Sequence[str] | None) -> bool:
        """Whether there is room for a class, a group or a receiver that had none when these were
        listed."""
        if any(self._free_for(id) > 0 for id in self.limits if id not in open_classes):
            return True
        if not full_names:
            return False
        are_all_still_full = set(self.full_names()).issuperset(full_names)
        return not are_all_still_full

    def take(self, offers: Sequence[ReadyGroup]) -> Iterator[Slot]:
        """Occupy a slot for as many ready effects as may begin. The least busy groups come first."""
        ranked = sorted(offers, key=self._load_of)
        # Go round the offers: each one's first effect, then each one's second, and so on.
        for keys in zip_longest(*(offer.keys for offer in ranked)):
            if self.used >= self.total:
                return
            for offer, key in zip(ranked, keys, strict=True):
                if key is None or self.by_key.get(key, 0) >= SAME_EFFECT_MAX:
                    continue
                if slot := self._slot_for(key, offer):
                    self._count(slot, 1)
                    yield slot

    def is_held_back(self, offer: ReadyGroup) -> bool:
        """Whether these effects wait because they are slow, while others of their class could start."""
        has_delay = (offer.receiver or offer.host) in self._delays or offer.host in self._delays
        if not has_delay:
            return False
        return self._free_for(offer.message_id) > 0 and self._slot_for("", offer) is None

    def release(self, slot: Slot) -> None:
        """Free a slot, because its attempt has ended or another worker has leased the effect."""
        self._count(slot, -1)

    def note_duration(self, slot: Slot, seconds: float, *, has_failed: bool) -> None:
        """Remember how an attempt of a group has ended. This replaces the earlier delays of its
        group and its receiver, so a quick attempt clears them."""
        self._delays.pop(slot.group, None)
        self._delays.pop(slot.receiver, None)
        if not slot.group or seconds <= SLOW_S:
            return
        has_timed_out = has_failed and seconds >= TIMEOUT_MIN_S
        delay = Delay.TIMED_OUT if has_timed_out else Delay.SLOW
        self._delays[slot.receiver or slot.group] = slot.message_id, delay
        if slot.receiver:
            delay = Delay.NEIGHBOR_TIMED_OUT if has_timed_out else Delay.SLOW
            self._delays[slot.group] = slot.message_id, delay
        while len(self._delays) > DELAYS_MAX:
            self._delays.popitem(last=False)

    def _load_of(self, offer: ReadyGroup) -> tuple[int, int]:
        """Return the slots that an offer's group has, and then those of its receiver."""
        if not offer.host:
            return 0, 0
        return self._by_group[offer.host], self._by_receiver[offer.host, offer.receiver]

    def _slot_for(self, key: str, offer: ReadyGroup) -> Slot | None:
        """Return a slot for this effect, or None if the effect may not begin."""
        id, group, receiver = offer.message_id, offer.host, offer.receiver
        if (free := self._free_for(id)) <= 0:
            return None
        if not group:
            return Slot(key, id, group)
        # A receiver's own delay takes precedence over its host's.
        _, delay = self._delays.get(receiver) or self._delays.get(group) or (id, None)
        if not self._admits(group, receiver, free):
            return None
        if delay is not None and not self._has_share(id, delay, free):
            return None
        return Slot(key, id, group, receiver, delay, self._is_first(group, receiver))

    def _free_for(self, id: int) -> int:
        """Return how many slots a class may still take: the free ones, less what the other classes
        have not used of their reserves. Half of all slots are divided evenly into these
        reserves."""
        if id not in self.limits:
            return self.total - self.used
        if self._by_class[id] + self.hung.get(id, 0) >= self.limits[id]:
            return 0
        free = self.total - self.used
        reserve = self.total // (2 * len(self.limits))
        if not reserve:
            # There are too many classes for each to have a reserve. Instead, the classes that are
            # running leave a tenth of all slots to those that run nothing.
            if self._by_class[id]:
                return free - self.total // SPARE_SHARE
            return free
        for other_id, limit in self.limits.items():
            running = self._by_class[other_id]
            if other_id != id and running < reserve:
                unused_reserve = max(0, min(reserve, limit) - running)
                free -= unused_reserve
        return free

    def _admits(self, group: str, receiver: str, free: int) -> bool:
        """Return whether a group and its receiver are within their share, given the `free` slots of
        their class."""
        if is_declared(group):
            # Leave a tenth of all slots free. A group that holds fewer than that need only leave as
            # many as it holds, so one that runs nothing may take the last slot.
            return free > min(self._by_group[group], self.total // SPARE_SHARE)
        if self._is_first(group, receiver):
            return not self._is_full(group, free)
        return self._by_group[group] < (self.per_host or free)

    def _is_first(self, group: str, receiver: str) -> bool:
        """Return whether a new attempt would be one of the receiver's first few, which need not fit
        into its host's share. A receiver with a delay has no such attempts."""
        if not receiver or receiver in self._delays:
            return False
        return self._by_receiver[group, receiver] < max(1, self.total // SPARE_SHARE)

    def _is_full(self, host: str, free: int) -> bool:
        """Whether not even a receiver that runs nothing may start on this host."""
        if self.per_host is not None:
            return self._by_group[host] >= self.per_host
        return self._firsts_by_host[host] >= free

    def _has_share(self, id: int, delay: Delay, free: int) -> bool:
        """Whether the groups of a class that have this delay may take another slot."""
        if delay is not Delay.SLOW:
            return self._by_delay[id, delay] < free
        # Slow groups leave a tenth of the slots that are free or held by delayed groups, or as many
        # as they hold if that is fewer.
        held_by_delayed = sum(self._by_delay[id, kind] for kind in Delay)
        spare = (held_by_delayed + free) // SPARE_SHARE
        return free > min(self._by_delay[id, Delay.SLOW], spare)

    def _spent_shares(self) -> set[tuple[int, Delay]]:
        """Return the pairs of a class and a delay whose groups may take no further slot."""
        return {
            (id, delay)
            for id, delay in self._by_delay
            if not self._has_share(id, delay, self._free_for(id))
        }

    def _count(self, slot: Slot, change: int) -> None:
        self.used += change
        self._by_class[slot.message_id] += change
        _add(self.by_key, slot.key, change)
        if slot.group:
            _add(self._by_group, slot.group, change)
            _add(self._by_receiver, (slot.group, slot.receiver), change)
        if slot.is_first:
            _add(self._firsts_by_host, slot.group, change)
        if slot.delay is not None:
            _add(self._by_delay, (slot.message_id, slot.delay), change)


def _add(counter: Counter[T], name: T, change: int) -> None:
    """Change a count, and remove it if it becomes 0."""
    count = counter.pop(name, 0) + change
    if count:
        counter[name] = count
