"""Implements `pop` for a set in the state.

The built-in `pop` takes whichever member comes first in the hash table, which differs between
replicas. This one takes the least member. A search for it in each call would make this loop
quadratic:

    while self.waiting:
        serve(self.waiting.pop())

So a large set that has been popped keeps a sorted list beside it, in `_native.POP_ORDERS`.
tracked_set.c notes each member that enters the set, also by a rollback, and the next `pop`
inserts those into the list. Members that have left the set stay in the list, and are skipped. If
tracked_set.c can no longer follow the set, it drops the list.

Invariant: the list is not state, and changes no result.
"""

from bisect import insort
from functools import partial
from typing import Any
from weakref import ref

from attrs import define

from .. import _native
from ..codec import set_order

SMALL_SET = 32
"""A set of up to this size is simply searched."""
SORT_AGAIN_SHARE = 64
"""If more than one in this many members are new, sorting is cheaper than inserting each."""


@define
class _Order:
    """The sorted list of one set."""

    owner: object
    """A weak reference to the set, which drops this order with it."""
    members: list[Any]
    entered: dict[Any, Any]
    """The members that were added since the sort. `members` may still list an equal value that has
    left the set, such as 1 for True."""
    start: int = 0
    """The members before this position have been popped."""


def least(members: set[Any]) -> Any:
    """Return the least member of a set that is not empty. The caller must remove it."""
    # LOCAL_ORDERS lists the sets for which the transaction keeps an order of its own
    # (codec/local_sets.py).
    if (
        len(members) <= SMALL_SET
        or _may_hold_objects(members)
        or id(members) in _native.LOCAL_ORDERS
    ):
        return set_order.least(members)
    try:
        order = _order_of(members)
    except TypeError:  # It holds something that no field could, and so has no order.
        return set_order.least(members)
    while True:
        member = order.members[order.start]
        if member in members and order.entered.get(member, member) is member:
            return member
        order.start += 1


def _may_hold_objects(members: set[Any]) -> bool:
    """Return whether a set may hold objects, whose order can change while they are in the set
    (codec/member_order.py)."""
    return (
        _native.runs_app_with_undeclared()
        and type(next(set[Any].__iter__(members))) not in set_order.SELF_ORDERED
    )


def _order_of(members: set[Any]) -> _Order:
    """Return a set's sorted list, after bringing it up to date. Raises TypeError if the members
    have no order."""
    # The entry is a pair: the members that the set has gained since the last call, and the order.
    known = _native.POP_ORDERS.pop(id(members), None)
    added, order = known or (list[Any](), None)
    # Sort from scratch if there is no list, if many members are new, or if over half of the list
    # has left the set.
    if (
        order is None
        or len(added) > len(members) // SORT_AGAIN_SHARE + 1
        or len(order.members) > 2 * len(members)
    ):
        owner = ref(members, partial(_native.POP_ORDERS.pop, id(members)))
        order = _Order(owner, set_order.strictly_in_order([*set[Any].__iter__(members)]), {})
    else:
        try:
            for member in added:
                insort(order.members, member, order.start, key=set_order.sort_key)
                order.entered[member] = member
        except Exception:  # noqa: BLE001 (one that was rolled back may be any value)
            return _order_of(members)  # Sort it anew, as a replica that has just restored it would.
    _native.POP_ORDERS[id(members)] = [], order
    return order
