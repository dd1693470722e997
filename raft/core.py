"""The Raft state machine: one replica's term, vote, log, commit index and membership.

Deterministic: the same configuration, recovered state and sequence of calls produce the same
`Ready`s. There is no clock (time is `tick()`), no I/O, and no randomness beyond the seed. Section
numbers are those of the Raft paper, extended version; "thesis" is Ongaro's dissertation. Labels
such as I6 refer to the invariants in ARCHITECTURE.md. The *journal* is the process that writes the
log to disk, and *logic* is the process that applies it.

    in                                          out: ready() -> Ready
    tick()                    time passes       send_now, send_after_persist   to peers
    step(message)             a peer's message  persist                        to the journal
    propose(kind, body, t)    a client command  restore, apply, reads          to logic
    read_index(context)       a client query    fetch, fetch_chunks            to the journal
    persisted(sequence)       writes synced     term_to_start, role_changed,
    applied(index)            entries applied   membership, repaired           to the shell
    fetched(peer, entries)    entries read from the journal
    fetched_chunk(peer, …)    a snapshot chunk read from the journal
    snapshot_taken(stored)    this replica has written a snapshot of its own
    compacted(first)          the journal has discarded all entries before `first`
    snapshot_received(…)      a snapshot from the leader is complete, checked and durable
    snapshot_refused(index)   that snapshot is corrupt
    change(change)            the operator requests a membership change
    transfer(target)          the operator requests a leadership transfer
    retune(config)            the shell has measured the network

Inputs only change memory. The resulting work is returned by `ready()`, which the shell (the program
around this core) calls after each batch of inputs; see ready.py for the contract. Work is batched
between calls: one write, one AppendEntries per peer, and one heartbeat round for all queries.

* The only voter of a cluster skips both waiting and pre-vote: its first tick makes it a candidate.
* A candidate requests votes, and counts its own, only when its vote *and its whole log* are
  durable: voters compare their log with the candidate's, which must therefore survive a crash.
* A leader replicates entries in parallel with its own disk write (thesis §10.2.1), and counts
  itself toward the commit quorum only for entries that are durable on its disk.
* The term's first entry needs a time, and the core has no clock. So a new leader does not append it
  by itself: `Ready.term_to_start` asks the shell to call `start_term(time_ns)`; the shell's log
  time then continues from that time. Until then `propose` and `read_index` refuse. The leader sends
  heartbeats meanwhile.
* `Ready.apply` names entries that are committed *and durable here*, so a shell can always read them
  back from its own journal, and logic never applies what this disk does not have. A leader whose
  disk takes long to write what is committed transfers leadership to a replica whose disk has it.
* A configuration takes effect as soon as it is in the log, committed or not (§6). A replica
  therefore remembers every configuration in its log, including those that a truncation could
  reinstate. Configuration entries need no clock: they reuse the previous entry's log time.
* A replica that lost part of its log, or its whole disk, catches up like any lagging follower.
  Until the rule in repair.py is met, it does not vote, campaign or count toward a quorum.
* A replica that dropped an unreadable last batch votes as if it still had it (doubt.py).
* An initial member with an empty disk cannot tell a new cluster from a lost disk. It assumes the
  latter, and votes only for a candidate whose log is also empty. Such a candidate needs pre-votes
  from all initial members, so no cluster is bootstrapped while any of them has, or might have,
  entries. A new cluster therefore starts only once all its initial members are up.
  Until its vote is durable, such a member takes no entries from a leader that has committed none.
  If it held their only copy, it could neither campaign nor let the others bootstrap again.

`applying` is the last index that `Ready.apply` has handed out, and `applied` the last that logic
has finished. An *elector* is a voter of either half of a joint configuration (membership.py). An id
of 0 means no replica, as in `leader_id` and `voted_for`.

The *hard state* is what a replica stores besides its log: its term, its vote and a commit index.
Each write that `ready()` hands to the journal is a `Persist` with a rising *sequence* number. What
is in a write is *submitted* from then on, and *durable* once `persisted` reports that number. *Log
time* is the leader's clock as the entries record it.

A leader keeps a `Progress` for each peer (progress.py), in which `match` is the last index that the
peer is known to have, and `next` is the next index to send. It has two connections, or *flows*, to
each peer: the regular one, and the *bulk* flow for snapshots and for a peer that is far behind. A
*probe* is a message that asks how much of the log, or of a snapshot, the peer has. A leader numbers
its heartbeats in *rounds*, and answers a query once a quorum has replied to a round that began
after the query arrived. To *bootstrap*, or *found*, a cluster is to elect its first leader.

The class begins with read-only properties, the inputs, the handover to the shell's fast path, and
`ready()`. The private methods follow, grouped by topic in this order: sending, terms and roles,
votes, a dropped batch, the follower's log, repair and snapshots, the membership, and the leader.

The common case, an entry from its proposal to its application, passes through these methods:

1. On the leader, `propose` appends the entry. `ready()` then sends it (`_replicate`) and submits it
   to the journal (`_take_persist`).
2. On a follower, `_on_append_entries` appends it. The reply waits for the follower's disk
   (`_send`).
3. On the leader, `_on_append_entries_reply` and `persisted` call `_advance_commit`.
4. Once the entry is committed, `ready()` hands it to logic (`_take_apply`).

Invariant: applied <= applying <= min(commit, durable) <= last (I6).
"""

import random
from bisect import bisect_right
from collections import deque
from collections.abc import Sequence

from attrs import define, frozen

from .bulk_steps import FastPathState
from .config import Config
from .doubt import Doubt, LogEnd
from .errors import ProtocolViolation, StateLost
from .log import Log
from .membership import CHANGE_PENDING, Change, Membership, Refused
from .messages import (
    CONFIGURATION,
    TERM_START,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from .observer import EventKind, Observation, Observer
from .progress import Progress, ProgressState
from .quorum import Quorum, agreed, lost, won
from .ready import NOTHING, Fetch, FetchChunk, Persist, Read, Ready, Restart, SnapshotChunk
from .repair import Damage, Repair
from .role import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE
from .snapshot_transfer import Incoming, Stored, checksum

OWN_DISK_TIMEOUTS = 4
"""How many election timeouts a committed entry may wait for the leader's own disk."""
BULK_GRACE_ROUND_TRIPS = 3
"""How many round trips the bulk flow, which carries snapshots and catch-up entries, may go
unacknowledged: one for the trip itself, one for its queue, and one to spare."""
SUCCESSOR_TICKS = 2
"""How many ticks apart followers campaign once they suspect their leader. Their ticks are not in
phase, so a single tick might not keep them apart."""
QUICK_ROUNDS = 3
QUICK_ROUND_TICKS = (3, 8)
"""How many pre-votes a follower repeats early once it suspects its leader, and the range of the
wait between them. A pre-vote raises no term and waits for no disk, so repeating it disturbs
nobody."""


@frozen
class Received:
    """The header of a snapshot that was received in chunks and verified."""

    index: int
    term: int
    time_ns: int
    size: int
    membership: Membership


@define
class _Write:
    """A Persist that the journal has not confirmed. `last` is the log's last index as of this
    write, and is lowered if the log is truncated meanwhile. `chunk_bytes` is the size of the
    snapshot chunks in the write."""

    sequence: int
    hard_state: HardState
    last: int
    chunk_bytes: int = 0


@define
class _PendingRead:
    """A query batch: which index it must see, and which heartbeat round confirms it. `context` is
    the shell's number for the batch."""

    context: int
    index: int
    round: int


def _check_recovered(hard_state: HardState, log: Log, applied: int, damage: Damage | None) -> None:
    """Raise StateLost if the recovered log lacks entries that the journal has not reported lost."""
    if damage is None and hard_state.commit > log.last:
        raise StateLost(
            f"Committed up to {hard_state.commit} and a snapshot at {applied}, "
            f"but the log is {log.first}…{log.last}: entries were lost."
        )
    if not log.first - 1 <= applied <= log.last:
        raise StateLost(
            f"A snapshot at {applied}, but the log is {log.first}…{log.last}: entries were lost."
        )


class Raft:
    """One replica. Not thread-safe, not re-entrant.

    `hard_state` and `log` are what the journal recovered *and has synced*. `applied` is the index
    of the snapshot that logic starts from. `configurations` lists the configurations of the
    snapshot and of the log after it, in order, each with its index; before the first, `config`
    applies. `damage` is the journal's record of lost entries, and `doubt` is its record of a
    dropped batch (ready.py).
    """

    def __init__(
        self,
        config: Config,
        hard_state: HardState,
        log: Log,
        applied: int | None = None,
        *,
        configurations: Sequence[tuple[int, Membership]] = (),
        damage: Damage | None = None,
        observer: Observer | None = None,
        doubt: LogEnd | None = None,
    ) -> None:
        applied = log.first - 1 if applied is None else applied
        _check_recovered(hard_state, log, applied, damage)
        self.config = config
        self.log = log
        self.role = FOLLOWER
        # A torn write may have left a term's entries without its hard state. Nothing in that hard
        # state was promised to anyone, so this replica is free to vote.
        last_term = log.last_term if damage is None else max(log.last_term, damage.last_term)
        is_torn = hard_state.term < last_term
        self.term = last_term if is_torn else hard_state.term
        self.voted_for = 0 if is_torn else hard_state.voted_for
        self.leader_id = 0
        self.commit = max(min(hard_state.commit, log.last), applied)
        self._repair = None if damage is None else Repair(damage)
        # Where each voter's log ended when it last asked for a vote. This is only for operators.
        self.log_ends: dict[int, LogEnd] = {}
        self._doubt = None if doubt is None else Doubt(doubt)
        # How far this log is known to agree with the leader's, from the AppendEntries of this term
        # since this start. It matters only while the log has no entry of this term.
        self._matched = 0
        # The observer is set last, so that recovery emits no events.
        self._observer: Observer | None = None
        self._random = random.Random(config.seed * 1_000_003 + config.id)

        # The configurations that the log and its snapshot hold, by index; the last one is active.
        initial = Membership(voters=config.voters, learners=config.learners)
        self._configurations = [(0, initial), *configurations]
        indexes = [index for index, _ in self._configurations]
        assert indexes == sorted(set(indexes)) and indexes[-1] <= log.last, indexes
        self.membership = initial
        self.membership_index = 0
        self._quorum: Quorum = ()
        # Whether this replica is an elector that is not under repair, and whether it is also the
        # only elector.
        self._is_elector = False
        self._is_alone = False
        # Whether a leader has a further step to take for this configuration (_settle_membership).
        self._unsettled = False
        self._adopt_membership()
        if self._may_bootstrap and self.membership.electors == frozenset({self.id}):
            raise StateLost("The log may have been lost, and there is no other voter to ask.")

        # Whether each voter that has answered the current campaign has granted its vote.
        self._votes: dict[int, bool] = {}
        # The term that the last pre-campaign asked about.
        self._asked_term = 0
        # The term for which each candidate was granted a pre-vote. Only pre-votes granted since
        # this start are valid, because the disk may have been wiped before it.
        self._pre_votes_granted: dict[int, int] = {}
        # These times are in ticks. A leader uses `_election_elapsed` for its check of the quorum,
        # and as the time limit of a transfer.
        self._election_elapsed = 0
        self._heartbeat_elapsed = 0
        self._election_timeout = self._draw_election_timeout()
        # How many early pre-votes are left, while this replica suspects its leader.
        self._quick_rounds = 0

        # Leadership.
        self._peers: dict[int, Progress] = {}
        # The index of this leader's first entry. It is 0 on any other replica, and on a leader
        # before start_term(), so it also tells whether proposals can be accepted.
        self._term_start_index = 0
        # The peer that is to take over as leader, and whether it has been told to campaign.
        self._transfer_target = 0
        self._transfer_sent = False
        # The index that a peer has and this leader's own disk still lacks, and for how many ticks.
        self._awaited = 0
        self._awaited_ticks = 0
        self._reads: deque[_PendingRead] = deque()
        self._round = 0

        # Durability: what the journal has synced, what is submitted, and what is still to submit.
        self._durable_hard_state = hard_state
        self._durable_last = log.last
        self._submitted_hard_state = hard_state
        self._submitted_last = log.last
        # For the next write: the first submitted entry to remove, the snapshot after which the log
        # now starts, and a loss of entries that was just noticed.
        self._truncate_from: int | None = None
        self._restart: Restart | None = None
        self._new_damage: Damage | None = None
        self._damage_sequence = 0  # The write that records the damage.
        self._chunks: list[SnapshotChunk] = []
        self._undurable_chunk_bytes = 0
        # The sequence numbers of the last submitted write, and of the last durable one.
        self._sequence = 0
        self._persisted = 0
        self._writes: deque[_Write] = deque()

        # Snapshots: the newest local one, and the one being received from the leader.
        self._stored: Stored | None = None
        self._incoming: Incoming | None = None
        # Whether the leader's log extended past its last AppendEntries.
        self._catching_up = False

        # Logic: what it has applied, what it has been given, and the sizes in between.
        self._applied = applied
        self._applying = applied
        self._unapplied: deque[tuple[int, int]] = deque()  # (index, bytes of the body)
        self._unapplied_bytes = 0

        # Output pending for ready(), and whether there may be any.
        self._has_work = True
        self._send_now: list[Message] = []
        # (sequence, message): the message may leave once the write with that number is durable.
        self._send_waiting: deque[tuple[int, Message]] = deque()
        self._fetch: list[Fetch] = []
        self._fetch_chunks: list[FetchChunk] = []
        self._restore: int | None = None  # The index of a snapshot that logic has to load.
        self._repaired = False
        self._doubt_ended = False
        # What ready() has last reported, so that it can tell the shell of changes.
        self._reported = (self.role, self.term, self.leader_id)
        self._reported_membership = self.membership
        if self._repair is not None and self._repair.may_be_emptied:
            self._check_repaired(self._repair)
        self._check_doubt()
        self._observer = observer

    # Read-only state for the shell.

    @property
    def id(self) -> int:
        """This replica's id."""
        return self.config.id

    @property
    def durable(self) -> int:
        """The last index that this replica's disk is known to hold."""
        return self._durable_last

    @property
    def applied_index(self) -> int:
        """The last index that logic has reported."""
        return self._applied

    @property
    def unapplied_bytes(self) -> int:
        """The total body size of the entries after the applied index."""
        return self._unapplied_bytes

    @property
    def progress(self) -> dict[int, Progress]:
        """The leader's view of its peers, for tools and tests. Empty unless leading."""
        return self._peers

    @property
    def is_member(self) -> bool:
        """Is this replica a member by the latest configuration in its log, committed or not?"""
        return self.id in self.membership.members

    @property
    def was_removed(self) -> bool:
        """Has a committed configuration removed this replica?

        A replica that joins also receives configurations from before it was added. Their highest id
        is below its own.
        """
        membership = self.membership
        is_committed = self.commit >= self.membership_index > 0
        return is_committed and not self.is_member and membership.last_id >= self.id

    @property
    def is_damaged(self) -> bool:
        """Is this replica still under repair after losing entries or its disk? See repair.py."""
        return self._repair is not None

    @property
    def is_in_doubt(self) -> bool:
        """May this replica have acknowledged a batch that it has dropped? See doubt.py."""
        return self._doubt is not None

    @property
    def waits_to_count(self) -> bool:
        """Has this replica, which started with an empty disk, received the leader's whole log, and
        is it now waiting for a commit made without it?"""
        repair = self._repair
        return repair is not None and repair.may_be_emptied and repair.leader_end is not None

    @property
    def is_founding(self) -> bool:
        """Is this replica waiting for all initial members, to bootstrap the cluster?"""
        if self.log.last or self.leader_id:
            return False
        other_electors = self.membership.electors - {self.id}
        return self._may_campaign() and bool(other_electors)

    @property
    def is_catching_up(self) -> bool:
        """Is this replica so far behind that the leader sends it the log in bulk? If so, the
        configurations it sees may be outdated."""
        return self._catching_up

    @property
    def snapshot_progress(self) -> tuple[int, int]:
        """The bytes that have arrived of the leader's snapshot, and its size; zeros if none is due."""
        incoming = self._incoming
        if incoming is None or incoming.snapshot.index <= self.commit:
            return 0, 0
        return incoming.received, incoming.snapshot.size

    def membership_at(self, index: int) -> Membership:
        """The configuration that was active at `index`, which a snapshot there records."""
        assert self.log.first - 1 <= index <= self.log.last, index
        following = bisect_right(self._configurations, index, key=lambda pair: pair[0])
        _, membership = self._configurations[following - 1]
        return membership

    def needed_from(self) -> int:
        """The first entry that a responsive peer still needs, or last + 1 if there is none.

        While the journal keeps the log from here on, none of these peers needs a snapshot.
        """
        needed = self.log.last + 1
        for progress in self._peers.values():
            if progress.is_heard(self.config.election_ticks):
                # A peer that is being sent a snapshot will need the entries after that snapshot.
                outgoing = progress.outgoing
                match = progress.match if outgoing is None else outgoing.snapshot.index
                needed = min(needed, match + 1)
        return needed

    # Inputs.

    def tick(self) -> None:
        """Advance the timers by one tick, which is a fixed amount of time."""
        self._has_work = True
        if self.role is LEADER:
            self._tick_leader()
            return
        if not self._asks_for_votes():
            self._election_elapsed += 1  # _has_live_leader() needs it.
            return
        if self._is_alone:
            if self.role is FOLLOWER:
                self._campaign()
            return
        if self.role is CANDIDATE and self._durable_hard_state.term < self.term:
            # This election is waiting for the local disk, and a new term would wait too.
            return
        self._election_elapsed += 1
        if self._election_elapsed >= self._election_timeout:
            self._pre_campaign()

    def suspect_leader(self) -> None:
        """Campaign soon, in the order of the ids, because the leader seems to have failed.

        Only timing changes. If the leader is alive, the voters that still hear from it refuse to
        vote.
        """
        if self.role is FOLLOWER and self.leader_id:
            # `rank` counts the followers that campaign before this one. The election timer is set
            # as if the leader had been silent for a whole timeout, so that `_has_live_leader` is
            # false and this replica may vote for one of them.
            rank = sum(id < self.id for id in self.membership.electors - {self.leader_id})
            self._election_elapsed = self.config.election_ticks
            self._election_timeout = self._election_elapsed + 1 + rank * SUCCESSOR_TICKS
            self._quick_rounds = QUICK_ROUNDS

    def retune(self, config: Config) -> None:
        """Adopt the timeouts and the limits on data in flight of `config`. Only timing changes."""
        if config == self.config:
            return
        ticks_before = self.config.election_ticks
        self.config = config
        self._has_work = True
        if not self._quick_rounds:
            # Scale the timeout that was drawn at random to the new range.
            self._election_timeout = self._election_timeout * config.election_ticks // ticks_before
        elif self.leader_id:
            # This replica suspects its leader. Shift both timers, so that it still does, and keeps
            # its turn to campaign.
            self._election_elapsed += config.election_ticks - ticks_before
            self._election_timeout += config.election_ticks - ticks_before

    def caught_up(self) -> None:
        """End any doubt about a dropped batch (doubt.py).

        The shell calls this once this replica's disk has everything that its leader had at some
        time since this replica started.
        """
        if self._doubt is not None:
            self._end_doubt()

    def step(self, message: Message) -> None:
        """Handle a peer's message. Messages may be lost, delayed, duplicated or reordered."""
        if message.target != self.id:
            raise ProtocolViolation(
                f"A message for replica {message.target} reached replica {self.id}."
            )
        self._has_work = True
        if self._observer is not None:
            self._observe(EventKind.MESSAGE, message=message)
        if message.term > self.term and not self._accept_higher_term(message):
            return
        if message.term < self.term:
            self._answer_lower_term(message)
            return
        match message:
            case RequestVote():
                self._compare_logs(message)
                self._on_request_vote(message)
                self._leave_doubted_term()
            case RequestVoteReply():
                self._on_request_vote_reply(message)
            case AppendEntries():
                self._on_append_entries(message)
            case AppendEntriesReply():
                self._on_append_entries_reply(message)
            case Heartbeat():
                self._on_heartbeat(message)
            case HeartbeatReply():
                self._on_heartbeat_reply(message)
            case TimeoutNow():
                self._on_timeout_now(message)
            case InstallSnapshot():
                self._on_install_snapshot(message)
            case InstallSnapshotReply():
                self._on_install_snapshot_reply(message)

    def start_term(self, time_ns: int, body: bytes = b"") -> int:
        """Append the new leader's first entry (§8) on Ready.term_to_start; return its index.

        No limit applies: entries from earlier terms cannot commit without this one (§5.4.2). The
        core does not read the body.
        """
        assert self.role is LEADER and not self._term_start_index
        self._term_start_index = self._append_own(TERM_START, body, time_ns)
        return self._term_start_index

    def follow_up(self, kind: int, body: bytes, time_ns: int, note: int = 0) -> int:
        """Append an entry that must directly follow the one just appended; no limit applies."""
        assert self.role is LEADER and self._term_start_index and kind != CONFIGURATION
        return self._append_own(kind, body, time_ns, note)

    def propose(self, kind: int, body: bytes, time_ns: int, note: int = 0) -> int | None:
        """Append an entry, and return its index.

        The shell may propose further entries of the kind TERM_START, but a term's first entry must
        come from `start_term()`.

        Returns None if this replica is not (yet) the leader, is transferring leadership, or has too
        much unapplied. `refusal()` explains which, and `leader_id` says whom to ask instead.

        `time_ns` is log time; the shell must ensure that it never decreases within a log. `note` is
        stored with the entry for the shell's use. An entry that exceeds the limit on unapplied
        bytes by itself is accepted once all others have been applied.
        """
        assert kind != CONFIGURATION, "change() is for these"
        if not self._term_start_index or self._transfer_target:
            return None
        if self.log.last - self._applied >= self.config.unapplied_entries_max:
            return None
        if self._unapplied_bytes + len(body) > self.config.unapplied_bytes_max and self._unapplied:
            return None
        return self._append_own(kind, body, time_ns, note)

    def refusal(self, size: int = 0) -> Refused | None:
        """Return why `propose` would refuse a body of `size` bytes now, or None if it would not."""
        config = self.config
        if self.role is not LEADER:
            leader = f"replica {self.leader_id} leads" if self.leader_id else "no leader is known"
            return Refused(f"Replica {self.id} is not the leader; {leader}.")
        if not self._term_start_index:
            return Refused(f"Replica {self.id} has only just won term {self.term}.")
        if self._transfer_target:
            return Refused(
                f"Replica {self.id} is transferring leadership to replica {self._transfer_target}."
            )
        unapplied = self.log.last - self._applied
        if unapplied >= config.unapplied_entries_max:
            return Refused(f"{unapplied} entries are not applied yet.")
        if self._unapplied_bytes + size > config.unapplied_bytes_max and self._unapplied:
            return Refused(f"{self._unapplied_bytes} bytes are not applied yet.")
        return None

    def change(self, change: Change) -> int | Refused:
        """Start a membership change (§6). Returns the index of its first entry, or a refusal.

        It is done when `membership` is as asked for and `membership_index` is committed.
        """
        if self.role is not LEADER or not self._term_start_index or self._transfer_target:
            refusal = self.refusal()
            assert refusal is not None
            return refusal
        if self.commit < max(self._term_start_index, self.membership_index):
            # As with other entries (§5.4.2), an uncommitted configuration from an earlier term
            # could still be reinstated.
            return Refused(CHANGE_PENDING)
        changed = self.membership.changed(change)
        if isinstance(changed, Refused):
            return changed
        if changed.outgoing:  # The voters change, and `outgoing` has the old ones.
            responsive = frozenset(
                peer
                for peer, progress in self._peers.items()
                if progress.is_heard(self.config.election_ticks) and not progress.repairing
            )
            if not won((changed.voters,), responsive | {self.id}):
                return Refused(
                    f"The leader cannot reach a majority of the voters that would remain, "
                    f"{sorted(changed.voters)}: the cluster would lose its quorum."
                )
        return self._append_configuration(changed)

    def read_index(self, context: int, *, needs_last: bool = True) -> bool:
        """Request a linearizable read for batch `context` (thesis §6.4). Returns False if this
        replica is not the leader, or too many reads are pending.

        The read will see everything that was in the leader's log at this call, so a client sees its
        own commands. The answer comes as `Ready.reads`; if the role changes first, it never comes.
        Without `needs_last`, it may miss the last entry, unless that is already committed.
        """
        if not self._term_start_index or len(self._reads) >= self.config.reads_max:
            return False
        last = self.log.last
        index = last if needs_last else max(last - 1, self.commit, self._term_start_index)
        # The next round confirms the read: only a heartbeat that is sent after this call proves
        # that no newer leader had been elected before.
        self._reads.append(_PendingRead(context, index, self._round + 1))
        self._has_work = True
        return True

    def transfer(self, target: int) -> bool:
        """Transfer leadership to `target` (thesis §3.10). Returns False if this replica is not the
        leader, or the target is not eligible.

        Proposals are rejected until the target takes over. If it has not done so within an election
        timeout, this leader resumes.
        """
        if not self._term_start_index or target not in self.membership.voters - {self.id}:
            return False
        if self._peers[target].repairing:
            return False
        self._stop_transfer()
        self._has_work = True
        self._transfer_target = target
        self._election_elapsed = 0
        for progress in self._peers.values():
            progress.active = True  # The quorum check restarts along with the timer.
        return True

    def best_transfer_target(self, excluded: frozenset[int] = frozenset()) -> int:
        """The voter that can take over soonest: responsive, with the longest log. 0 if none.

        Valid only on a leader. A voter under repair is not eligible.
        """
        eligible = [
            (self._is_responsive(peer), self._peers[peer].match, -peer)
            for peer in self.membership.voters - {self.id} - excluded
            if not self._peers[peer].repairing
        ]
        if not eligible:
            return 0
        # The id is negated in the tuples, so that the lowest id wins a tie.
        _, _, negated_id = max(eligible)
        return -negated_id

    def persisted(self, sequence: int) -> None:
        """Record that the journal has synced every Persist up to `sequence`."""
        assert sequence <= self._sequence, (sequence, self._sequence)
        self._has_work = True
        while self._writes and self._writes[0].sequence <= sequence:
            write = self._writes.popleft()
            self._persisted = write.sequence
            self._durable_hard_state = write.hard_state
            self._durable_last = max(self._durable_last, write.last)
            self._undurable_chunk_bytes -= write.chunk_bytes
        assert self._durable_last <= self.log.last
        if self._observer is not None:
            self._observe(EventKind.DURABLE)
        if self._repair is not None:
            self._check_repaired(self._repair)
        self._check_doubt()
        if self.role is CANDIDATE and self._durable_hard_state.term == self.term:
            # The candidate's own vote is durable now. In doubt, it refuses itself (doubt.py).
            self._count_vote(self.id, granted=not self.is_in_doubt)
        elif self.role is LEADER:
            self._advance_commit()

    def applied(self, index: int) -> None:
        """Record that logic has applied everything up to `index`."""
        assert self._applied <= index <= self._applying, (self._applied, index, self._applying)
        self._applied = index
        while self._unapplied and self._unapplied[0][0] <= index:
            _, body_bytes = self._unapplied.popleft()
            self._unapplied_bytes -= body_bytes

    def fetched(self, peer: int, entries: tuple[Entry, ...]) -> None:
        """Send the entries that the journal has read for a Fetch.

        The log may have changed since: only entries that are still in it are sent.
        """
        progress = self._peers.get(peer)
        if progress is None or not progress.fetching:
            return
        progress.fetching = False
        self._has_work = True
        if (
            entries
            and entries[0].index == progress.next
            and all(self.log.term_at(entry.index) == entry.term for entry in entries)
        ):
            self._send_entries(peer, progress, entries)

    def fetched_chunk(self, peer: int, index: int, offset: int, chunk: bytes) -> None:
        """Send the chunk that the journal has read. An empty chunk means that the file is gone."""
        progress = self._peers.get(peer)
        outgoing = None if progress is None else progress.outgoing
        if progress is None or outgoing is None:
            return
        if (outgoing.snapshot.index, outgoing.fetching) != (index, offset):
            return  # The transfer no longer waits for this chunk.
        outgoing.fetching = None
        self._has_work = True
        if not chunk:
            progress.needs_snapshot(self._stored)
            if progress.outgoing is not None:
                # Count the probe as sent, so that it goes out after the next heartbeat, not at
                # once.
                progress.outgoing.probe_sent = True
        elif not outgoing.probing and outgoing.next == offset:
            outgoing.next += len(chunk)
            self._send_chunk(peer, outgoing.snapshot, offset, chunk)

    def snapshot_taken(self, stored: Stored) -> None:
        """Record that a complete, verified snapshot of applied state is on this replica's disk."""
        # The index is checked against the commit index and not the applied one, because logic's
        # report of having applied that entry may be delayed by a slow command.
        assert stored.index <= self.commit and stored.size > 0, (stored, self.commit)
        if self._stored is None or stored.index > self._stored.index:
            self._stored = stored
            self._has_work = True

    def compacted(self, first: int) -> None:
        """Forget the entries before `first`, which the journal has discarded after a snapshot."""
        assert self._stored is not None and first <= self._stored.index + 1, (first, self._stored)
        if first > self.log.first:
            self.log.compact(first)
            self._forget_configurations()
            self._has_work = True

    def snapshot_received(self, received: Received) -> bool:
        """Install the leader's snapshot, which is now complete, verified and durable under its
        final name.

        Returns True if it is installed, in which case `Ready.restore` and `Persist.restart` follow,
        or False if it arrived too late to be useful.
        """
        incoming, self._incoming = self._incoming, None
        index, term = received.index, received.term
        self._has_work = True
        if index <= self.commit or self.role is LEADER:
            return False
        if self.role is not FOLLOWER:
            self._become_follower(self.term, 0)
        # §7: "If instead the snapshot describes a prefix of its log, then log entries covered by
        # the snapshot are deleted but entries following the snapshot are still valid".
        keep_suffix = self.log.term_at(index) == term
        self._restart_log(received, keep_suffix=keep_suffix)
        self.commit = self._applying = self._restore = index
        self._stored = Stored(index, term, received.size)
        if self._observer is not None:
            self._observe(EventKind.RESTORE, first=index)
        if incoming is not None and incoming.source == self.leader_id:
            self._reply_install(incoming.source, index, received.size, done=True)
        return True

    def snapshot_refused(self, index: int) -> None:
        """Discard the received snapshot, which is corrupt. The leader will resend it from the
        start."""
        if self._incoming is not None and self._incoming.snapshot.index == index:
            self._incoming = None

    # The fast path: steady-state steps that a shell runs without this core (bulk_steps.py).

    @property
    def is_steady(self) -> bool:
        """Is this a leader with nothing in flight but entries, writes, reads and their answers?

        A peer may be behind, as long as nothing can be sent to it before it answers.
        """
        term_start = self._term_start_index
        return (
            self.role is LEADER
            and len(self._quorum) == 1  # The configuration is not a joint one.
            and all(map(self._is_peer_steady, self._peers.values()))
            # The term's first entry and the configuration are committed.
            and 0 < term_start <= self.commit
            and self.membership_index <= self.commit
            and self.log.last_term == self.term
            # Nothing is under way that only this core can handle.
            and not self._has_work
            and not self._unsettled
            and self._doubt is None
            and self._peers.keys() <= self.membership.members
            and not self._transfer_target
            and not self._send_waiting
            and not self._undurable_chunk_bytes
            and self._repair is None
            and self._observer is None
            # The term and the vote are durable.
            and not self._hard_state_changed()
            and self._durable_hard_state.term == self.term
            and self.voted_for == self.id
            # The journal and logic have been given all that they can have.
            and self._submitted_last == self.log.last
            and self._applying == min(self.commit, self._durable_last)
            and len(self._unapplied) == self.log.last - self._applied
        )

    @property
    def follows_steadily(self) -> bool:
        """Is this a follower of a known leader, with nothing in flight but entries, writes and its
        acknowledgements?"""
        durable = self._durable_hard_state
        return (
            self.role is FOLLOWER
            and self.leader_id != 0
            and not self._quick_rounds
            and self.log.last_term == self.term == durable.term
            and self.voted_for == durable.voted_for
            and not self._has_work
            and not self._catching_up
            and self._doubt is None
            and not self._undurable_chunk_bytes
            and self._repair is None
            and self._observer is None
            and not self._hard_state_changed()
            and self._submitted_last == self.log.last
            and self._applying == min(self.commit, self._durable_last)
            and all(self._is_plain_acknowledgement(message) for _, message in self._send_waiting)
        )

    @property
    def election_timeout(self) -> int:
        """The number of ticks without its leader after which this replica campaigns."""
        return self._election_timeout

    def _is_plain_acknowledgement(self, message: Message) -> bool:
        """Return whether `message` is a plain acknowledgement to this term's leader."""
        return (
            isinstance(message, AppendEntriesReply)
            and (message.target, message.term) == (self.leader_id, self.term)
            and message.success
            and not message.repairing
        )

    def _is_peer_steady(self, progress: Progress) -> bool:
        """Return whether the fast path can serve this peer: it has been sent the whole log, or
        nothing may be sent to it for now."""
        if progress.outgoing is not None or progress.repairing:
            return False
        return progress.keeps_up(self.log.last) or not progress.may_send(
            self.config.appends_in_flight_max, self.config.entries_in_flight_bytes_max
        )

    def export_state(self) -> FastPathState:
        """The state from which a fast-path run starts (bulk_steps.py)."""
        return FastPathState(
            None,  # No entries have been appended yet, packed or otherwise.
            (),
            self._sequence,
            self._submitted_hard_state.commit,
            self._persisted,
            self._durable_last,
            self._durable_hard_state.commit,
            [(write.sequence, write.last, write.hard_state.commit) for write in self._writes],
            self.commit,
            self._applying,
            self._applied,
            self._round,
            [
                (sequence, message.index)
                for sequence, message in self._send_waiting
                if isinstance(message, AppendEntriesReply)
            ],
            self._election_elapsed,
            self._heartbeat_elapsed,
            self._awaited,
            self._awaited_ticks,
            {
                peer: progress.export_state()
                for peer, progress in self._peers.items()
                if progress.keeps_up(self.log.last)
            },
            {peer: progress.hearing() for peer, progress in self._peers.items()},
            [(read.context, read.index, read.round) for read in self._reads],
        )

    def import_state(self, done: FastPathState) -> None:
        """Adopt the state in which the shell's fast-path run ended; see bulk_steps.py.

        This is equivalent to taking the steps one by one, although their order is lost:

        - Entries join the log and the unapplied queue at the end, and leave at the front. So it
          makes no difference that all of them are added here before any is removed.
        - Each report of a durable or an applied index supersedes the earlier ones, so only the last
          report matters.
        - Which bodies are evicted from memory depends only on the log's size, since the entries
          that are not durable, and so cannot be evicted, stay below the limit.
        """
        assert self.is_steady or self.follows_steadily
        term, vote = self.term, self.voted_for
        for peer, peer_state in done.peers.items():
            self._peers[peer].import_state(peer_state)
        for peer, activity in done.hearing.items():
            self._peers[peer].was_heard(activity)
        if done.packed is not None:
            assert done.packed.last <= done.applied, (done.packed, done.applied)
            self.log.append_packed(done.packed)
        self.log.append(done.entries)
        for entry in done.entries:
            self._unapplied.append((entry.index, len(entry.body)))
            self._unapplied_bytes += len(entry.body)
        self._submitted_last = self.log.last
        self._sequence, self._persisted = done.sequence, done.persisted
        self._submitted_hard_state = HardState(term, vote, done.given_commit)
        self._durable_hard_state = HardState(term, vote, done.durable_commit)
        self._writes = deque(
            _Write(sequence, HardState(term, vote, commit), last)
            for sequence, last, commit in done.writes
        )
        self._durable_last = done.durable
        self.commit, self._applying = done.commit, done.applying
        self.applied(done.applied)
        self._round = done.round
        self._reads = deque(_PendingRead(*read) for read in done.reads)
        self._send_waiting = deque(
            (sequence, AppendEntriesReply(self.id, self.leader_id, term, True, index))
            for sequence, index in done.replies
        )
        self._election_elapsed = done.election_elapsed
        self._heartbeat_elapsed = done.heartbeat_elapsed
        self._awaited, self._awaited_ticks = done.awaited, done.awaited_ticks
        if self.log.recent_bytes > self.config.recent_bytes_max:
            self.log.drop_bodies_over(self.config.recent_bytes_max, self._durable_last + 1)

    # The output.

    def ready(self) -> Ready:
        """Return all pending work, exactly once. See ready.py."""
        if not self._has_work:
            return NOTHING
        is_leader = self.role is LEADER
        if is_leader and self._unsettled:
            self._settle_membership()
            is_leader = self.role is LEADER  # A leader that was removed has now stepped down.
        # Evict first: the bodies left in memory decide what is sent below, and on which flow.
        if self.log.recent_bytes > self.config.recent_bytes_max:
            self.log.drop_bodies_over(self.config.recent_bytes_max, self._durable_last + 1)
        if is_leader:
            if self._reads:
                self._start_round()
            for peer, progress in self._peers.items():
                self._replicate(peer, progress)
            if self._transfer_target:
                self._continue_transfer()
        persist = self._take_persist()
        apply = self._take_apply()
        released = self._take_released() if self._send_waiting else ()
        reads = self._take_reads() if self._reads else ()
        status = (self.role, self.term, self.leader_id)
        role_changed = status != self._reported
        term_to_start = is_leader and not self._term_start_index
        self._has_work = term_to_start  # Keep asking until the shell has called start_term().
        restore, repaired = self._restore, self._repaired
        membership_changed = self.membership is not self._reported_membership
        if not (
            persist
            or apply
            or released
            or reads
            or self._send_now
            or role_changed
            or term_to_start
            or self._fetch
            or self._fetch_chunks
            or restore is not None
            or membership_changed
            or repaired
            or self._doubt_ended
        ):
            return NOTHING
        ready = Ready(
            tuple(self._send_now) if self._send_now else (),
            persist,
            released,
            apply,
            reads,
            tuple(self._fetch) if self._fetch else (),
            role_changed,
            term_to_start,
            restore,
            tuple(self._fetch_chunks) if self._fetch_chunks else (),
            self.membership if membership_changed else None,
            repaired,
            self._doubt_ended,
        )
        self._doubt_ended = False
        self._restore, self._repaired = None, False
        self._reported = status
        self._reported_membership = self.membership
        if ready.send_now:
            self._send_now.clear()
        if ready.fetch or ready.fetch_chunks:
            self._fetch.clear()
            self._fetch_chunks.clear()
        return ready

    def _take_released(self) -> tuple[Message, ...]:
        """Take the messages whose write is now durable, and drop any that have become stale."""
        released: list[Message] = []
        while self._send_waiting and self._send_waiting[0][0] <= self._persisted:
            _, message = self._send_waiting.popleft()
            if self._is_still_valid(message):
                released.append(message)
        return tuple(released)

    def _take_persist(self) -> Persist | None:
        """Return one write with all that the journal has not been given yet, or None if there is
        nothing."""
        first, last = self._submitted_last + 1, self.log.last
        if (
            first > last
            and self._truncate_from is None
            and not self._hard_state_changed()
            and self._restart is None
            and self._new_damage is None
            and not self._chunks
        ):
            return None  # A higher commit index alone is no reason to write.
        entries = self.log.entries(first, last) if first <= last else ()
        assert entries is not None, "entries stay in memory until durable"
        # I6: the commit index that is written never passes the entries that are durable already.
        commit = min(self.commit, self._durable_last)
        hard_state = self._submitted_hard_state
        changed = commit != hard_state.commit or self._hard_state_changed()
        if changed:
            hard_state = HardState(self.term, self.voted_for, commit)
        self._sequence += 1
        persist = Persist(
            self._sequence,
            hard_state if changed else None,
            self._truncate_from,
            entries,
            self._restart,
            tuple(self._chunks) if self._chunks else (),
            self._new_damage,
        )
        self._submitted_hard_state = hard_state
        self._submitted_last = last
        self._truncate_from = self._restart = self._new_damage = None
        chunk_bytes = 0
        if self._chunks:
            chunk_bytes = sum(len(chunk.chunk) for chunk in self._chunks)
            self._chunks.clear()
        self._writes.append(_Write(self._sequence, hard_state, last, chunk_bytes))
        return persist

    def _take_apply(self) -> tuple[int, int] | None:
        """Return the first and the last index of the entries that logic may apply next, or None."""
        last = min(self.commit, self._durable_last)
        if last <= self._applying:
            return None
        first, self._applying = self._applying + 1, last
        return first, last

    def _take_reads(self) -> tuple[Read, ...]:
        """Take the reads whose heartbeat round a quorum has answered, and whose entries have been
        handed out to be applied."""
        confirmed = self._round
        if not self._is_alone:
            rounds = {peer: progress.round for peer, progress in self._peers.items()}
            rounds[self.id] = self._round
            confirmed = agreed(self._quorum, rounds)
        reads: list[Read] = []
        while (
            self._reads
            and self._reads[0].round <= confirmed
            and self._reads[0].index <= self._applying
        ):
            read = self._reads.popleft()
            reads.append(Read(read.context, read.index))
        return tuple(reads)

    # Sending. A message's term, and anything it promises, must be durable before it leaves (I4).

    def _hard_state_changed(self) -> bool:
        """Return whether the term or the vote has changed since it was last submitted."""
        submitted = self._submitted_hard_state
        return submitted.term != self.term or submitted.voted_for != self.voted_for

    def _send(self, message: Message, *, promises: bool = False) -> None:
        """Queue a message: to be sent now, or once everything written so far is durable.

        A message waits if this replica's term is not durable yet, or if it `promises` something
        that a crash must not undo, such as a vote or an acknowledgement.
        """
        if not promises and self._durable_hard_state.term == self.term:
            self._send_now.append(message)
            return
        has_unsubmitted = (
            self._hard_state_changed()
            or self._truncate_from is not None
            or self._submitted_last < self.log.last
            or self._restart is not None
            or self._new_damage is not None
            or bool(self._chunks)
        )
        # If something is not yet submitted, the message waits for the next write, which covers it.
        awaited_sequence = self._sequence + 1 if has_unsubmitted else self._sequence
        self._send_waiting.append((awaited_sequence, message))

    def _is_still_valid(self, message: Message) -> bool:
        """Is a message that waited for the disk still true and useful?

        A promise from a past term is useless. A candidate that has found the leader of its term may
        since have removed entries that its vote request refers to.
        """
        if isinstance(message, RequestVote) and not message.pre_vote:
            return message.term == self.term and self.role is CANDIDATE
        return message.term >= self.term

    # Terms and roles.

    def _accept_higher_term(self, message: Message) -> bool:
        """Become a follower in the message's higher term (§5.1). Return False if the message is to
        be ignored instead."""
        match message:
            case RequestVote(transfer=False) if self._has_live_leader():
                # Thesis §4.2.3: a replica that hears from a leader ignores requests for votes.
                return False
            case RequestVote(pre_vote=True) | RequestVoteReply(pre_vote=True, granted=True):
                # A pre-vote only asks about a future term. Nobody is in that term yet, so handle
                # the message without adopting it.
                return True
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                self._become_follower(message.term, message.source)
            case _:
                self._become_follower(message.term, 0)
        return True

    def _answer_lower_term(self, message: Message) -> None:
        """Refuse a request that has a stale term, and tell its sender the newer term (§5.1).

        Without the rejection, a stale leader would remain leader, and its followers would ignore
        this replica's vote requests forever, because they still hear from a leader.
        """
        match message:
            case RequestVote():
                self._send(
                    RequestVoteReply(self.id, message.source, self.term, False, message.pre_vote)
                )
            case AppendEntries() | Heartbeat():
                # The index 0 tells the sender that this refusal is not about the log.
                self._send(AppendEntriesReply(self.id, message.source, self.term, False, 0))
            case InstallSnapshot():
                self._reply_install(message.source, message.last_index, 0, refused=True)
            case _:
                pass

    def _become_follower(self, term: int, leader_id: int) -> None:
        assert term >= self.term
        changed = term > self.term or self.role is not FOLLOWER
        if term > self.term:
            self.term = term
            self.voted_for = self._matched = 0
            if self._repair is not None:
                self._repair.forget_leader()
        self.role = FOLLOWER
        self.leader_id = leader_id
        self._reset_timers()
        self._peers.clear()
        self._reads.clear()
        self._fetch.clear()
        self._fetch_chunks.clear()
        self._term_start_index = 0
        self._stop_transfer()
        if changed and self._observer is not None:
            self._observe(EventKind.ROLE)

    def _pre_campaign(self) -> None:
        """Ask for pre-votes, so that a replica that cannot win does not raise the term (thesis
        §9.6).

        While bootstrapping, each attempt asks about a new term, so that late replies are ignored.
        """
        self.role = PRE_CANDIDATE
        self._asked_term = (self.term if self.log.last else max(self.term, self._asked_term)) + 1
        self.leader_id = 0
        self._reset_timers()
        if self._quick_rounds:
            self._quick_rounds -= 1
            quick_ticks = self._random.randrange(*QUICK_ROUND_TICKS) + self.config.round_trip_ticks
            self._election_timeout = min(self._election_timeout, quick_ticks)
        self._votes = {}
        if self._observer is not None:
            self._observe(EventKind.ROLE)
        for peer in sorted(self.membership.electors - {self.id}):
            self._ask_for_pre_vote(peer)
        self._count_vote(self.id, granted=not self.is_in_doubt)

    def _ask_for_pre_vote(self, peer: int) -> None:
        log = self.log
        self._send(
            RequestVote(self.id, peer, self._asked_term, log.last, log.last_term, pre_vote=True)
        )

    def _campaign(self, *, transfer: bool = False) -> None:
        """Increment the term, vote for this replica, and ask all others for their votes (§5.2)."""
        self.role = CANDIDATE
        self.leader_id = 0
        self.term = max(self.term + 1, self._asked_term)
        self.voted_for = self.id
        self._quick_rounds = self._matched = 0
        self._reset_timers()
        self._votes = {}
        if self._observer is not None:
            self._observe(EventKind.ROLE)
        for peer in sorted(self.membership.electors - {self.id}):
            self._send(
                RequestVote(
                    self.id,
                    peer,
                    self.term,
                    self.log.last,
                    self.log.last_term,
                    transfer=transfer,
                ),
                promises=True,
            )
        # persisted() counts this replica's own vote.

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        """Record a vote or a pre-vote, and change the role if that decides the election."""
        self._votes.setdefault(voter, granted)
        granting = {peer for peer, vote in self._votes.items() if vote}
        # With an empty log, a majority is not enough: every initial member must grant its pre-vote.
        bootstrapping = self.role is PRE_CANDIDATE and not self.log.last
        if bootstrapping:
            has_won = granting >= self.membership.electors
        else:
            has_won = won(self._quorum, granting)
        if has_won:
            if self.role is PRE_CANDIDATE:
                self._campaign()
            else:
                self._become_leader()
        elif lost(self._quorum, {peer for peer, vote in self._votes.items() if not vote}):
            self._become_follower(self.term, 0)

    def _become_leader(self) -> None:
        assert self.role is CANDIDATE and self._durable_hard_state.term == self.term
        self.role = LEADER
        self.leader_id = self.id
        self._reset_timers()
        self._round = self._awaited = 0
        self._peers = {}
        self._track_new_peers()
        if self._observer is not None:
            self._observe(EventKind.ROLE)
        self._broadcast_heartbeat()

    def _reset_timers(self) -> None:
        self._election_elapsed = 0
        self._heartbeat_elapsed = 0
        self._election_timeout = self._draw_election_timeout()

    def _draw_election_timeout(self) -> int:
        """Draw a random election timeout, so that split votes are rare (§5.2)."""
        shortest, spread = self.config.election_ticks, self.config.election_spread_ticks
        return shortest + self._random.randrange(shortest if spread is None else spread)

    def _has_live_leader(self) -> bool:
        """Is this the leader, or has it heard from one within the minimum election timeout?"""
        return self.leader_id != 0 and self._election_elapsed < self.config.election_ticks

    # Votes.

    def _on_request_vote(self, message: RequestVote) -> None:
        """Grant or refuse a vote or a pre-vote (§5.2, §5.4.1). A pre-vote promises nothing, so its
        reply waits for no write of a vote."""
        if message.pre_vote:
            # A campaign in a term that is not higher would be refused.
            may_vote = message.term > self.term
        else:
            may_vote = self.voted_for in (0, message.source) and self.leader_id == 0
        # A replica that lost entries cannot tell whether the candidate has the entries that it had
        # acknowledged.
        may_vote = may_vote and (self._repair is None or self._may_bootstrap_with(message))
        may_vote = may_vote and (self._doubt is None or self._doubt.allows(message))
        may_vote = may_vote and not (self._objects_to_founding() and message.last_index == 0)
        granted = may_vote and self.log.is_up_to_date(message.last_index, message.last_term)
        # A granted pre-vote names the term that it is for, which this replica has not entered.
        reply_term = message.term if granted else self.term
        reply = RequestVoteReply(self.id, message.source, reply_term, granted, message.pre_vote)
        if granted and message.pre_vote:
            self._pre_votes_granted[message.source] = message.term
            if self._gives_way_to(message.source):
                # Give way, or the two would split the vote.
                self._quick_rounds = 0
                self._become_follower(self.term, 0)
        elif granted:
            self.voted_for = message.source
            self._reset_timers()
            if self._observer is not None:
                self._observe(EventKind.ROLE)
        self._send(reply, promises=granted and not message.pre_vote)
        if self._should_ask_again(message):
            self._ask_for_pre_vote(message.source)

    def _objects_to_founding(self) -> bool:
        """Return whether this replica has an empty log, and may not help to bootstrap a cluster."""
        return not self.config.may_found and not self.log.last

    def _should_ask_again(self, request: RequestVote) -> bool:
        """Return whether to repeat this replica's pre-vote request to the sender of `request`.

        A voter ignores pre-votes until it misses the leader too, and its own request shows that it
        now does. If its log is too short to win, both replicas would otherwise wait for another
        election timeout.
        """
        if self.role is not PRE_CANDIDATE or not request.pre_vote:
            return False
        if not request.last_index:
            # _compare_logs answers a pre-vote request with a request that shows an empty log. If
            # this is such an answer, asking again would only cause another.
            return False
        is_awaited = request.source in self.membership.electors - self._votes.keys()
        return is_awaited and not self.log.is_up_to_date(request.last_index, request.last_term)

    def _gives_way_to(self, candidate: int) -> bool:
        """Return whether this replica abandons its own pre-vote in favor of `candidate`.

        Two replicas may ask for pre-votes at the same time: when both have seen the leader's
        connection close, on slow networks and on busy machines. If both went on, they would split
        the vote, so the one with the higher id gives way.
        """
        if self._quick_rounds:
            # This replica suspects its leader. If it is still a follower, its turn to campaign has
            # not come, and it gives that turn up for any candidate.
            return self.role is FOLLOWER or candidate < self.id
        if not self.log.last and not self.config.round_trip_ticks:
            return False  # No client waits for a new cluster, and nearby founders rarely collide.
        return self.role is PRE_CANDIDATE and candidate < self.id

    def _on_request_vote_reply(self, message: RequestVoteReply) -> None:
        expected_role = PRE_CANDIDATE if message.pre_vote else CANDIDATE
        if self.role is expected_role:
            if message.granted and message.pre_vote and message.term != self._asked_term:
                return  # Granted for an earlier campaign.
            self._count_vote(message.source, granted=message.granted)

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        """Campaign at once, flagging the election as a leadership transfer."""
        is_from_leader = self.role is FOLLOWER and self.leader_id == message.source
        if is_from_leader and self._repair is None and self._may_campaign():
            self._campaign(transfer=True)

    # A dropped batch (doubt.py).

    def _compare_logs(self, message: RequestVote) -> None:
        """Compare logs with the sender, to decide the fate of a batch that either replica has
        dropped.

        A replica that does not campaign answers with a pre-vote request that shows an empty log, so
        that the sender need not wait for it (doubt.py).
        """
        if message.source in self.membership.electors:
            self.log_ends[message.source] = LogEnd(message.last_term, message.last_index)
        if message.pre_vote and message.last_index and not self._asks_for_votes():
            self._send(RequestVote(self.id, message.source, self.term + 1, 0, 0, pre_vote=True))
        if self._doubt is not None:
            self._doubt.compare(message, self.membership.electors - {self.id})
            self._check_doubt()

    def _leave_doubted_term(self) -> None:
        """Move past the term of the dropped batch, once all other voters are looking for a leader.

        By then there is no leader whom a new term could depose.
        """
        doubt = self._doubt
        if doubt is None or self.term > doubt.end.term:
            return
        if self.membership.electors - {self.id} <= doubt.heard:
            self._become_follower(doubt.end.term + 1, 0)

    def _check_doubt(self) -> None:
        """End the doubt if the durable log has reached the doubted end, or no one else votes."""
        if self._doubt is None:
            return
        durable = LogEnd(self.log.term_at(self._durable_last) or 0, self._durable_last)
        if durable >= self._doubt.end or self._is_alone:
            self._end_doubt()

    def _end_doubt(self) -> None:
        self._doubt = None
        self._doubt_ended = True
        self._has_work = True

    # The follower's log.

    def _follow(self, message: AppendEntries | Heartbeat | InstallSnapshot) -> None:
        """Follow the sender, which is this term's leader (§5.2)."""
        if self.role is LEADER or self.leader_id not in (0, message.source):
            raise ProtocolViolation(
                f"Term {self.term} has two leaders, {self.leader_id} and {message.source}."
            )
        if self.role is not FOLLOWER:
            self._become_follower(self.term, message.source)
        self.leader_id = message.source
        self._election_elapsed = self._quick_rounds = 0

    def _on_append_entries(self, message: AppendEntries) -> None:
        """Append the leader's entries if this log has the entry that precedes them (§5.3).
        Otherwise refuse, with a hint at the last index at which the logs may agree."""
        self._follow(message)
        self._check_committed(message)
        self._catching_up = message.bulk
        if message.prev_index < self.commit:
            # A late message: up to the commit index the logs agree (leader completeness).
            self._reply_append(message, success=True, index=self.commit)
            return
        if self.log.term_at(message.prev_index) != message.prev_term:
            hint = self.log.last_index_of_term_at_most(message.prev_term, message.prev_index)
            self._reply_append(message, success=False, index=message.prev_index, hint=hint)
            return
        if self._is_full_after_eviction():
            return  # Memory is limited (I10). The leader sends the entries again after a heartbeat.
        if message.entries and not message.commit and self._may_bootstrap:
            # This leader has committed nothing, so the bootstrap may still fail. Its voters can
            # commit without this replica.
            return
        self._accept_entries(message)
        last = message.prev_index + len(message.entries)
        if self.log.last_term < self.term:
            self._matched = max(self._matched, last)
        self._commit_to(min(message.commit, last))
        self._reply_append(message, success=True, index=last)
        if self._repair is not None:
            self._repair.compare(message)
            self._check_repaired(self._repair)

    def _check_committed(self, message: AppendEntries) -> None:
        """Check that the leader contradicts nothing that is committed here (§5.4.3).

        A leader that does was elected by a replica that forgot its promises, for example because
        its directory was replaced with an old copy. Following it would change results that clients
        have already seen.
        """
        positions = [(message.prev_index, message.prev_term)]
        positions += [(entry.index, entry.term) for entry in message.entries]
        for index, term in positions:
            if index > self.commit:
                return
            local_term = self.log.term_at(index)
            if local_term is not None and local_term != term:
                raise ProtocolViolation(
                    f"Replica {message.source} leads term {self.term} and would overwrite "
                    f"committed entry {index} of term {local_term} with one of term {term}."
                )

    def _is_full_after_eviction(self) -> bool:
        """Return whether the entries that wait for the disk exceed the memory limit by themselves.
        To find out, this evicts the bodies of durable entries."""
        first_undurable = max(self._durable_last + 1, self.log.recent_first)
        if first_undurable > self.log.last or self.log.recent_bytes <= self.config.recent_bytes_max:
            return False
        self.log.drop_bodies_over(self.config.recent_bytes_max, self._durable_last + 1)
        return self.log.recent_bytes > self.config.recent_bytes_max

    def _accept_entries(self, message: AppendEntries) -> None:
        """Skip the entries already present, remove conflicting ones, and append the rest (§5.3).

        Entries that do not conflict must stay, even those after the end of this message: it may be
        a delayed one, and they may already have been acknowledged.
        """
        # First check that the indexes have no gap, and that the terms never decrease. The term
        # before an empty log is 0, but no entry may have that term.
        index, term = message.prev_index, max(message.prev_term, 1)
        for entry in message.entries:
            if entry.index != index + 1 or not term <= entry.term <= message.term:
                raise ProtocolViolation(
                    f"Replica {message.source} sent entry {entry.index} of term {entry.term} "
                    f"after entry {index} of term {term}, in term {message.term}."
                )
            index, term = entry.index, entry.term
        for position, entry in enumerate(message.entries):
            local_term = self.log.term_at(entry.index)
            if local_term == entry.term:
                continue
            if local_term is not None:
                self._truncate(entry.index)
            self._append(message.entries[position:])
            return

    def _truncate(self, first: int) -> None:
        """Remove the entries from `first` on, from the log and from all that keeps track of it."""
        assert first > self.commit, (first, self.commit)
        self.log.truncate(first)
        if first <= self._submitted_last:
            self._truncate_from = min(first, self._truncate_from or first)
            self._submitted_last = first - 1
        # Unconfirmed writes may contain the removed entries, and must not vouch for their
        # replacements (see ready.py).
        self._durable_last = min(self._durable_last, first - 1)
        for write in self._writes:
            write.last = min(write.last, first - 1)
        while self._unapplied and self._unapplied[-1][0] >= first:
            _, body_bytes = self._unapplied.pop()
            self._unapplied_bytes -= body_bytes
        if self._observer is not None:
            self._observe(EventKind.TRUNCATE, first=first)
        if self.membership_index >= first:
            # §6: the latest configuration in the log is the active one, and it was just removed.
            while self._configurations[-1][0] >= first:
                self._configurations.pop()
            self._adopt_membership()

    def _append(self, entries: tuple[Entry, ...]) -> None:
        """Add entries to the log, on a leader or a follower, and adopt any new configuration."""
        self._has_work = True
        self.log.append(entries)
        for entry in entries:
            self._unapplied.append((entry.index, len(entry.body)))
            self._unapplied_bytes += len(entry.body)
            if entry.kind == CONFIGURATION:
                self._configurations.append((entry.index, Membership.decode(entry.body)))
        if self._observer is not None:
            self._observe(EventKind.APPEND, first=entries[0].index)
        if self._configurations[-1][0] > self.membership_index:
            self._adopt_membership()

    def _reply_append(
        self, message: AppendEntries, *, success: bool, index: int, hint: int = 0
    ) -> None:
        """Answer the leader. `index` is the last index that is acknowledged, or in a refusal the
        `prev_index` that this log does not match."""
        hint_term = 0 if success else (self.log.term_at(hint) or 0)
        repairing = self._repair is not None
        reply = AppendEntriesReply(
            self.id, message.source, self.term, success, index, hint, hint_term, repairing
        )
        self._send(reply, promises=success or self._is_recording_damage())

    def _is_recording_damage(self) -> bool:
        """Whether the record of lost entries is still on its way to the disk.

        Refusals wait until it is durable. They make the leader forget what this replica had
        acknowledged, and after a restart nothing else would show the loss.
        """
        return self._persisted < self._damage_sequence

    def _on_heartbeat(self, message: Heartbeat) -> None:
        """Take the leader's commit index, and confirm its round. A heartbeat may also reveal that
        this replica has lost entries, which starts a repair (repair.py)."""
        self._follow(message)
        last = self.log.last
        if self._repair is None and message.commit > last:
            # A heartbeat commits only what this replica has acknowledged, so it has lost entries.
            self._new_damage = Damage(last + 1, message.commit, self.term)
            self._damage_sequence = self._sequence + 1
            self._repair = Repair(self._new_damage)
            # If the end of the previous repair were still reported, the journal would erase the
            # record of the new damage.
            self._repaired = False
            self._adopt_membership()
        last_term = self.log.last_term
        # A log that ends in this term's entry has got it from this leader, and so agrees with the
        # leader's throughout.
        agreed_up_to = last if last_term == self.term else max(self.commit, self._matched)
        if self._repair is None and message.commit <= agreed_up_to:
            self._commit_to(message.commit)
        elif self._repair is None or not self._repair.compared:
            # The leader relies on entries that this replica acknowledged, and may have lost since.
            # The surviving log may end in entries that the lost ones had overwritten, and only an
            # AppendEntries can show which of them match the leader's. To get one, refuse as if the
            # leader had named the index after this log's end, and set `repairing`.
            reply = AppendEntriesReply(
                self.id, message.source, self.term, False, last + 1, last, last_term, True
            )
            self._send(reply, promises=self._is_recording_damage())
        confirmed = message.round
        if self._repair is not None and self._repair.may_be_emptied:
            # Confirm no read. Before its disk was wiped, this replica may have voted for a newer
            # leader.
            confirmed = 0
        self._send(HeartbeatReply(self.id, message.source, self.term, confirmed))

    def _commit_to(self, index: int) -> None:
        assert index <= self.log.last
        if index > self.commit:
            self.commit = index
            if self._observer is not None:
                self._observe(EventKind.COMMIT)

    # Follower repair, and receiving snapshots.

    def _check_repaired(self, repair: Repair) -> None:
        """Rejoin the quorum if the rule in repair.py allows it."""
        durable = self._durable_last
        if not repair.is_over(
            term=self.term,
            commit=self.commit,
            durable=durable,
            durable_term=self.log.term_at(durable),
            vote=self._durable_hard_state.voted_for,
        ):
            return
        self._repair = None
        self._repaired = True
        self._adopt_membership()
        # An acknowledgement without `repairing` tells the leader to count this replica again.
        if self.leader_id and self.log.term_at(durable) == self.term:
            reply = AppendEntriesReply(self.id, self.leader_id, self.term, True, durable)
            self._send(reply, promises=True)

    def _on_install_snapshot(self, message: InstallSnapshot) -> None:
        """Take a chunk of the leader's snapshot, and reply how many bytes have arrived (§7). A
        message without a chunk is a probe, which only asks for that number."""
        self._follow(message)
        source = message.source
        snapshot = Stored(message.last_index, message.last_term, message.size)
        if snapshot.index <= self.commit:
            self._reply_install(source, snapshot.index, snapshot.size, done=True)
            return
        incoming = self._incoming
        if incoming is None or (incoming.source, incoming.snapshot) != (source, snapshot):
            # This is not the transfer that is under way, if there is any.
            is_same_leader = incoming is not None and incoming.leader_term == message.term
            if is_same_leader and incoming is not None and snapshot.index < incoming.snapshot.index:
                return  # Stale: this leader has moved on to a newer snapshot.
            self._incoming = incoming = Incoming(source, snapshot, message.term)
        incoming.leader_term = message.term
        if message.chunk and not self._take_chunk(message, incoming):
            return
        self._reply_install(source, snapshot.index, incoming.received)

    def _take_chunk(self, message: InstallSnapshot, incoming: Incoming) -> bool:
        """Pass this chunk to the journal if it is the next one, is intact, and fits."""
        snapshot, chunk = incoming.snapshot, message.chunk
        if message.offset < incoming.received:
            return False  # A duplicate: it has been answered, or will be once it is durable.
        end = message.offset + len(chunk)
        expected = checksum(snapshot.index, snapshot.term, snapshot.size, message.offset, chunk)
        if (
            message.offset > incoming.received
            or end > snapshot.size
            or message.checksum != expected
            or message.done is not (end == snapshot.size)
        ):
            self._reply_install(message.source, snapshot.index, 0, refused=True)
            return False
        waiting_bytes = self._undurable_chunk_bytes
        limit = max(self.config.chunks_in_flight_bytes_max, self.config.chunks_undurable_bytes_max)
        if waiting_bytes and waiting_bytes + len(chunk) > limit:
            return False  # Memory is limited (I10). The leader probes again after a heartbeat.
        self._undurable_chunk_bytes += len(chunk)
        incoming.received = end
        self._chunks.append(
            SnapshotChunk(
                snapshot.index, snapshot.term, snapshot.size, message.offset, chunk, message.done
            )
        )
        return True

    def _reply_install(
        self, target: int, index: int, offset: int, *, done: bool = False, refused: bool = False
    ) -> None:
        reply = InstallSnapshotReply(self.id, target, self.term, index, offset, done, refused)
        self._send(reply, promises=not refused)

    def _restart_log(self, received: Received, *, keep_suffix: bool) -> None:
        """Restart the log after the snapshot. With `keep_suffix`, later entries are kept."""
        index = received.index
        later = [
            (entry_index, membership)
            for entry_index, membership in self._configurations
            if keep_suffix and entry_index > index
        ]
        self._configurations = [(index, received.membership), *later]
        if keep_suffix:
            self.log.compact(index + 1)
            self._submitted_last = max(self._submitted_last, index)
            self._durable_last = max(self._durable_last, index)
            while self._unapplied and self._unapplied[0][0] <= index:
                _, body_bytes = self._unapplied.popleft()
                self._unapplied_bytes -= body_bytes
        else:
            self.log.restart(index, received.term, received.time_ns)
            self._submitted_last = self._durable_last = index
            self._truncate_from = None
            # Writes that are not confirmed yet hold nothing of the new log (see ready.py).
            for write in self._writes:
                write.last = min(write.last, index)
            self._unapplied.clear()
            self._unapplied_bytes = 0
        # If an earlier restart is still to be written and discards the suffix, this one must too.
        was_suffix_kept = self._restart is None or self._restart.keep_suffix
        self._restart = Restart(index, received.term, keep_suffix and was_suffix_kept)
        self._adopt_membership()

    # The membership.

    def _adopt_membership(self) -> None:
        """Use the latest configuration in the log, committed or not (§6)."""
        before = self.membership
        self.membership_index, self.membership = self._configurations[-1]
        membership = self.membership
        self._quorum = membership.quorum
        self._is_elector = self.id in membership.electors and self._repair is None
        self._is_alone = self._is_elector and len(membership.electors) == 1
        self._unsettled = bool(
            membership.outgoing or membership.joining or self.id not in membership.voters
        )
        if self.role is LEADER:
            self._track_new_peers()
        if membership is not before and self._observer is not None:
            self._observe(EventKind.MEMBERSHIP, first=self.membership_index)

    def _asks_for_votes(self) -> bool:
        """Does this replica campaign when it misses a leader? If not, it has to show its log in
        another way (doubt.py)."""
        return self._may_campaign() and not self._objects_to_founding()

    def _may_campaign(self) -> bool:
        """Is this replica a voter, or was it one before a configuration that may not be committed
        yet?

        Thesis §4.2.2: a removed server "might still be needed to make progress". It may be the only
        one that has the new configuration (the paper's C_new), and then no other can be elected.
        """
        if self._is_elector:
            return True
        if self._repair is not None:
            return self._may_bootstrap
        # This replica is no elector now. `_configurations[-2]` is the configuration before.
        undecided = self.membership_index > self.commit and len(self._configurations) > 1
        return undecided and self.id in self._configurations[-2][1].electors

    @property
    def _may_bootstrap(self) -> bool:
        """Is this an initial member with an empty log, which may bootstrap the cluster?"""
        repair = self._repair
        is_initial_member = self.id in self.membership.electors
        return (
            repair is not None and repair.may_be_emptied and not self.log.last and is_initial_member
        )

    def _may_bootstrap_with(self, message: RequestVote) -> bool:
        """While bootstrapping, grant a pre-vote only to a candidate whose log is also empty, and a
        vote only to a candidate that was granted that pre-vote.

        The pre-vote must date from this start: any from before the disk was wiped are void.
        """
        if not self._may_bootstrap or message.last_index:
            return False
        return message.pre_vote or self._pre_votes_granted.get(message.source) == message.term

    def _forget_configurations(self) -> None:
        """After compaction, drop all configurations before the one active at the log's start."""
        first = self.log.first
        while len(self._configurations) > 1 and self._configurations[1][0] < first:
            del self._configurations[0]

    def _track_new_peers(self) -> None:
        """Start tracking new members. `_drop_removed_peers` does the reverse."""
        for peer in sorted(self.membership.members - {self.id} - self._peers.keys()):
            self._peers[peer] = Progress(next=self.log.last + 1)

    def _append_configuration(self, membership: Membership) -> int:
        return self._append_own(CONFIGURATION, membership.encode(), self.log.last_time_ns)

    def _settle_membership(self) -> None:
        """Take the next step of a membership change, once its configuration is committed (§6).

        The step is to leave a joint configuration, to step down if this leader was removed, or to
        promote the *joining* learners that have caught up to voters.
        """
        membership = self.membership
        started = self._term_start_index
        if not started or self.commit < max(started, self.membership_index):
            return
        if membership.outgoing:
            self._append_configuration(membership.left())
        elif self.id not in membership.voters:
            self._step_down_after_removal()
        elif membership.joining and not self._transfer_target:
            caught_up = {
                peer
                for peer in membership.joining
                if self._peers[peer].caught_up and not self._peers[peer].repairing
            }
            if caught_up:
                self._append_configuration(membership.promoted(frozenset(caught_up)))

    def _step_down_after_removal(self) -> None:
        """Step down as a removed leader, now that the C_new entry is committed (§6).

        Its heartbeat tells the others that C_new is committed, and a voter that has the whole log
        may campaign without waiting for a timeout (thesis §4.2.2).
        """
        self._broadcast_heartbeat()
        target = self.best_transfer_target()
        if target and self._peers[target].match == self.log.last:
            self._send(TimeoutNow(self.id, target, self.term))
        self._become_follower(self.term, 0)

    def _drop_removed_peers(self) -> None:
        """Stop replicating to removed members that know of their removal or are unresponsive."""
        for peer in sorted(self._peers.keys() - self.membership.members):
            progress = self._peers[peer]
            knows_removal = (
                self.commit >= self.membership_index and progress.match >= self.membership_index
            )
            if knows_removal or not progress.is_heard(self.config.election_ticks):
                del self._peers[peer]

    # The leader.

    def _tick_leader(self) -> None:
        """Check once in each election timeout that a quorum has replied, and send the heartbeats
        that are due. A transfer of leadership that has taken a whole timeout is abandoned."""
        self._heartbeat_elapsed += 1
        self._election_elapsed += 1
        if self._election_elapsed >= self.config.election_ticks:
            self._election_elapsed = 0
            self._stop_transfer()
            active = {peer for peer, progress in self._peers.items() if progress.active}
            if not won(self._quorum, active | {self.id}):
                # Thesis §6.2: a leader that cannot reach a quorum steps down.
                self._become_follower(self.term, 0)
                return
            for progress in self._peers.values():
                progress.active = False
        for progress in self._peers.values():
            progress.tick()
        for peer in self.membership.joining:
            self._peers[peer].tick_round(self.log.last, self.config.election_ticks)
        if self._heartbeat_elapsed >= self.config.heartbeat_ticks:
            self._heartbeat_elapsed = 0
            self._broadcast_heartbeat()
            self._drop_removed_peers()
        self._watch_own_disk()

    def _watch_own_disk(self) -> None:
        """Transfer leadership when this disk hangs (thesis §3.10).

        The others may commit before this disk has an entry (thesis §10.2.1), but logic here waits
        for the disk (I6). So a disk that hangs would stop all clients, though a majority could
        serve them. If this leader reaches only a bare majority, nothing commits without its disk.
        So the disk is compared not only with the commit index, but also with the most that any peer
        has written.
        """
        if self._durable_last >= self._awaited:
            # The disk has kept up. Set it the next target, and start counting again.
            matches = (progress.match for progress in self._peers.values())
            self._awaited = max([self.commit, *matches])
            self._awaited_ticks = 0
            return
        self._awaited_ticks += 1
        if self._awaited_ticks < OWN_DISK_TIMEOUTS * self.config.election_ticks:
            return
        self._awaited_ticks = 0
        target = self.best_transfer_target()
        if target and self._peers[target].match >= self._awaited and self._is_responsive(target):
            self.transfer(target)

    def _is_responsive(self, peer: int) -> bool:
        return self._peers[peer].is_heard(self.config.election_ticks)

    def _broadcast_heartbeat(self) -> None:
        for peer, progress in self._peers.items():
            # A heartbeat does not compare logs, so it may commit only what the peer is known to
            # have.
            commit = min(self.commit, progress.match)
            self._send(Heartbeat(self.id, peer, self.term, commit, self._round))

    def _continue_transfer(self) -> None:
        """Tell the transfer's target to campaign at once, if it has the whole log (thesis
        §3.10)."""
        target = self._transfer_target
        if target and not self._transfer_sent and self._peers[target].match == self.log.last:
            self._transfer_sent = True
            self._send(TimeoutNow(self.id, target, self.term))

    def _stop_transfer(self) -> None:
        self._transfer_target = 0
        self._transfer_sent = False

    def _start_round(self) -> None:
        """Start one heartbeat round for all reads that have arrived since the last round."""
        if self._reads and self._reads[-1].round > self._round:
            self._round += 1
            self._broadcast_heartbeat()

    def _append_own(self, kind: int, body: bytes, time_ns: int, note: int = 0) -> int:
        assert time_ns >= self.log.last_time_ns, "log time never decreases"
        self._append((Entry(self.log.last + 1, self.term, time_ns, kind, body, note),))
        return self.log.last

    def _replicate(self, peer: int, progress: Progress) -> None:
        """Send what the peer lacks, as far as its window allows, in as few messages as possible.

        The entries that the peer needs next are in one of three places. If they were compacted
        away, it gets the snapshot. If they are only on disk (`entries` is None), the journal is
        asked for them, and `fetched` sends them. Otherwise they are sent from memory. A peer that
        one message cannot bring up to date is `far_behind`, and is served on the bulk flow
        (progress.py).
        """
        config = self.config
        if progress.outgoing is not None:
            self._send_snapshot(peer, progress.outgoing.snapshot)
            return
        while progress.next <= self.log.last and progress.may_send(
            config.appends_in_flight_max, config.entries_in_flight_bytes_max
        ):
            if progress.next < self.log.first:
                progress.needs_snapshot(self._stored)
                if self._stored is not None:
                    self._send_snapshot(peer, self._stored)
                return
            if progress.bulk_probe_pending:
                # The probe's entries may still be on their way, and more copies would clog a narrow
                # link.
                self._send_entries(peer, progress, ())
                return
            entries = self.log.entries_upto(progress.next, config.append_bytes_max)
            far_behind = entries is None or entries[-1].index < self.log.last
            if progress.in_flight and progress.bulk is not far_behind:
                # The two flows can overtake each other, so switch only when nothing is in flight. A
                # peer that was keeping up stays on the regular flow while the entries it needs are
                # in memory.
                if progress.bulk or entries is None:
                    return
            else:
                progress.bulk = far_behind
            if entries is None:
                progress.fetching = True
                last = min(self.log.recent_first - 1, self.log.last)
                self._fetch.append(Fetch(peer, progress.next, last, config.append_bytes_max))
                return
            self._send_entries(peer, progress, entries)

    def _send_entries(self, peer: int, progress: Progress, entries: tuple[Entry, ...]) -> None:
        """Send entries that begin at `progress.next`. Without any, the message is a probe."""
        previous = progress.next - 1
        previous_term = self.log.term_at(previous)
        assert previous_term is not None, previous
        last = previous + len(entries)
        self._send(
            AppendEntries(
                self.id,
                peer,
                self.term,
                previous,
                previous_term,
                entries,
                self.commit,
                progress.bulk,
            )
        )
        progress.sent(last, sum(len(entry.body) for entry in entries))

    def _send_snapshot(self, peer: int, snapshot: Stored) -> None:
        """Ask the peer how much of the snapshot it has, or fetch the next chunk for it."""
        outgoing = self._peers[peer].outgoing
        assert outgoing is not None
        config = self.config
        window_bytes = max(config.chunks_in_flight_bytes_max, self._peers[peer].bulk_window_bytes)
        if outgoing.probing and not outgoing.probe_sent:
            outgoing.probe_sent = True
            self._send_chunk(peer, snapshot, 0, b"")
        elif outgoing.may_fetch(window_bytes):
            outgoing.fetching = outgoing.next
            size = min(config.chunk_bytes_max, snapshot.size - outgoing.next)
            self._fetch_chunks.append(FetchChunk(peer, snapshot.index, outgoing.next, size))

    def _send_chunk(self, peer: int, snapshot: Stored, offset: int, chunk: bytes) -> None:
        index, term, size = snapshot.index, snapshot.term, snapshot.size
        done = offset + len(chunk) == size
        chunk_checksum = checksum(index, term, size, offset, chunk)
        self._send(
            InstallSnapshot(
                self.id, peer, self.term, index, term, size, offset, chunk_checksum, chunk, done
            )
        )

    def _on_append_entries_reply(self, message: AppendEntriesReply) -> None:
        """Record what the peer has acknowledged, or after a refusal go back to earlier entries."""
        progress = self._peers.get(message.source)
        if progress is None:
            return
        progress.spoke()
        if not message.success and not message.index:
            # The reply answers a message of an earlier term, and says nothing about the log.
            return
        was_counted = not progress.repairing
        progress.repairing = message.repairing
        if message.success:
            if message.index > self.log.last:
                raise ProtocolViolation(
                    f"Replica {message.source} acknowledges {message.index}, "
                    f"which its leader has not written."
                )
            # A peer whose repair has just ended may complete a quorum without any new entry.
            if progress.accepted(message.index) or not was_counted:
                self._advance_commit()
            return
        # The peer has refused. Its hint names the last entry at which the logs may agree, so go
        # back there, and further past this log's entries of later terms.
        retry = self.log.last_index_of_term_at_most(message.hint_term, message.hint_index)
        retry = min(retry, message.hint_index)
        if message.repairing or progress.probes_match(message.index):
            # The peer has lost entries that it had acknowledged, so `match` has to go down. Its log
            # may now end in entries that the lost ones had overwritten, so only those up to `retry`
            # may match. But `retry` never goes back past the start of this log, and may be the very
            # index that the peer has refused. So go at least one entry below that index.
            progress.lost_down_to(min(retry, message.index - 1))
        progress.refused(message.index, retry)

    def _on_heartbeat_reply(self, message: HeartbeatReply) -> None:
        """Record the round that the peer has confirmed, and recover from lost messages: the peer
        can evidently be reached, so what it has not answered may never have arrived."""
        progress = self._peers.get(message.source)
        if progress is None:
            return
        progress.spoke()
        if progress.count_heartbeat(self.config.heartbeat_ticks):
            grace_ticks = BULK_GRACE_ROUND_TRIPS * self.config.round_trip_ticks
            progress.heard(grace_ticks // self.config.heartbeat_ticks)
        progress.round = max(progress.round, message.round)
        if progress.state is ProgressState.SNAPSHOT:
            if progress.outgoing is None:
                # The peer needs a snapshot, and this leader had none to send. It may have one now.
                self._ask_for_snapshot(message.source)
                progress.needs_snapshot(self._stored)
            return
        # `is_waiting`: all entries have been sent, or the peer is on the bulk flow. No new entry
        # may then follow soon to reveal a lost message.
        is_waiting = progress.next > self.log.last or progress.bulk
        has_unacknowledged = progress.match < progress.next - 1
        if (
            (has_unacknowledged or progress.repairing)
            and is_waiting
            and progress.next >= self.log.first
            and progress.may_send(
                self.config.appends_in_flight_max, self.config.entries_in_flight_bytes_max
            )
        ):
            # Some appends are unacknowledged, so probe the peer. A peer under repair also needs to
            # learn where this log ends (repair.py).
            self._send_entries(message.source, progress, ())
            if progress.repairing:
                self._append_for_repair(progress)

    def _append_for_repair(self, progress: Progress) -> None:
        """In an idle cluster, append an entry for a wiped peer that has caught up.

        The peer needs an entry newer than its loss (repair.py). Repeating the current configuration
        gives it one, and changes nothing else. The peer recognizes an entry as newer only if it was
        told before where the log ended, which `told_end` records.
        """
        end = self.log.last
        is_idle = progress.match == end == min(self.commit, self._durable_last)
        is_settled = not self.membership.outgoing and not self._transfer_target
        if is_idle and is_settled and progress.told_end == end:
            self._append_configuration(self.membership)
        progress.told_end = end

    def _on_install_snapshot_reply(self, message: InstallSnapshotReply) -> None:
        """Record how far the peer has got with the snapshot. A finished snapshot acknowledges all
        entries up to its index."""
        progress = self._peers.get(message.source)
        if progress is None:
            return
        progress.spoke()
        outgoing = progress.outgoing
        if message.done:
            if message.last_index > self.log.last:
                raise ProtocolViolation(
                    f"Replica {message.source} has a snapshot of {message.last_index}, "
                    f"which its leader has not written."
                )
            if progress.accepted(message.last_index):
                self._advance_commit()
        elif outgoing is None or outgoing.snapshot.index != message.last_index:
            return
        elif message.refused:
            outgoing.refused()
        else:
            outgoing.answered(message.offset)

    def _ask_for_snapshot(self, peer: int) -> None:
        """Ask whether the peer has the snapshot that precedes this log, which an operator may have
        copied to it.

        The message is marked as bulk because this log does not end there.
        """
        previous = self.log.first - 1
        previous_term = self.log.term_at(previous)
        assert previous_term is not None, previous
        self._send(
            AppendEntries(self.id, peer, self.term, previous, previous_term, (), self.commit, True)
        )

    def _advance_commit(self) -> None:
        """Commit the entries of this term that are durable on a majority (§5.3, §5.4.2)."""
        index = self._durable_last
        if not self._is_alone:
            matches = {
                peer: progress.match
                for peer, progress in self._peers.items()
                if not progress.repairing
            }
            matches[self.id] = self._durable_last
            index = agreed(self._quorum, matches)
        if index > self.commit and self.log.term_at(index) == self.term:
            self.commit = index
            if self._observer is not None:
                self._observe(EventKind.COMMIT)

    # The observer.

    def _observe(self, kind: EventKind, *, message: Message | None = None, first: int = 0) -> None:
        if self._observer is None:
            return
        self._observer.observed(
            Observation(
                what=kind,
                id=self.id,
                term=self.term,
                voted_for=self.voted_for,
                role=self.role,
                commit=self.commit,
                last=self.log.last,
                durable=self._durable_last,
                membership=self.membership,
                message=message,
                first=first,
            )
        )


__all__ = ["Raft", "Received"]
