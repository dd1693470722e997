"""Remembers, during one transaction, the order of a *local* set: one that is not stored in an
actor.

Python's order of a set may differ between replicas, so handlers see a local set in sorted order
(set_order.py). Sorting alone would lose the order of a copied set, and would be slow for each
`pop`.

Two things are kept beside such a set, until the set is freed or the transaction ends:

- A copy of a stored set *inherits* that set's order. Its other members follow in sorted order.
- A set that has been popped keeps its members in a queue, so that emptying it takes one sort.

Both depend only on what the handler has done, so they are the same on all replicas.
determinism/local_sets.c reports the members that enter such a set, and pops it. It puts
the common kinds of members into the queue itself, and leaves the others to a heap here.

A pop takes its member from the heap if there is one, and otherwise from the queue. If neither has a
member that is still in the set, the set is sorted into a new queue. A member that leaves the set is
not removed from either, and is skipped when its turn comes.
"""

from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Any
from weakref import ref

from attrs import Factory, define

from .. import _native
from ..protocol.hidden_costs import Cost
from . import member_order

Entry = tuple[member_order.Key, int, Any]
"""A member with its sort key. The number keeps the heap from comparing members."""


@define(eq=False)
class LocalOrder:
    """The order of one set. C also accesses `inherited`, `queue`, `added` and `heap`."""

    owner: object
    """A weak reference to the set, which drops this order when the set is freed."""
    inherited: list[Any] = Factory(list[Any])
    """The members of the stored set from which this set was copied, in their order."""
    queue: list[Any] = Factory(list[Any])
    """The members in order, last first. Those that have left the set are skipped."""
    added: list[Any] = Factory(list[Any])
    """The members that have entered the set, and are in neither the queue nor the heap."""
    heap: list[Entry] = Factory(list[Entry])
    """A priority queue, which replaces `queue` once a member has entered that C has not queued."""
    _present: dict[Any, Any] = Factory(dict[Any, Any])
    """For each group of equal members in the heap, such as 1 and True, the member that entered the
    set last."""
    _ranks: dict[Any, int] = Factory(dict[Any, int])
    """The position of each member in `inherited`."""
    _numbers: count[int] = Factory(count)

    def arranged(self, members: list[Any]) -> list[Any]:
        """Put the set's members in order: the inherited ones first, and then the others, sorted.
        Raises TypeError if two cannot be told apart."""
        # Each member maps to itself, so that an inherited member finds the equal object that is in
        # the set now, as 1 finds True.
        remaining = dict(zip(members, members, strict=True)) if self.inherited else {}
        if len(remaining) != len(members):  # Either nothing is inherited, or two have become equal.
            return member_order.in_total_order(members)
        first = [remaining.pop(member) for member in self.inherited if member in remaining]
        return first + member_order.in_total_order([*remaining])

    def forget_queue(self) -> None:
        """Have the next `pop` sort the set again."""
        self.queue, self.added, self.heap, self._present = [], [], [], {}

    def take_first(self, members: set[Any]) -> Any:
        """Find the first member of a set that is not empty. The caller must remove it."""
        if self.added:
            self._move_to_heap()
        if self.heap:
            _native.note_cost(Cost.SLOW_POPS, 1)
        while self.heap:
            if found := self._take_from_heap(members):
                return found[0]
        while self.queue:
            member = self.queue.pop()
            if member in members:
                return member
        self.forget_queue()
        self.queue = self.arranged(_native.unsorted_members(members))[::-1]
        return self.queue.pop()

    def _move_to_heap(self) -> None:
        """Move the queued and the added members into the heap, which then replaces the queue."""
        if len(self._ranks) < len(self.inherited):
            self._ranks = {member: rank for rank, member in enumerate(self.inherited)}
            self.inherited = [*self._ranks]
        if self.queue:
            self.heap = [*map(self._entry, self.queue)]
            heapify(self.heap)
        for member in self.added:
            heappush(self.heap, self._entry(member))
        self.queue, self.added = [], []

    def _entry(self, member: Any) -> Entry:
        """Make a member's entry in the heap. The keys of inherited members begin with 0, so they
        come before all others."""
        self._present[member] = member
        rank = self._ranks.get(member)
        if rank is not None:
            return (0, rank), next(self._numbers), member
        # A *serial* is the number that stands in for an object's address (member_order.py). It
        # nearly always decides alone, so the costly rest of that object's key is left out here.
        # `_take_from_heap` breaks any tie with the full keys.
        serial = _native.sorting_serial(member)
        member_key = ("", serial) if serial else member_order.key_of(member)
        key = (1, member_key)
        return key, next(self._numbers), member

    def _take_from_heap(self, members: set[Any]) -> list[Any]:
        """Remove the entries with the least key. Return a list with the first of their members that
        is still in the set, or an empty list. It is a list because None can be a member."""
        least_key = self.heap[0][0]
        found = dict[Any, None]()  # A dict serves as a set that keeps its order.
        while self.heap and self.heap[0][0] == least_key:
            _, _, member = heappop(self.heap)
            if member in members:
                found[self._present.get(member, member)] = None
        if len(found) < 2:
            return [*found]
        # Several members share the least key. Sort them fully, and put back all but the first.
        first, *later_members = member_order.in_total_order([*found])
        for later in later_members:
            heappush(self.heap, (least_key, next(self._numbers), later))
        return [first]


def _order_of(members: set[Any]) -> LocalOrder:
    order = _native.LOCAL_ORDERS.get(id(members))
    if order is None:
        # The weak reference calls this with itself as the argument, which `pop` takes as a default.
        forget_order = partial(_native.LOCAL_ORDERS.pop, id(members))
        order = LocalOrder(ref(members, forget_order))
        _native.LOCAL_ORDERS[id(members)] = order
    return order


def inherit(members: set[Any], order: list[Any]) -> set[Any]:
    """Give a new set this order for the rest of the transaction, and return the set."""
    if len(members) > 1:
        _order_of(members).inherited = order
    return members


def take_first(members: set[Any]) -> Any:
    """Find the first member of a set that is not empty. The caller must remove it."""
    order = _order_of(members)
    try:
        return order.take_first(members)
    except BaseException:
        order.forget_queue()
        raise
