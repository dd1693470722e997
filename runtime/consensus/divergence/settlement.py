"""Resolves a divergence caused by one actor's handler, while all replicas keep running.

*Logic* is the process that applies committed log entries to the actors. A *digest* is a running
checksum of all replies and events so far. A command's *ordinal* is its number within its entry. To
*quarantine* an actor is to take it out of service.

A handler that depends on a global, a memory address or set order is nondeterministic. Clients saw
the leader's results, so those results take precedence:

    difference of outputs ──► first ordinal (first_difference.py) ──► logic names the actor
    difference of states  ──► CHECKs of ever smaller groups       ──► logic names the actor
                              (actors/snapshot/comparison.py)
    QUARANTINE entry      ──► from there on no replica runs it; all take the leader's state of it
                              (actors/machine/quarantines.py), and the digests are equal again

A CHECK is an entry at which every replica computes a digest of its state. After a quarantine, one
more CHECK shows whether the actor sent wrong messages to others. Divergences that no actor caused,
such as differing sessions, are left to monitor.py. Nothing here needs prompt or reliable delivery:
if a step is lost, or undone by a new leader, the divergence is detected again. A leader repeats a
CHECK that a serving replica has skipped (check_timer.py), or a difference would stay hidden until
the next comparison. It does not repeat the CHECKs of earlier leaders.

`poll` takes one step at a time:

1. It waits while an entry of this settlement has yet to be proposed or applied.
2. If nothing differs, it proposes a CHECK if one is due or has to be repeated.
3. If states differ, it first gets a *table*, which has a digest for each group of actors
   (`_require_table`). A CHECK with an empty body asks for one digest, and one with a `Group` for a
   table.
4. `_locate` finds the first ordinal or group that differs, and asks logic for the *culprit*. Logic
   answers with the next entry to propose, which `take` receives. That entry is a CHECK of a smaller
   group, or the QUARANTINE.

A `Verdict` (outputs.py) says at which entry which replicas differ, and whether in their outputs or
in their states. This class proposes nothing itself: it queues `entries`, and the caller reports
each with `proposed` once it is in the log.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, evolve, field

from ....actors.protocol.slot_layout import COMMAND, EntryKind
from ....actors.snapshot.comparison import REST, Group
from ....raft import Raft, Role
from ....shm import Producer
from ...protocol import slots
from ...protocol.digests import (
    AskCulprit,
    Difference,
    OutputOrigin,
    pack_ask_culprit,
    unpack_culprit,
    unpack_settled,
)
from .check_schedule import CheckSchedule
from .check_timer import CheckTimer
from .first_difference import TIMEOUT_TICKS, FirstDifference
from .outputs import Mismatch, OutputChecks, Verdict
from .state import StateChecks

ENTRIES_MAX = 1_000
NO_ACTOR_FOUND = (
    "The digests of the replicas' states differed at entry {index}, but a later comparison found no "
    "actor that differs. A command may have overwritten the difference since. Check that the "
    "handlers are deterministic; the states are compared again within a day."
)


@define(eq=False)
class Settlement:
    """Finds the actor on which replicas disagree. Only a leader calls `poll`."""

    raft: Raft
    apply: Producer
    output_checks: OutputChecks
    state_checks: StateChecks
    first_difference: FirstDifference
    report: Callable[[dict[str, Any]], None]
    schedule: CheckSchedule = field(factory=CheckSchedule)
    entries: deque[tuple[int, bytes]] = field(factory=deque[tuple[int, bytes]], init=False)
    """(kind, body) of the entries that have to be proposed next."""
    asks_ordinals: bool = field(default=False, init=False)
    """Whether the digests of an entry's ordinals are still missing."""
    timer: CheckTimer = field(factory=CheckTimer, init=False)
    """Says when the digests for the last CHECK are overdue, so that it is repeated."""
    _awaited_index: int = field(default=0, init=False)
    """The states must be compared at this entry or a later one; 0 if no comparison is due."""
    _proposed_index: int = field(default=0, init=False)
    """The last entry proposed for this settlement."""
    _tables: set[int] = field(factory=set[int], init=False)
    """The indexes of this leader's CHECK entries that asked for a *table*: a digest for each group
    of actors."""
    _question: AskCulprit | None = field(default=None, init=False)
    """The question for the culprit that logic has not answered yet, if any."""
    _answer_parts: bytearray = field(factory=bytearray, init=False)
    """What has arrived so far of logic's answer, which may come in several parts."""
    _ticks: int = field(default=0, init=False)
    """How long the answer to that question has been awaited."""
    _check_again: bool = field(default=False, init=False)
    """Whether another CHECK must follow once no difference is left."""

    @property
    def is_busy(self) -> bool:
        """Whether a difference is being settled."""
        is_waiting = bool(self.entries) or self._question is not None
        return is_waiting or self._proposed_index > self.raft.applied_index

    def poll(self, now_ns: int, *, has_room: bool) -> Verdict | None:
        """Take the next step, and return the verdict on a divergence that no actor caused, if any.

        `has_room` says whether the disk has room for further entries.
        """
        self.asks_ordinals = False
        if self.entries or self._proposed_index > self.raft.applied_index:
            return None
        verdict = self.output_checks.poll() or self.state_checks.poll(newest=True)
        if verdict is None:
            if self._check_again:
                self._check_again = False
                self._propose(EntryKind.CHECK, b"")
            elif has_room and self._lacks_digests():
                self._repeat(b"", now_ns)
            elif has_room and self._is_check_due(now_ns):
                self._awaited_index = self.raft.log.last + 1
                self.timer.repetitions = 0
                self._propose(EntryKind.CHECK, b"")
            return None
        self._ticks += 1
        # Wait for logic's answer. If it does not come in time, start over and ask again.
        if self._question is not None and self._ticks < TIMEOUT_TICKS:
            return None
        self._question = None
        if verdict.of_state and not self._require_table(verdict, now_ns):
            return None
        return self._locate(verdict)

    def proposed(self, index: int, now_ns: int) -> None:
        """Record that the first of `entries` is now in the log, at `index`."""
        kind, body = self.entries.popleft()
        if kind == EntryKind.CHECK:
            self._check_began(index, now_ns)
            if body:
                self._tables.add(index)
        self._proposed_index = index

    def check_proposed(self, index: int, now_ns: int) -> None:
        """Record that the CHECK which precedes a snapshot is now in the log."""
        self._awaited_index, self.timer.repetitions = index, 0
        self._check_began(index, now_ns)

    def take(self, slot: memoryview) -> None:
        """Take one part of the entry that logic asks this leader to propose."""
        kind, part, is_last = unpack_culprit(slot)
        self._answer_parts += part
        if is_last:
            body = bytes(self._answer_parts)
            self._answer_parts.clear()
            self._question = None
            self._propose(kind, body)

    def settled(self, slot: memoryview) -> None:
        """Forget the older differences, now that logic has applied a QUARANTINE entry."""
        index = unpack_settled(slot)
        self.output_checks.settle(index)
        self.state_checks.settle(index)
        self.first_difference.forget()
        self._question = None
        self._check_again = True
        self._awaited_index = index

    def forget(self) -> None:
        """Abandon the settlement, because the role of this replica has changed."""
        self.entries.clear()
        self._question, self._proposed_index = None, 0
        self._tables.clear()
        self._check_again = False
        self._awaited_index = 0
        self.timer = CheckTimer()

    def _is_check_due(self, now_ns: int) -> bool:
        return not self.timer.is_running and self.schedule.is_due(
            now_ns, self.raft.applied_index, self.output_checks.peers_applied, self.timer.took_ns
        )

    def _check_began(self, index: int, now_ns: int) -> None:
        self.timer.began(now_ns)
        self.schedule.proposed(index, now_ns, self.output_checks.peers_applied)

    def _require_table(self, verdict: Verdict, now_ns: int) -> bool:
        """Return whether the verdict is about the newest table of digests, which is the only one
        that logic keeps.

        If it is not, take the next step towards such a table.
        """
        is_table = verdict.index in self._tables
        if self.state_checks.is_outdated(verdict):
            # A later comparison has found no difference, so there is no actor to look for.
            self.state_checks.settle(verdict.index + 1)
            if is_table:  # Other groups may still differ.
                self._check_again = True
            self.report({"warning": NO_ACTOR_FOUND.format(index=verdict.index)})
        elif self._proposed_index > verdict.index:
            # A later entry was proposed, so a fresh table is needed.
            self._repeat(Group().encode(), now_ns)
        elif is_table:
            return True
        else:
            # This CHECK had only one digest, for the whole state.
            self._propose(EntryKind.CHECK, Group().encode())
        return False

    def _repeat(self, body: bytes, now_ns: int) -> None:
        """Propose another CHECK, once all replicas have had time for the last one."""
        if self.timer.has_expired(now_ns):
            self.timer.repetitions += 1
            self._propose(EntryKind.CHECK, body)

    def _lacks_digests(self) -> bool:
        """Return whether a replica has applied the awaited entry, but was not compared since."""
        first, applied = self._awaited_index, self.output_checks.peers_applied
        peers = {peer for peer, index in applied.items() if index >= first}
        return bool(first and peers) and not self.state_checks.has_digests_since(first, peers)

    def _propose(self, kind: int, body: bytes) -> None:
        if self.raft.role is Role.LEADER and len(self.entries) < ENTRIES_MAX:
            self.entries.append((kind, body))
        self._ticks = 0

    def _locate(self, verdict: Verdict) -> Verdict | None:
        """Find the first ordinal at which a follower differs from this leader, and ask logic which
        actor produced it. Return the verdict if no actor did, and otherwise None."""
        own = verdict.digests[self.raft.id]
        differing = frozenset(id for id, digest in verdict.digests.items() if digest != own)
        located = self.first_difference.locate(evolve(verdict, expected=own, divergent=differing))
        if located is None:
            self.asks_ordinals = True
            return None
        first_mismatch = min(
            located.mismatches.values(), key=lambda mismatch: mismatch.ordinal, default=None
        )
        request = self._culprit_request(verdict, first_mismatch)
        if request is None:
            return verdict
        if self.apply.write(pack_ask_culprit(request)):
            self._question, self._ticks = request, 0
        return None

    def _culprit_request(self, verdict: Verdict, first: Mismatch | None) -> AskCulprit | None:
        """Return what to ask logic, or None if no actor caused this divergence."""
        index = verdict.index
        if first is None:
            return AskCulprit(Difference.UNKNOWN, index, 0)
        if verdict.of_state:
            # Here the ordinal is a row of the table. The row REST is for the state outside all
            # actors.
            is_in_actor = first.ordinal != REST
            return AskCulprit(Difference.OF_STATE, index, first.ordinal) if is_in_actor else None
        # The lowest byte of an ordinal's digest says what produced the output (`OutputOrigin`).
        origin = first.actual & 0xFF
        expected_origin = first.expected & 0xFF
        if origin != expected_origin or origin == OutputOrigin.NO_ACTOR:
            return None
        if origin == OutputOrigin.SENT_AGAIN:  # A stored reply, whose command has run earlier.
            return AskCulprit(Difference.UNKNOWN, index, 0)
        if origin >= OutputOrigin.TIMER:  # All values from TIMER on are timers, without a command.
            return AskCulprit(Difference.OF_OUTPUT, index, first.ordinal, b"")
        command = self._command_at(index, first.ordinal)
        kind = Difference.OF_OUTPUT if command else Difference.UNKNOWN
        return AskCulprit(kind, index, first.ordinal, command)

    def _command_at(self, index: int, ordinal: int) -> bytes:
        """Return a command's header and key, or empty if it is no longer in memory. A system
        request is returned whole, since its body may hold a command."""
        log = self.raft.log
        entries = log.entries(index, index) if log.first <= index <= log.last else None
        if not entries:
            return b""
        for at, (kind, _, slot) in enumerate(slots.slots_of(memoryview(entries[0].body))):
            if at == ordinal and kind == slots.COMMAND:
                length, _, message_id, _, _, _, key_bytes, _ = COMMAND.unpack_from(slot)
                # A system request has the message id 0.
                return bytes(slot[: COMMAND.size + key_bytes] if message_id else slot[:length])
        return b""
