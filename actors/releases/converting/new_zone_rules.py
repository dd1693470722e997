"""Reloads the actors that hold local datetimes, when a new build brings other time zone rules.

A stored "9:00 in Berlin" stays 9:00, so if the zone's offset changes, it means another instant. Its
hash, its position in a set and its index entries depend on the instant. A replica that restores a
snapshot would compute them anew, and a replica that keeps its actors must agree. So each actor that
may hold such a value is encoded under the old rules and decoded under the new ones.

This is the last step of a conversion. All other steps run under the old rules, since some replicas
take them in advance, while the old build is still active.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from msgspec import inspect

from ... import _native
from ...codec.datetimes import values_in
from ...codec.declared_types import leads_to_datetime, parts_of
from ...codec.json_input import type_info
from ...codec.records import CLASSES_MAX
from ...codec.unions import UNTOUCHED
from ...errors import BuildRefused
from ...fields.constraints import all_members
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.failure import describe_error
from ...protocol.zone_files import ZoneFiles
from ...schema.routes import ActorType
from ...table import Table
from ...undeclared.serializing.codec import is_graph

HASHING_TYPES = (inspect.DictType, inspect.SetType, inspect.FrozenSetType, inspect.CustomType)
"""The types that hash their first part, which is the key or the member. A Table is a custom
type."""
HASHING_CLASSES = (dict, Table, set, frozenset)


def renewed(
    actor: ActorType, instances: Mapping[bytes, Any], old: ZoneFiles, new: ZoneFiles
) -> Table[bytes, Any] | None:
    """Return the instances as loaded under the `new` zone files, or None if none has to change.
    Raise BuildRefused if one cannot be loaded."""
    # If a zone is gone, load every actor again, to find any that uses it.
    lacks_zones = not old.names <= new.names
    keys = [key for key in instances if lacks_zones or _may_change(actor, instances[key])]
    if not keys:
        return None
    result = Table[bytes, Any](instances.items())
    for key in keys:
        RUNNING_ENTRY.zone_files = old
        body = actor.encode(instances[key])
        RUNNING_ENTRY.zone_files = new
        try:
            result[key] = _decoded(actor, body, instances[key])
        except _native.MergedKeys:
            raise BuildRefused(
                "its tzdata makes two datetimes equal that are keys of one dict or members of "
                f"one set, in an actor of the class {actor.name}: first remove one of them"
            ) from None
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (a hook may raise anything)
            raise BuildRefused(
                f"an actor of the class {actor.name} cannot be read with its tzdata "
                f"({describe_error(error)}): correct that actor, or install a newer tzdata if it "
                "lacks a zone"
            ) from None
    return result


def _may_change(actor: ActorType, instance: object) -> bool:
    """Tell whether an actor may hold a local datetime. A *graph*, which is an actor whose objects
    may be shared, is assumed to: the search would visit a shared object once for each path to it.
    Any other actor is a *tree*."""
    return actor.graph_codec.is_needed(instance) or _native.may_hold_local_time(instance)


def _decoded(actor: ActorType, body: bytes, original: object) -> Any:
    """Decode an actor, and raise MergedKeys if two keys have become equal. The reader of graphs
    raises that itself, but the decoder of trees merges keys silently."""
    instance = actor.decode(body)
    may_have_merged = not is_graph(body) and _hashes_datetimes(actor.cls)
    if may_have_merged and _count_keys(instance) < _count_keys(original):
        raise _native.MergedKeys
    return instance


@lru_cache(CLASSES_MAX)
def _hashes_datetimes(cls: type) -> bool:
    """Return whether a class declares keys or set members that are or hold datetimes."""
    infos = (member.info for member in all_members(type_info(cls)))
    containers = (info for info in infos if isinstance(info, HASHING_TYPES))
    return any(leads_to_datetime(key) for info in containers for key in parts_of(info)[:1])


def _count_keys(tree: object) -> int:
    """Count the keys of all dicts and the members of all sets in a tree."""
    count = 0
    waiting: list[Any] = [tree]
    while waiting:
        value = waiting.pop()
        if value.__class__ not in UNTOUCHED:
            count += len(value) if issubclass(value.__class__, HASHING_CLASSES) else 0
            waiting += values_in(value)
    return count
