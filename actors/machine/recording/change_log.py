"""Which actors and index entries have changed recently, for the live queries of web servers.

This is not replicated state: a replica starts recording when it is first asked, and says so when it
does not know. It may name an actor that has not changed, but never leaves one out.

A web server keeps asking what has changed after some log index. Between requests, the executor only
adds each changed actor to the set `changed`. A request closes that set into a *batch*, and is
answered by merging the batches after its log index. Where there is too much to list, None stands
for "any of them".

"Index" has two meanings here. A number such as `last_index` is a position in the log. An index that
is *followed* is one of the app's indexes over its actors, and *entries* are the items of such an
index.
"""

from collections import deque
from itertools import starmap, takewhile

from attrs import define, field, frozen

from ... import _native
from ...system_messages.web_requests import WebLoad, actor_hash

OBSERVED_MAX = 65_536
"""transaction.c stops adding to a set at this size."""
REPORTED_MAX = 4_000
"""Beyond this many actors, only their types are reported."""
ENTRIES_MAX = 1_024
"""An index stops collecting at this many changed entries, since nobody may be asking any more."""
ENTRIES_BYTES_MAX = 24 * 1024
"""The size limit for the entries in one report. Together with its actors, a report must still fit
into an answer that is not split into parts."""
ENTRY_OVERHEAD_BYTES = 3
"""What MessagePack adds to an entry."""
BATCHES_MAX = 256
WEB_SERVERS_MAX = 1_024

Entries = dict[int, list[bytes] | None]
"""The changed entries of each index by its number, or None if they are too many."""


@frozen
class Batch:
    """What changed between two requests."""

    last_index: int
    actors: frozenset[int] | None
    """The hashes of the changed actors, or None if they are too many."""
    actor_types: frozenset[int]
    entries: Entries


@define(eq=False)
class ChangeLog:
    """The change log of one executor."""

    changed: set[tuple[int, bytes]] | None = None
    """The (actor type, key) of each actor that has changed since the last batch. The executor adds
    to it. None until the first request."""
    web_loads: dict[bytes, WebLoad] = field(factory=dict[bytes, WebLoad], init=False)
    """What the web servers have said about themselves since the metrics last looked."""
    _known_after: int | None = field(default=None, init=False)
    """The changes after this log index are all in `_batches`. None if nothing is known."""
    _batches: deque[Batch] = field(factory=deque[Batch], init=False)
    _followed: dict[tuple[int, str], tuple[int, set[bytes]]] = field(factory=dict, init=False)
    """The number of each followed index, and what it has collected since the last batch, by actor
    type and index name."""

    def follow(self, actor_type: int, name: str, index: _native.Index) -> int:
        """Record the changed entries of an index from now on. Returns its number in reports."""
        if (actor_type, name) not in self._followed:
            self._followed[actor_type, name] = len(self._followed), set()
        number, collected = self._followed[actor_type, name]
        index.collect_changes(collected, ENTRIES_MAX)
        return number

    def forget(self) -> None:
        """Forget the recorded changes, since the state has changed outside a transaction."""
        self._known_after = None

    def note_load(self, load: WebLoad | None) -> None:
        """Record the load that a web server reports when it asks for changes."""
        if load is not None and len(self.web_loads) < WEB_SERVERS_MAX:
            self.web_loads[load.server] = load

    def since(self, after: int, index: int) -> Batch | None:
        """Return the changes after the log index `after`, or None if they are not known. `index` is
        the current log index."""
        self._end_batch(index)
        assert self._known_after is not None
        if not self._known_after <= after <= index:
            return None
        newer = takewhile(lambda batch: batch.last_index > after, reversed(self._batches))
        return _merged([*newer], index)

    def _end_batch(self, index: int) -> None:
        """Close what has changed since the last request into a batch. If the set of changes has
        overflowed, all that was known is discarded instead."""
        changed = self.changed or set[tuple[int, bytes]]()
        entries = self._take_entries()
        if self._known_after is None or len(changed) >= OBSERVED_MAX:
            self._known_after = index
            self._batches.clear()
        elif changed:
            is_small = len(changed) <= REPORTED_MAX
            actors = frozenset(starmap(actor_hash, changed)) if is_small else None
            self._batches.append(Batch(index, actors, frozenset(id for id, _ in changed), entries))
            if len(self._batches) > BATCHES_MAX:
                self._known_after = self._batches.popleft().last_index
        changed.clear()

    def _take_entries(self) -> Entries:
        entries: Entries = {}
        for number, collected in self._followed.values():
            if collected:
                entries[number] = [*collected] if len(collected) < ENTRIES_MAX else None
                collected.clear()
        return _bounded(entries)


def _merged(batches: list[Batch], index: int) -> Batch:
    actors: set[int] | None = set()
    types: set[int] = set()
    entries: Entries = {}
    for batch in batches:
        types |= batch.actor_types
        if actors is None or batch.actors is None or len(actors) + len(batch.actors) > REPORTED_MAX:
            actors = None
        else:
            actors |= batch.actors
        for number, changed in batch.entries.items():
            known = entries.setdefault(number, [])
            if known is None or changed is None:
                entries[number] = None
            else:
                known.extend(changed)
    listed = None if actors is None else frozenset(actors)
    return Batch(index, listed, frozenset(types), _bounded(entries))


def _bounded(entries: Entries) -> Entries:
    """Return the entries, with None in place of each list for which a report has no room."""
    bounded: Entries = dict.fromkeys(entries)
    room_bytes = ENTRIES_BYTES_MAX
    for number, changed in entries.items():
        size_bytes = 0
        if changed:
            size_bytes = sum(map(len, changed)) + ENTRY_OVERHEAD_BYTES * len(changed)
        if size_bytes <= room_bytes:
            bounded[number] = changed
            room_bytes -= size_bytes
    return bounded
