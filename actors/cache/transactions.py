"""WATCH, UNWATCH, and whether EXEC may execute its transaction.

Changing a key removes its watchers from `Keyspace.watched`. So a transaction may proceed if its
client is still listed under every key that it watches. The gateway gives each watch a unique
number, and sends it with WATCH and EXEC. A disconnect is not reported: the watch is dropped after
an hour, or when there are too many. For a dropped watch, EXEC replies as if a key had changed, and
the client retries.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import Factory

from leftfold import state

from . import replies as resp
from .keyspace import parse_integer

if TYPE_CHECKING:
    from . import Cache
    from .execution import Execution

WATCHES_MAX = 100_000
KEYS_MAX = 10_000
FORGOTTEN_MS = 3_600_000


@state
class Watch:
    """What one client watches."""

    # Each key with the number of its database.
    keys: list[tuple[int, bytes]] = Factory(list[tuple[int, bytes]])
    # Whether a key had already changed when the client watched another one.
    broken: bool = False
    used_ms: int = 0


def watch(execution: Execution, arguments: list[bytes]) -> bytes:
    """WATCH watch key ..., where `watch` is the number that the gateway has added."""
    number = parse_integer(arguments[1])
    if number is None:
        return resp.NOT_INTEGER
    cache, space, now_ms = execution.cache, execution.space, execution.now_ms
    entry = cache.watches.get(number) or Watch()
    if len(entry.keys) + len(arguments) > KEYS_MAX:
        return resp.error(b"a client can watch %d keys" % KEYS_MAX)
    entry.broken = entry.broken or not _is_intact(cache, number, entry, now_ms)
    entry.used_ms = now_ms
    cache.watches.pop(number, None)  # The watches are in the order of their last use.
    cache.watches[number] = entry
    for key in arguments[2:]:
        space.take(key, now_ms)
        watching = space.watched.setdefault(key, [])
        if number not in watching:
            watching.append(number)
            entry.keys.append((execution.database, key))
    # Drop the oldest watches while they are too many, or have been idle for too long.
    while len(cache.watches) > 1:
        oldest, other = next(iter(cache.watches.items()))
        if len(cache.watches) <= WATCHES_MAX and now_ms - other.used_ms < FORGOTTEN_MS:
            break
        end_watch(cache, oldest, now_ms)
    return resp.OK


def unwatch(execution: Execution, arguments: list[bytes]) -> bytes:
    """UNWATCH watch."""
    number = parse_integer(arguments[1]) if len(arguments) > 1 else None
    if number is not None:
        end_watch(execution.cache, number, execution.now_ms)
    return resp.OK


def _is_intact(cache: Cache, number: int, entry: Watch, now_ms: int) -> bool:
    """Return whether none of a watch's keys has changed or expired."""
    for database, key in entry.keys:
        space = cache.database(database)
        has_expired = space.deadlines.get(key, now_ms) < now_ms
        if has_expired or number not in space.watched.get(key, ()):
            return False
    return True


def end_watch(cache: Cache, number: int, now_ms: int) -> bool:
    """Remove a watch. Returns whether all its keys are unchanged."""
    entry = cache.watches.pop(number, None)
    if entry is None:
        return False
    intact = not entry.broken and _is_intact(cache, number, entry, now_ms)
    for database, key in entry.keys:
        watched = cache.database(database).watched
        others = [other for other in watched.get(key, ()) if other != number]
        if others:
            watched[key] = others
        else:
            watched.pop(key, None)
    return intact
