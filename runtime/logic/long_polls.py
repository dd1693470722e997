"""Holds the query of an idle worker or exporter until there is work for it, so that it need not poll.

A held query is answered as if it had only then arrived. Its answer reflects a state that is at
least as new as Raft required when it arrived, so the answer is linearizable even on a replica that
has lost the lead meanwhile. None of this is replicated, and an early answer is always correct: its
client just asks again.

Workers that wait for the same effects are woken one at a time, so that they do not race for the
leases. The logic process cannot tell whether a woken worker has died, so the others wait only for
TURN_NS.

A held query is called a *poll*. Polls that wait for the same thing share a queue, whose key
(`_Effects` or `_Events`) describes that thing, and can `find` it in the state.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from attrs import define, field

from ...actors.machine.requests.effect_offers import first_offer
from ...actors.machine.requests.system import DECODERS
from ...actors.machine_state.retained_events import Position
from ...actors.machine_state.state import State
from ...actors.message import message_version
from ...actors.protocol.slot_layout import COMMAND
from ...actors.system_messages.system_requests import SYSTEM, ReadEvents, ReadyEffects

POLLS_MAX = 1_000
POLL_BYTES_MAX = 8 * 1024
"""A query beyond either limit is answered at once, so its client falls back to polling."""
QUEUES_MAX = 64
"""The limit on different things to wait for, each of which is checked after every entry."""
WAIT_MS_MAX = 10_000
TURN_NS = 20_000_000
"""How long a woken worker has to lease an effect, before all others are woken too."""
NEVER_NS = 1 << 63
_REQUESTS = (message_version(ReadyEffects), message_version(ReadEvents))
"""The numbers of the system queries that may be held. A system request has its number in the slot's
`version` field."""


class _Effects(NamedTuple):
    """What a worker waits for: an effect of one of these classes, unless it is for a host for which
    the worker has no free slot."""

    message_ids: tuple[int, ...]
    full_hosts: frozenset[str]

    def find(self, state: State) -> str | None:
        """Return the key of the effect that a worker would lease first, or None."""
        ready = state.timers.effects.ready
        for id in self.message_ids:
            if (
                id in ready
                and ready[id].effects
                and (key := first_offer(state, id, self.full_hosts))
            ):
                return key
        return None


class _Events(NamedTuple):
    """What an exporter waits for: a change in the retained events, all of which it has already
    read. Any new event changes one of these fields."""

    kept: int
    """How many events are retained."""
    floor: Position
    """The position up to which events are gone."""

    def find(self, state: State) -> str | None:
        """Return "" if the retained events have changed, or else None. Exporters need not take
        turns."""
        events = state.events.kept
        return None if (len(events), events.floor) == self else ""


class _Poll(NamedTuple):
    """A held query: its bytes, its client's session, and when it times out."""

    slot: bytes
    session: bytes
    due_ns: int


@define(eq=False)
class _Queue:
    """The polls that wait for the same thing, oldest first."""

    polls: list[_Poll] = field(factory=list[_Poll])
    offered: str = ""
    """The effect for which a worker was woken last."""
    turn_ends_ns: int = NEVER_NS
    """When the other workers are woken too, or NEVER_NS if no effect is waiting for a woken
    worker."""


@define(eq=False)
class LongPolls:
    """The held queries of one replica."""

    clock_ns: Callable[[], int]
    count: int = field(default=0, init=False)
    due_ns: int = field(default=NEVER_NS, init=False)
    """No poll is due before this time, unless the state changes."""
    _queues: dict[_Effects | _Events, _Queue] = field(
        factory=dict[_Effects | _Events, _Queue], init=False
    )

    def hold(self, query: memoryview, state: State) -> bool:
        """Hold a QUERY slot if it asks to wait and there is nothing for it yet. Return whether it
        is held."""
        _, _, id, session, _, _, key_length, number = COMMAND.unpack_from(query)
        if id != SYSTEM or number not in _REQUESTS or len(query) > POLL_BYTES_MAX:
            return False
        try:
            request = DECODERS[number](bytes(query[COMMAND.size + key_length :]))
        except ValueError, RecursionError:
            return False
        if isinstance(request, ReadyEffects):
            wanted = _Effects(tuple(request.message_ids), frozenset(request.full_hosts or ()))
            self._end_wait_of(session)
        # An exporter is answered at once if events that it has not read are gone, or are waiting.
        elif state.events.floor > request.after or state.events.kept.bytes_after(request.after):
            return False
        else:
            wanted = _Events(len(state.events), state.events.floor)
        if not request.wait_ms or self.count >= POLLS_MAX:
            return False
        if wanted not in self._queues:
            if len(self._queues) >= QUEUES_MAX or wanted.find(state) is not None:
                return False
            self._queues[wanted] = _Queue()
        due_ns = self.clock_ns() + min(request.wait_ms, WAIT_MS_MAX) * 1_000_000
        self._queues[wanted].polls.append(_Poll(bytes(query), session, due_ns))
        self.count, self.due_ns = self.count + 1, min(self.due_ns, due_ns)
        return True

    def has_due(self, state: State) -> bool:
        """Return whether `take_due` has something to do. This runs after every entry."""
        for wanted, queue in self._queues.items():
            # Something is due unless `find` gives what it gave last time: the effect that a worker
            # was already woken for, or None.
            if wanted.find(state) != (queue.offered or None):
                return True
        return self.clock_ns() >= self.due_ns

    def take_due(self, state: State) -> list[bytes]:
        """Remove and return the queries to answer now."""
        now_ns, slots = self.clock_ns(), list[bytes]()
        for wanted, queue in [*self._queues.items()]:
            if now_ns >= self.due_ns:
                # Take the polls that have timed out.
                slots += (poll.slot for poll in queue.polls if poll.due_ns <= now_ns)
                queue.polls = [poll for poll in queue.polls if poll.due_ns > now_ns]
            slots += (poll.slot for poll in _woken(queue, wanted.find(state), now_ns))
            if not queue.polls:
                del self._queues[wanted]
        self.count -= len(slots)
        self.due_ns = min(self._times_ns(), default=NEVER_NS)
        return slots

    def take_all(self) -> list[bytes]:
        """Take all held queries, since the replica is stopping."""
        slots = [poll.slot for queue in self._queues.values() for poll in queue.polls]
        self._queues, self.count, self.due_ns = {}, 0, NEVER_NS
        return slots

    def _end_wait_of(self, session: bytes) -> None:
        """Make a worker's earlier query due at once. A worker that asks again has withdrawn that
        query, which must not use up a turn."""
        for wanted, queue in self._queues.items():
            if not isinstance(wanted, _Effects):
                continue
            for at, poll in enumerate(queue.polls):
                if poll.session == session:
                    queue.polls[at] = poll._replace(due_ns=0)
                    self.due_ns = 0

    def _times_ns(self) -> Iterator[int]:
        for queue in self._queues.values():
            yield queue.turn_ends_ns
            yield from (poll.due_ns for poll in queue.polls)


def _woken(queue: _Queue, found: str | None, now_ns: int) -> list[_Poll]:
    """Remove and return the polls to answer, given the result of `find`.

    - None means that there is no work, so nobody is woken.
    - The key of a new effect wakes one worker. If the effect is still there after that worker's
      turn, it wakes all.
    - "" means new events, which wake all exporters.
    """
    woken_count = 0
    if found is None:
        queue.offered, queue.turn_ends_ns = "", NEVER_NS
    elif found and found != queue.offered:
        queue.offered, queue.turn_ends_ns = found, now_ns + TURN_NS
        woken_count = 1
    elif not found or now_ns >= queue.turn_ends_ns:
        woken_count = len(queue.polls)
    woken, queue.polls = queue.polls[:woken_count], queue.polls[woken_count:]
    return woken
