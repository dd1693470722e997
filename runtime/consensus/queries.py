"""Handles queries and subscriptions, which bypass the log, and sends the refusals for all requests.

*Logic* is the process that applies committed log entries to the actors. A *slot* is one message in
a ring, the shared-memory queue between two processes. A *run* is several consecutive slots.
`ingress` is the ring from the gateway, which owns the sockets, and `send` is the ring to it.

A leader passes a run of queries to Raft, which tells when they may be answered and which entries
the answers must reflect (§6.4 of Ongaro's Raft thesis). Then the logic process is given them
(logic_feed.py). A replica that does not lead refuses queries and commands with the leader's
address. It serves subscriptions, unless it is still replaying its log. A refusal that finds no room
in `send` is dropped: a client without an answer asks again.
"""

from attrs import define, field

from ...raft import Raft, Role
from ...shm import Counters, Producer
from ..protocol import slots
from .admission.ingress_split import Refusal
from .compaction.log_compaction import LogCompaction
from .logic_feed import LogicFeed
from .peer_messages import PeerMessages
from .read_times import ReadTimes
from .version_floor import VersionFloor


@define(eq=False)
class Queries:
    """Passes queries to logic once Raft has confirmed the leader, or refuses them."""

    raft: Raft
    feed: LogicFeed
    peers: PeerMessages
    compaction: LogCompaction
    times: ReadTimes
    floor: VersionFloor
    """Says whether the cluster version is new enough to serve. Until then, a leader refuses too."""
    send: Producer
    counters: Counters
    leads: bool = field(default=False, init=False)
    """Whether this replica leads, and has started its term."""
    waiting: dict[int, bytes] = field(factory=dict[int, bytes], init=False)
    """The runs of queries that Raft has not confirmed, by the number (the *context*) that Raft was
    given for each."""
    next_context: int = field(default=1, init=False)

    @property
    def waiting_bytes(self) -> int:
        """The size of all queries that logic has not been given."""
        readable, waiting = self.feed.readable, self.waiting
        size = 0
        # Both are usually empty, and the tests then save the cost of a generator.
        if readable:
            size += sum(len(run) for _, run in readable)
        if waiting:
            size += sum(len(run) for run in waiting.values())
        return size

    def take(self, run: bytes, now_ns: int) -> None:
        """Take a run of queries and subscriptions from `ingress`."""
        if self.leads and self.floor.is_reached:
            self.times.before_reads(now_ns)
            self._ask_raft(run)
            return
        queries: list[memoryview] = []
        for kind, _, slot in slots.slots_of(memoryview(run)):
            if kind == slots.SUBSCRIBE:
                self._subscribe(slot, now_ns)
            else:
                queries.append(slot)
        self._refuse_each(queries)

    def confirmed(self, context: int, index: int) -> None:
        """Queue a run that Raft has confirmed, to be given to logic after the entry `index`."""
        # A negative context stands for a follower's request for the commit index.
        if context < 0:
            self.peers.leader_commit.confirmed(context, index)
        else:
            self.feed.readable.append((index, self.waiting.pop(context)))

    def _ask_raft(self, run: bytes) -> None:
        if not self.feed.has_subscribers:
            kinds = (kind for kind, _, _ in slots.slots_of(memoryview(run)))
            self.feed.has_subscribers = any(kind == slots.SUBSCRIBE for kind in kinds)
        context = self.next_context
        self.next_context += 1
        self.waiting[context] = run
        # The answers must reflect the log's last entry, unless that only brings a newer time for
        # earlier queries (read_times.py).
        needs_last = not self.times.is_own_entry_pending
        accepted = self.raft.read_index(context, needs_last=needs_last)
        # Raft may have stepped down earlier in this iteration. Then the queries in `waiting` are
        # refused at the iteration's end.
        assert accepted or self.raft.role is not Role.LEADER, "a leader takes all that may wait"

    def _subscribe(self, slot: memoryview, now_ns: int) -> None:
        """Subscribe a client at this replica.

        The reply holds past events, and later ones are streamed. The subscription is therefore
        rejected while logic is not emitting events.
        """
        run = bytes(slot) + bytes(-len(slot) % 8)
        if self.feed.is_silent:
            self.refuse(Refusal(slots.REFUSED_NOT_READY, b""), run, 1)
            return
        self.feed.has_subscribers = True
        self.times.before_reads(now_ns)
        self.feed.readable.append((self.feed.fed, run))

    # Refusing

    def refusal(self) -> Refusal | None:
        """Return the refusal for commands now, or None if they are accepted."""
        if self.leads and not self.floor.is_reached:
            obstacle = self.floor.obstacle
            return Refusal.of(slots.REFUSED_NOT_READY, obstacle, self.send.slot_bytes_max)
        if self.leads:
            return self.compaction.refusal
        hint = self.peers.leader_serves
        return Refusal.of(slots.REFUSED_NOT_LEADER, hint, self.send.slot_bytes_max)

    def refuse(self, refusal: Refusal, run: bytes, count: int) -> None:
        """Refuse each of the `count` requests of the run."""
        if self.send.write(refusal.of_each(run, count)):
            self.counters.counters["refused"].add(count)

    def refuse_logged(self, body: bytes, count: int) -> None:
        """Refuse the requests of an entry that this replica proposed before it stepped down. The
        entry may still be committed, so the refusal has a reason of its own."""
        hint = self.peers.leader_serves
        self.refuse(Refusal.of(slots.REFUSED_DEPOSED, hint, self.send.slot_bytes_max), body, count)

    def refuse_waiting(self) -> None:
        """Refuse the queries that wait for Raft, since this replica has stepped down."""
        for run in self.waiting.values():
            self._refuse_each([slot for _, _, slot in slots.slots_of(memoryview(run))])
        self.waiting.clear()

    def _refuse_each(self, queries: list[memoryview]) -> None:
        refusal = self.refusal()
        if queries and refusal is not None:
            run = b"".join(bytes(slot) + bytes(-len(slot) % 8) for slot in queries)
            self.refuse(refusal, run, len(queries))
