"""Compares the outputs of the replicas' logic, entry by entry, and finds a difference within half a
second.

*Outputs* are replies and events, and a *digest* is a running checksum of them. Each follower sends
the leader its digests as it applies entries, and the leader compares them with its own. At the
first entry where two differ, the majority of the voters decides: the replica that differs stops,
and names the entry and both digests. A leader that differs hands over first. Without a majority,
there is no telling which is right, and monitor.py chooses.

A digest covers all outputs up to its entry, so a replica that differed once differs from then on.
A replica whose state alone differs is found by state.py. The digests of the last WINDOW entries are
kept; older ones that arrive are ignored. Messages may be lost, and after a change of leader they
may begin at any entry. Missing digests therefore prove nothing, and the newest digest is repeated.

Digests are stored and sent as *runs*: the digests of consecutive entries in one byte string, along
with the index of the `first` of those entries. *Logic* is the process that applies the log.
"""

from struct import Struct

from attrs import define, field, frozen

from ....actors.protocol.slot_layout import COMMAND, EntryKind
from ....actors.protocol.time_bodies import read_batch
from ....raft import Entry, Raft, Role
from ...protocol import slots
from ...protocol.digests import DIGESTS_MAX, UNKNOWN_ORDINAL, Digests, Diverged

WINDOW = 65_536
BLOCKS_MAX = 256
"""The most messages of digests that may wait for each peer. Further ones are dropped."""
SILENT_TIMEOUTS = 4
"""A voter counts as silent after this many election timeouts without a message."""
REPEAT_AFTER_POLLS = 5
_VALUE = Struct("<I")
DIGEST_BYTES = _VALUE.size


@frozen
class Mismatch:
    """The first command at which a replica differs, and the digests there (first_difference.py).
    `ordinal` is the position of that command, or timer, within its entry."""

    ordinal: int
    actual: int
    expected: int


@frozen
class Verdict:
    """The finding that the replicas `divergent` differ from the majority at entry `index`.

    `digests` is by replica. `expected` is the majority's digest, or None if there is no majority.
    """

    index: int
    digests: dict[int, int]
    expected: int | None
    divergent: frozenset[int]
    of_state: bool = False
    """Whether the digests cover the whole state, rather than the outputs."""
    mismatches: dict[int, Mismatch] = field(factory=dict[int, Mismatch])
    """The first difference of each replica that differs, if it is known."""


@define(eq=False)
class OutputChecks:
    """Compares the replicas' digests of their outputs."""

    raft: Raft
    base: int = field(default=0, init=False)
    """The entry of the first digest in `own`, or 0 if there is none yet."""
    own: bytearray = field(factory=bytearray, init=False)
    """This replica's digests, four bytes for each entry from `base` on."""
    sent_through: int = field(default=0, init=False)
    """The last entry whose digest this follower has sent to the leader."""
    _quiet_polls: int = field(default=0, init=False)
    """How often in a row `next_unsent` has found no new digest."""
    agreed: dict[int, int] = field(factory=dict[int, int], init=False)
    """The last entry up to which each peer's digests equal this replica's."""
    differs: dict[int, tuple[int, bytearray]] = field(
        factory=dict[int, tuple[int, bytearray]], init=False
    )
    """The first entry at which each peer is known to differ, and the peer's digests from there
    on."""
    waiting: dict[int, list[tuple[int, bytes]]] = field(
        factory=dict[int, list[tuple[int, bytes]]], init=False
    )
    """Each peer's digests of entries that this replica has not applied yet."""
    peers_applied: dict[int, int] = field(factory=dict[int, int], init=False)
    """The entry of each peer's newest digest. Only a peer that serves sends digests."""

    def applied(self, first: int, digests: bytes) -> None:
        """Add digests of this replica's own logic, from entry `first` on."""
        # These are the very first digests, or the first after a snapshot was restored.
        if first != self.base + len(self.own) // DIGEST_BYTES:
            self.base = first
            self.own.clear()
            self.sent_through = first - 1
        self.own += digests
        surplus = len(self.own) // DIGEST_BYTES - WINDOW
        if surplus > 0:
            del self.own[: DIGEST_BYTES * surplus]
            self.base += surplus

    def next_unsent(self) -> Digests | None:
        """Return the next digests for the leader, or None. When there are no new ones, the newest
        is repeated at intervals."""
        raft = self.raft
        if not self.own or raft.role is not Role.FOLLOWER or not raft.leader_id:
            return None
        first = max(self.sent_through + 1, self.base)
        run = self._slice(first, DIGESTS_MAX)
        self._quiet_polls = 0 if run else self._quiet_polls + 1
        if self._quiet_polls == REPEAT_AFTER_POLLS:
            self._quiet_polls = 0
            first, run = first - 1, bytes(self.own[-DIGEST_BYTES:])
        if not run:
            return None
        self.sent_through = first + len(run) // DIGEST_BYTES - 1
        return Digests(raft.id, raft.leader_id, raft.term, first, run)

    def received(self, message: Digests) -> None:
        """Take digests of a peer. Only a leader compares them."""
        count, remainder = divmod(len(message.digests), DIGEST_BYTES)
        if self.raft.role is not Role.LEADER or remainder or not 0 < count <= DIGESTS_MAX:
            return
        self.peers_applied[message.source] = message.first + count - 1
        waiting = self.waiting.setdefault(message.source, [])
        if len(waiting) < BLOCKS_MAX:
            waiting.append((message.first, message.digests))

    def poll(self) -> Verdict | None:
        """Compare the digests that have arrived. Returns the verdict on the first entry that
        differs, if there are enough digests for one.

        A replica that has already been stopped does not mask a later divergence.
        """
        for peer, blocks in self.waiting.items():
            while blocks:
                first, run = blocks[0]
                if not self._compare(peer, first, run):
                    break
                blocks.pop(0)
        for index in sorted({index for index, _ in self.differs.values()}):
            verdict = self._judge(index) if index >= self.base else None
            # Skip a verdict whose divergent replicas have all stopped.
            if verdict is not None and concerns(self.raft, verdict):
                return verdict
        return None

    def settle(self, index: int) -> None:
        """Treat all replicas as agreeing again from this entry on."""
        self.base, self.sent_through = index, max(self.sent_through, index - 1)
        self.own.clear()
        # The digests that are kept of a peer that differed may reach beyond `index`. Queue them to
        # be compared again. `_compare` skips those before `base`.
        for peer, (first, run) in self.differs.items():
            self.waiting.setdefault(peer, []).insert(0, (first, bytes(run)))
        self.differs.clear()

    def forget(self) -> None:
        """Forget the peers' digests, since the role of this replica has changed. The newest of its
        own digests are sent again, to the new leader."""
        self.agreed.clear()
        self.differs.clear()
        self.waiting.clear()
        self.peers_applied.clear()
        self.sent_through = max(0, self.sent_through - DIGESTS_MAX)

    def _slice(self, first: int, count: int) -> bytes:
        """Return up to `count` of this replica's digests from entry `first` on, or b"" if that
        entry's digest is no longer kept."""
        start = DIGEST_BYTES * (first - self.base)
        return bytes(self.own[start : start + DIGEST_BYTES * count]) if start >= 0 else b""

    def _compare(self, peer: int, first: int, run: bytes) -> bool:
        """Compare one run of digests. Returns False if this replica has not applied all of these
        entries yet."""
        last = first + len(run) // DIGEST_BYTES - 1
        if last >= self.base + len(self.own) // DIGEST_BYTES:
            return False
        if peer in self.differs:
            self._extend_difference(peer, first, run)
            return True
        # Leave out the entries that are older than the oldest digest that this replica keeps.
        skipped = max(0, self.base - first)
        run, first = run[DIGEST_BYTES * skipped :], first + skipped
        own = self._slice(first, len(run) // DIGEST_BYTES)
        if run == own:
            self.agreed[peer] = max(self.agreed.get(peer, 0), last)
            return True
        for at in range(0, len(run), DIGEST_BYTES):
            if run[at : at + DIGEST_BYTES] != own[at : at + DIGEST_BYTES]:
                index = first + at // DIGEST_BYTES
                # If the peer's first digest differs, nothing is known about the entries before it.
                if at:
                    self.agreed[peer] = max(self.agreed.get(peer, 0), index - 1)
                self.differs[peer] = index, bytearray(run[at:])
                break
        return True

    def _extend_difference(self, peer: int, first: int, run: bytes) -> None:
        """Keep more digests of a peer that differs: there may be enough for a verdict only at a
        later entry."""
        begin, digests = self.differs[peer]
        end = begin + len(digests) // DIGEST_BYTES
        if first > end or begin < self.base:
            # The new run leaves a gap, or the kept one is too old to compare. A peer that differed
            # once differs from then on, so the new run can replace the kept one.
            self.differs[peer] = first, bytearray(run)
        else:
            digests += run[DIGEST_BYTES * (end - first) :]

    def _judge(self, index: int) -> Verdict | None:
        """Collect every known digest of entry `index`, and let the majority decide."""
        raft = self.raft
        own = _VALUE.unpack(self._slice(index, 1))[0]
        digests = {raft.id: own}
        for peer, (first, run) in self.differs.items():
            if first <= index < first + len(run) // DIGEST_BYTES:
                digests[peer] = _VALUE.unpack_from(run, DIGEST_BYTES * (index - first))[0]
        for peer, through in self.agreed.items():
            if through >= index:
                digests[peer] = own
        return judge(raft, index, digests)


def judge(
    raft: Raft, index: int, digests: dict[int, int], *, of_state: bool = False
) -> Verdict | None:
    """Return the verdict on an entry at which two replicas differ, or None while a voter that could
    decide it may still answer."""
    voters = raft.membership.voters
    votes = [digest for id, digest in digests.items() if id in voters]
    for digest in set(votes):
        if 2 * votes.count(digest) > len(voters):
            divergent = frozenset(id for id, theirs in digests.items() if theirs != digest)
            return Verdict(index, digests, digest, divergent, of_state)
    if any(may_answer(raft, id) for id in voters - digests.keys()):
        return None  # The missing digest will arrive.
    return Verdict(index, digests, None, frozenset(digests), of_state)


def concerns(raft: Raft, verdict: Verdict) -> bool:
    """Return whether a divergent replica is still running, and must be notified."""
    return any(id == raft.id or may_answer(raft, id) for id in verdict.divergent)


def may_answer(raft: Raft, peer: int) -> bool:
    """Return whether this peer may still answer. A new leader has not heard from any peer yet, and
    does not count them as silent."""
    progress = raft.progress.get(peer)
    return progress is not None and not progress.is_silent(
        SILENT_TIMEOUTS * raft.config.election_ticks
    )


def notice_for(raft: Raft, verdict: Verdict, id: int) -> Diverged:
    """Return the message by which the leader tells a replica, or itself, that it differs."""
    mismatch = verdict.mismatches.get(id)
    if mismatch is None:
        assert verdict.expected is not None, "without a majority, monitor.py has chosen one"
        mismatch = Mismatch(UNKNOWN_ORDINAL, verdict.digests[id], verdict.expected)
    return Diverged(
        raft.id,
        id,
        raft.term,
        verdict.index,
        mismatch.ordinal,
        mismatch.actual,
        mismatch.expected,
        verdict.of_state,
    )


def command_at(entry: Entry, ordinal: int) -> str:
    """Describe what an entry has at an ordinal, as far as that is possible without the app."""
    if entry.kind == EntryKind.TIME:
        return "a step of a job" if read_batch(bytes(entry.body)) else "a timer that was due"
    if entry.kind != EntryKind.COMMANDS:
        return ""
    for at, (kind, message, slot) in enumerate(slots.slots_of(memoryview(entry.body))):
        if at == ordinal and kind == slots.COMMAND:
            _, _, _, _, _, _, key_bytes, _ = COMMAND.unpack_from(slot)
            key = bytes(slot[COMMAND.size : COMMAND.size + key_bytes])
            return f"message {message} for key {key.hex()}"
        if at == ordinal:
            return "a session that opens or closes"
    return ""


def divergence_message(notice: Diverged, command: str = "") -> str:
    """Return the message that tells the operator why this replica stops."""
    where = f"by the end of entry {notice.index}"
    if notice.state:
        where = f"at entry {notice.index}"
    elif notice.ordinal != UNKNOWN_ORDINAL:
        where = f"at index {notice.index}, ordinal {notice.ordinal}"
        where += f", {command}" if command else ""
    what = (
        "holds state that differs from that of"
        if notice.state
        else "has produced output that differs from that of"
    )
    return (
        f"Replica {notice.target} {what} the majority {where}: its digest there is "
        f"{notice.actual:08x}, theirs {notice.expected:08x}. It has stopped. Its state cannot be "
        "trusted: let it rejoin under a new id with an empty directory. To see the command, run "
        "`leftfold diff` on its present directory and another replica's."
    )
