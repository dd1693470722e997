"""A dead-letter queue keeps dropped timers, dropped results or given-up effects
until an operator retries or discards them.

Guarantees: the items stay in the order in which they were added, and no operation on one item or one
actor takes longer because others have many items. Items are stored encoded, which is compact.

An item is *orphaned* once its actor was deleted. Marking each item would make a deletion slow, so
each item has a serial number instead, and the queue records the first serial of each living actor.
A deletion only removes that record. An item is then orphaned if its actor has no such record, or if
the record is later than the item, as it is for a new actor with the same key. The serials are not
replicated. Orphans are sorted by age only when a sweep asks for the oldest. A *sweep* removes
old data (machine/sweeps.py), and an item's age is the deadline of its timer.

An item's *name* is the id of its timer, or the key of its effect. Its *owner* is its actor. In the
private methods, `key` is an owner packed into bytes by `_key_of`.
"""

from collections.abc import Callable, Iterator, MutableMapping
from heapq import heappop, heappush
from itertools import islice
from operator import itemgetter
from typing import TypeVar

import msgspec
from attrs import evolve

from ..table import Table
lazy from .timers import Dropped

Name = TypeVar("Name", bound=int | str)
Owner = tuple[int, bytes]
"""The actor type and the key of the actor that an item belongs to."""


def _key_of(owner: Owner) -> bytes:
    actor_type, key = owner
    return actor_type.to_bytes(2) + key


class DeadLetterQueue(MutableMapping[Name, "Dropped"]):
    """Items by the id of their timer, or by the key of their effect."""

    def __init__(self, decode: Callable[[bytes], tuple[int, Dropped]]) -> None:
        self._decode = decode
        self._encoded = Table[Name, bytes]()
        """The (serial number, item) of each name, as msgpack, oldest first."""
        self._serial = 0
        self._first_serials = Table[bytes, int]()
        """The serial number of the first item of each living actor that has items."""
        self._names_by_owner = Table[bytes, Name | Table[Name, None]]()
        """The names of each actor's items, including those of deleted actors. Most actors have a
        single item, which needs no table."""
        self._latest_ns = 0
        """The latest deadline of any item that was ever added."""
        self._out_of_order = Table[Name, int]()
        """The deadlines of the items that were added after one with a later deadline."""
        self._unsorted_owners = Table[bytes, None]()
        """The deleted actors that may have orphaned items which are not in `_orphans` yet."""
        self._orphans: list[tuple[int, Name]] = []
        """A min-heap of the orphans' deadlines and names. It may also name items that are gone."""

    def __len__(self) -> int:
        return len(self._encoded)

    def __iter__(self) -> Iterator[Name]:
        return iter(self._encoded)

    def __contains__(self, name: object) -> bool:
        return name in self._encoded

    def __getitem__(self, name: Name) -> Dropped:
        serial, item = self._decode(self._encoded[name])
        return item if self._has_owner(serial, item) else evolve(item, is_orphaned=True)

    def __setitem__(self, name: Name, item: Dropped) -> None:
        if name in self._encoded:
            self._remove_from_owner(name)
        self._serial += 1
        self._encoded[name] = msgspec.msgpack.encode((self._serial, item))
        key = _key_of(item.timer.owner)
        self._add_to_owner(name, key)
        if item.timer.deadline_ns < self._latest_ns:
            self._out_of_order[name] = item.timer.deadline_ns
        self._latest_ns = max(self._latest_ns, item.timer.deadline_ns)
        if item.is_orphaned:
            self._unsorted_owners[key] = None
        else:
            self._first_serials.setdefault(key, self._serial)

    def __delitem__(self, name: Name) -> None:
        self._remove_from_owner(name)
        del self._encoded[name]

    def _has_owner(self, serial: int, item: Dropped) -> bool:
        """Return whether the actor for which an item was added still exists."""
        first = self._first_serials.get(_key_of(item.timer.owner))
        return not item.is_orphaned and first is not None and first <= serial

    def _add_to_owner(self, name: Name, key: bytes) -> None:
        names = self._names_by_owner.get(key)
        if names is None:
            self._names_by_owner[key] = name
        elif isinstance(names, Table):
            names[name] = None
        else:
            self._names_by_owner[key] = Table({names: None, name: None})

    def _remove_from_owner(self, name: Name) -> None:
        """Remove a name from all tables but `_encoded`. The records of an actor go with its last
        item."""
        self._out_of_order.pop(name, None)
        _, item = self._decode(self._encoded[name])
        key = _key_of(item.timer.owner)
        names = self._names_by_owner[key]
        if isinstance(names, Table) and len(names) > 1:
            del names[name]
        else:
            del self._names_by_owner[key]
            self._first_serials.pop(key, None)
            self._unsorted_owners.pop(key, None)

    def _names_of(self, key: bytes) -> list[Name]:
        names = self._names_by_owner.get(key)
        if names is None:
            return []
        return [*names] if isinstance(names, Table) else [names]

    def items_of(self, owner: Owner) -> dict[Name, Dropped]:
        """The items of all actors that have had this key."""
        return {name: self[name] for name in self._names_of(_key_of(owner))}

    def orphan(self, owner: Owner) -> None:
        """Mark the items of an actor that was deleted."""
        key = _key_of(owner)
        if self._first_serials.pop(key, None) is not None:
            self._unsorted_owners[key] = None

    def forget_all_of(self, owner: Owner) -> None:
        """Remove the items of all actors that have had this key."""
        key = _key_of(owner)
        for name in self._names_of(key):
            del self._encoded[name]
            self._out_of_order.pop(name, None)
        for by_owner in self._names_by_owner, self._first_serials, self._unsorted_owners:
            by_owner.pop(key, None)

    def names(self, skip: int, count: int) -> list[Name]:
        """Return `count` names after the first `skip`, oldest first. This decodes no item, and
        counts from the nearer end."""
        remaining = max(0, len(self) - skip)
        count = min(count, remaining)
        if skip < remaining:
            return [*islice(self._encoded, skip, skip + count)]
        newest_first = [*islice(reversed(self._encoded), remaining - count, remaining)]
        return newest_first[::-1]

    def oldest(self) -> Dropped | None:
        """The item that was added first."""
        return next(iter(self.values()), None)

    def earliest(self) -> Dropped | None:
        """Return the first of the items with the earliest deadline. This scans the items that are
        out of order."""
        first = self.oldest()
        if first is None or not self._out_of_order:
            return first
        name, deadline_ns = min(self._out_of_order.items(), key=itemgetter(1))
        return self[name] if deadline_ns < first.timer.deadline_ns else first

    def forget_oldest(self) -> None:
        """Remove the item that was added first."""
        del self[next(iter(self))]

    def oldest_orphan(self) -> tuple[int, Name] | None:
        """The earliest deadline among the items of deleted actors, and the name of that item."""
        if self._unsorted_owners:
            self._sort_orphans()
        while self._orphans:
            deadline_ns, name = self._orphans[0]
            if name in self._encoded and self._deadline_if_orphaned(name) == deadline_ns:
                return deadline_ns, name
            heappop(self._orphans)  # The item is gone, or its name now belongs to another.
        return None

    def _sort_orphans(self) -> None:
        for key in self._unsorted_owners:
            for name in self._names_of(key):
                if (deadline_ns := self._deadline_if_orphaned(name)) is not None:
                    heappush(self._orphans, (deadline_ns, name))
        self._unsorted_owners.clear()

    def _deadline_if_orphaned(self, name: Name) -> int | None:
        """Return an item's deadline if its actor was deleted, or else None. This avoids the copy
        that reading an orphan makes, which takes most of the time."""
        serial, item = self._decode(self._encoded[name])
        return None if self._has_owner(serial, item) else item.timer.deadline_ns
