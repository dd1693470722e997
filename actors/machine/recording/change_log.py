"""Which actors recent entries have changed, for the live queries of web servers.

This is not replicated state: a replica starts recording when it is first asked, and says so when it
does not know. It may name an actor that has not changed, but never leaves one out.
"""

from collections import deque
from typing import NamedTuple

from attrs import define, field

from ...system_messages.web_requests import WebLoad, actor_hash

OBSERVED_MAX = 65_536
"""transaction.c stops adding to a set at this size."""
REPORTED_MAX = 4_000
"""Beyond this many actors, only their types are reported."""
BATCHES_MAX = 256
WEB_SERVERS_MAX = 1_024


class Batch(NamedTuple):
    """What changed between two requests."""

    last_index: int
    actors: frozenset[int] | None
    actor_types: frozenset[int]


@define(eq=False)
class ChangeLog:
    """The change log of one executor."""

    changed: set[tuple[int, bytes]] | None = None
    """What the executor has added since the last batch; None until the first request."""
    web_loads: dict[bytes, WebLoad] = field(factory=dict[bytes, WebLoad], init=False)
    """What its readers have said about themselves since the metrics last looked."""
    _known_after: int | None = field(default=None, init=False)
    _batches: deque[Batch] = field(factory=deque[Batch], init=False)

    def forget(self) -> None:
        """The state has changed outside of a transaction."""
        self._known_after = None

    def note_load(self, load: WebLoad | None) -> None:
        """A web server has asked for changes."""
        if load is not None and len(self.web_loads) < WEB_SERVERS_MAX:
            self.web_loads[load.server] = load

    def since(self, after: int, index: int) -> Batch | None:
        """The changes after an index, up to the current one; None if they are not known."""
        changed, batches = self.changed or set[tuple[int, bytes]](), self._batches
        if self._known_after is None or len(changed) >= OBSERVED_MAX:
            self._known_after = index
            batches.clear()
        elif changed:
            is_small = len(changed) <= REPORTED_MAX
            actors = frozenset(actor_hash(*actor) for actor in changed) if is_small else None
            batches.append(Batch(index, actors, frozenset(id for id, _ in changed)))
            if len(batches) > BATCHES_MAX:
                self._known_after = batches.popleft().last_index
        changed.clear()
        if not self._known_after <= after <= index:
            return None
        all_actors: set[int] | None = set()
        types: set[int] = set()
        for batch in reversed(batches):
            if batch.last_index <= after:
                break
            types |= batch.actor_types
            if (
                all_actors is None
                or batch.actors is None
                or len(all_actors) + len(batch.actors) > REPORTED_MAX
            ):
                all_actors = None
            else:
                all_actors |= batch.actors
        return Batch(index, None if all_actors is None else frozenset(all_actors), frozenset(types))
