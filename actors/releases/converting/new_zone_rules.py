"""Renews the actors that hold local datetimes, for a build that brings other rules of time zones.

Such a datetime keeps its wall clock, so its instant may move. Its hash, its place in a set and its entries
in indexes must then be those that a replica gets which restores a snapshot.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from ... import _native
from ...errors import BuildRefused
from ...heaps.codec import is_heap
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.zone_files import ZoneFiles
from ...schema.routes import ActorType
from ...table import Table

MERGED = "have become equal"
"""What heaps/heap_reader.c says of two keys or members."""


def renewed(
    actor: ActorType, instances: Mapping[bytes, Any], old: ZoneFiles, new: ZoneFiles
) -> Table[bytes, Any] | None:
    """The instances under the new files; None if none has to change. Raises BuildRefused."""
    # The search would visit a shared object once for each path to it.
    is_graph = "__holds_undeclared__" in vars(actor.cls)
    keys = [key for key in instances if is_graph or _native.may_hold_local_time(instances[key])]
    if not keys:
        return None
    result = Table[bytes, Any](instances.items())
    for key in keys:
        RUNNING_ENTRY.zone_files = old
        body = actor.encode(instances[key])
        heap = None if is_heap(body) else _as_heap(actor, instances[key])
        RUNNING_ENTRY.zone_files = new
        try:
            if heap:  # The decoder of a tree would merge equal keys in silence.
                _check_keys(actor, heap)
            result[key] = actor.decode(body)
        except (msgspec.ValidationError, ValueError) as error:
            if MERGED in str(error):
                raise BuildRefused(
                    "its tzdata makes two datetimes equal that are keys of one dict or members of "
                    f"one set, in an actor of the class {actor.name}: first remove one of them"
                ) from None
            raise BuildRefused(
                f"an actor of the class {actor.name} holds a time zone that its tzdata lacks: "
                "install a newer tzdata"
            ) from None
    return result


def _as_heap(actor: ActorType, instance: object) -> bytes | None:
    """None for a tree that holds what no heap can name."""
    try:
        return actor.heaps.write(instance)
    except TypeError, ValueError:
        return None


def _check_keys(actor: ActorType, heap: bytes) -> None:
    """Raise ValueError if two have become equal. All else is for the tree's decoder to judge."""
    try:
        actor.heaps.read_untracked(heap)
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        if MERGED in str(error):
            raise
