"""The invariants that every simulated cluster keeps, checked while it runs.

They are judged from the outside where that is possible: by what leaves a replica, against what its
disk has synced. The numbers are those of ARCHITECTURE.md. I1 to I3 and I11 hold by construction here,
processes.py checks I12, and workload.py checks what clients see, which includes I9.
"""

from collections import Counter, defaultdict
from typing import NamedTuple

from leftfold.actors.protocol.slot_layout import COMMAND, EVENT, REPLY, SlotType
from leftfold.raft import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    RequestVote,
    RequestVoteReply,
)
from leftfold.runtime.protocol import raft_messages, slots

KINDS = {layout.tag: layout.kind for layout in raft_messages.LAYOUTS}
STRUCTURE_CHECK_ENTRIES = 50
"""A check of the timers and the jobs reads all of them, so it runs once in this many entries."""


class Violation(AssertionError):
    """The cluster has broken a promise."""


class Durable(NamedTuple):
    """What a replica's disk is known to hold."""

    term: int = 0
    voted_for: int = 0
    last: int = 0
    last_term: int = 0


def require(condition, text):
    if not condition:
        raise Violation(text)


def is_quorum(ids, membership):
    return all(2 * len(voters & ids) > len(voters) for voters in membership.quorum)


def membership_of(replica):
    return replica.generation.consensus.consensus.raft.membership


class Checks:
    def __init__(self, reached):
        self.reached = reached
        self.compares_digests = True
        """A test of an app that is not deterministic turns this off."""
        self.committed = 0
        """The highest index that any replica has known to be committed."""
        self._durable = defaultdict(Durable)
        self._longest = defaultdict(int)
        """The longest log that each replica has ever had on disk."""
        self._owed = defaultdict(int)
        """The committed entries that each replica has held, and must hold while it counts."""
        self._lost = {}
        """The same, as of the moment at which its disk was damaged."""
        self._promised = defaultdict(lambda: (0, 0))
        """The newest term and vote on which each replica has acted."""
        self._committed_at_start = {}
        self._applied = {}
        self._leaders = {}
        self._digests = {}
        self._heartbeat_replies = defaultdict(Counter)
        """For each leader, how many of its heartbeats each peer has answered."""
        self._queries = {}
        """Those numbers and the membership, as they were when each query arrived."""

    def restored(self, replica, index):
        """The cluster begins with this replica, whose log is committed up to the index."""
        self.committed = self._longest[replica.id] = index

    def starting(self, replica):
        self._committed_at_start[replica.id] = self.committed
        self._applied[replica.id] = 0

    def emptied(self, replica):
        self._durable.pop(replica.id, None)
        self._promised.pop(replica.id, None)
        self._lost.pop(replica.id, None)

    def lost_unnoticed(self, replica):
        """It may vote while it lacks entries, for a candidate that has them."""
        self._durable.pop(replica.id, None)
        self._lost[replica.id] = self._owed.pop(replica.id, 0)

    def recovered(self, replica, journal):
        """A member knows its vote, and knows of each committed entry that it no longer has."""
        id, log, note, doubt = replica.id, journal.log_index, journal.note, journal.doubt
        vote, promised = (log.term, log.voted_for), self._promised[id]
        require(vote >= promised, f"replica {id} votes for {promised}, but recovers only {vote}")
        known = max(log.last, note.last if note else 0, doubt.index if doubt else 0)
        lost = self._lost.pop(id, 0)
        require(
            known >= lost,
            f"replica {id} has lost committed entries up to {lost}, but knows of none after {known}",
        )

    def ready(self, replica, index):
        committed = self._committed_at_start[replica.id]
        require(
            index >= committed,
            f"replica {replica.id} is ready at entry {index}, but {committed} was committed before it started",
        )

    def log_synced(self, replica, log):
        self._durable[replica.id] = Durable(log.term, log.voted_for, log.last, log.last_term)
        self._longest[replica.id] = max(self._longest[replica.id], log.last)
        if log.commit > log.last and replica.generation.journal.process.journal.note is None:
            raise Violation(f"I6: replica {replica.id} stores commit {log.commit} > {log.last}")

    def consensus_ran(self, replica, consensus, membership_before):
        commit = consensus.counters.counters["commit_index"].value
        if commit <= self.committed:
            return
        self.committed = commit
        holders = {id for id, last in self._longest.items() if last >= commit}
        require(
            any(
                is_quorum(holders, membership)
                for membership in (membership_before, consensus.raft.membership)
            ),
            f"I4: replica {replica.id} commits entry {commit}, which only {sorted(holders)} have on disk",
        )

    def logic_ran(self, replica, logic):
        id, index = replica.id, logic.machine.state.index
        if index == self._applied[id]:
            return
        require(index > self._applied[id], f"I5: logic of replica {id} goes back to entry {index}")
        require(index <= self.committed, f"I5: replica {id} applies the uncommitted entry {index}")
        if index // STRUCTURE_CHECK_ENTRIES > self._applied[id] // STRUCTURE_CHECK_ENTRIES:
            logic.machine.state.timers.check()
            logic.machine.state.jobs.check()
        self._applied[id] = index
        self._owed[id] = max(self._owed[id], min(index, self._durable[id].last))
        if self.compares_digests:
            digest, first = self._digests.setdefault(index, (logic.machine.digest, id))
            require(
                digest == logic.machine.digest,
                f"I7: after entry {index}, replica {id} has another digest than replica {first} had",
            )

    def requests_arrived(self, replica, run):
        for kind, _, slot in slots.slots_of(run):
            if kind == SlotType.QUERY and replica.generation.consensus.consensus is not None:
                key = replica.id, *COMMAND.unpack_from(slot)[3:5]
                before = self._heartbeat_replies[replica.id].copy()
                self._queries.setdefault(key, (before, membership_of(replica)))

    def _query_answered(self, replica, session, number):
        """Unless a quorum has followed this leader since the query arrived, another leader may have
        changed the state. Clients would see that only if one happened to exist."""
        before, membership = self._queries.pop((replica.id, session, number), (None, None))
        if membership == membership_of(replica):
            followers = {replica.id, *(self._heartbeat_replies[replica.id] - before)}
            require(
                is_quorum(followers, membership),
                f"replica {replica.id} risks a stale read: only {sorted(followers)} have confirmed it",
            )

    def outputs_sent(self, replica, run):
        """I4, I8: a reply or an event comes from an entry that is committed, and on this disk."""
        durable = min(self.committed, self._longest[replica.id])
        for kind, _, slot in slots.slots_of(memoryview(run)):
            if kind == SlotType.REPLY:
                index = REPLY.unpack_from(slot)[5]
                require(index <= durable, f"I4: replica {replica.id} replies for entry {index}")
            elif kind == SlotType.ANSWER:
                self._query_answered(replica, *REPLY.unpack_from(slot)[3:5])
            elif kind == SlotType.EVENT:
                index = EVENT.unpack_from(slot)[3]
                require(index <= self.committed, f"I8: replica {replica.id} emits from {index}")

    def message_sent(self, replica, slot):
        length, _, tag = slots.HEADER.unpack_from(slot)
        kind, id = KINDS[tag], replica.id
        if kind is HeartbeatReply:
            self._heartbeat_replies[int.from_bytes(slot[8:16], "little")][id] += 1
            return
        if kind in (Heartbeat, AppendEntries, InstallSnapshot):
            term = int.from_bytes(slot[24:32], "little")
            leader = self._leaders.setdefault(term, id)
            if leader != id:
                raise Violation(f"term {term} has two leaders, {leader} and {id}")
            if kind is InstallSnapshot:
                self.reached["snapshot chunk"] += 1
            return
        match raft_messages.decode(slot[:length]):
            case RequestVote(pre_vote=False, term=term):
                self._voted(id, term, id)
            case RequestVoteReply(granted=True, pre_vote=False, term=term, target=candidate):
                self._voted(id, term, candidate)
            case AppendEntriesReply(success=True, term=term, index=index, repairing=repairing):
                durable = self._durable[id]
                require(
                    (durable.term, durable.last) >= (term, index),
                    f"I4: replica {id} acknowledges entry {index} in term {term}, with {durable}",
                )
                self._promised[id] = max(self._promised[id], (term, 0))
                if repairing:
                    self.reached["acknowledgement under repair"] += 1
                else:
                    self._counts(id)
            case AppendEntriesReply(success=False):
                self.reached["refused entries"] += 1

    def _voted(self, id, term, candidate):
        durable = self._durable[id]
        require(
            durable.term > term or (durable.term, durable.voted_for) == (term, candidate),
            f"I4: replica {id} votes for {candidate} in term {term}, with {durable}",
        )
        self._promised[id] = max(self._promised[id], (term, candidate))
        self._counts(id)

    def _counts(self, id):
        last, owed = self._durable[id].last, self._owed[id]
        require(
            last >= owed,
            f"replica {id} counts toward a quorum with {last} entries, but had {owed} committed ones",
        )
