"""`pop` of a set in the state: it takes the least member, without sorting a large set each time.

A set that has been popped keeps a sorted list beside it. The list is not state, and changes no
result. It may hold members that have left the set, which are skipped. tracked_set.c notes each member
that enters, also by a rollback, and drops the list when it can no longer follow the set.
"""

from bisect import insort
from functools import partial
from typing import Any, cast
from weakref import ref

from attrs import define

from .. import _native
from ..codec import set_order

SMALL_SET = 32
SORT_AGAIN_SHARE = 64
"""If more than one in this many members are new, sorting is cheaper than inserting each."""


@define
class _Order:
    owner: object
    """A weak reference to the set, which drops this order with it."""
    members: list[Any]
    start: int = 0
    """The members before this position have been popped."""


def least(members: set[Any]) -> Any:
    """The first in sorted order of a set that is not empty. The caller must remove it."""
    order = _order_of(members) if len(members) > SMALL_SET else None
    if order is None:
        return set_order.least(members)
    while (member := order.members[order.start]) not in members:
        order.start += 1
    return member


def _order_of(members: set[Any]) -> _Order | None:
    known = _native.POP_ORDERS.pop(id(members), None)
    added, order = known or (list[Any](), None)
    if (
        order is None
        or len(added) > len(members) // SORT_AGAIN_SHARE + 1
        or len(order.members) > 2 * len(members)
    ):
        listed = [*set[Any].__iter__(members)]
        if not _are_distinct(listed):
            return None
        owner = ref(members, partial(_native.POP_ORDERS.pop, id(members)))
        order = _Order(owner, set_order.in_order(listed))
    elif _are_distinct(added):
        for member in added:
            insort(order.members, member, order.start, key=set_order.sort_key)
    else:
        return None
    _native.POP_ORDERS[id(members)] = [], order
    return order


def _are_distinct(values: list[Any] | tuple[Any, ...]) -> bool:
    """Whether each can stand for any of these types that equals it, as 1 cannot for True."""
    kinds = {*map(type, values)} - set_order.SELF_ORDERED
    return not kinds or (
        kinds == {tuple}
        and all(_are_distinct(cast(tuple[Any, ...], one)) for one in values if type(one) is tuple)
    )
