"""Runs two followers on the same input: one in pure Python, the other with the follower's fast path
in C.

`Environment` plays all other processes and replicas: one or two leaders, the journal, logic and
clients. It sends both followers the same messages, common and unusual, and checks what they send as
the real processes would.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harnesses.consensus_rings import ConsensusRings, full_state
from leftfold.actors.protocol.slot_layout import COMMAND as COMMAND_STRUCT
from leftfold.raft import (
    CONFIGURATION,
    TERM_START,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    Heartbeat,
    InstallSnapshot,
    Membership,
    Message,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from leftfold.runtime._native import lib
from leftfold.runtime.consensus.fast_path.follower import FollowerLoop
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.protocol.digests import AskOrdinals, Digests

MS = 1_000_000
OTHERS = (2, 3)


class Follower:
    """A follower's consensus process, run by Python or by the fast path in C."""

    def __init__(self, directory: Path, *, in_c: bool, **options: Any) -> None:
        self.rings = ConsensusRings(directory, **options)
        self.shell = self.rings.shell
        self.follower_loop = FollowerLoop(self.shell, self.rings.bell) if in_c else None
        self.in_fast_path = False
        self.iterations_in_c = 0
        self.runs = self.unfed_runs = 0

    def iterate(self) -> None:
        """Run one loop iteration as the duty cycle and switch.py do, without waiting."""
        if self.in_fast_path and self._step_in_c():
            return
        self.leave()
        if (not self.shell.work() or not self.shell.more) and self.follower_loop is not None:
            self.in_fast_path = self.follower_loop.enter()
            self.runs += self.in_fast_path
            self.unfed_runs += self.in_fast_path and self.follower_loop.leaves_logic_to_python

    def _step_in_c(self) -> bool:
        shell, follower_loop = self.shell, self.follower_loop
        assert follower_loop is not None
        fast_inputs = lib.FOLLOWER_PERSISTED | lib.FOLLOWER_APPLIED | lib.FOLLOWER_RECEIVE
        if (
            shell.clock.monotonic_ns() >= shell.next_housekeeping_ns
            or shell.rings.inputs.ready() & ~fast_inputs
        ):
            return False
        reason = follower_loop.step()
        assert reason != lib.FOLLOWER_BROKEN
        self.iterations_in_c += reason == lib.FOLLOWER_DONE
        return reason <= lib.FOLLOWER_DONE

    def leave(self) -> None:
        if self.in_fast_path and self.follower_loop is not None:
            self.follower_loop.leave()
        self.in_fast_path = False


@contextmanager
def follower_pair(directory: Path, **options: Any) -> Iterator[tuple[Follower, Follower]]:
    """Two followers: one runs in pure Python, the other in C whenever it can."""
    both = (
        Follower(directory / "python", in_c=False, **options),
        Follower(directory / "c", in_c=True, **options),
    )
    try:
        yield both
    finally:
        for side in both:
            side.rings.end()


class Environment:
    """Plays one or two leaders, the journal, logic and clients, and sends both followers the same
    input."""

    def __init__(self, rng: random.Random, python: Follower, c: Follower) -> None:
        self.rng, self.python, self.c = rng, python, c
        self.stopped = dict.fromkeys(("send", "persist", "apply"), 0)
        """For each ring, the number of iterations until it is read again."""
        self.raft = python.shell.raft
        self.leader, self.term = 2, 1
        self.log: list[Entry] = []
        self.sent = 0
        self.round = 0
        self.persist_bytes = 0
        self.unacknowledged: list[tuple[int, int, int]] = []
        """(term, index, bytes) at the end of each unacknowledged slot in `persist`."""
        self.durable: dict[int, bytes] = {}
        self.unapplied: list[int] = []
        self.digested = 0
        self.sent_slots: list[tuple[int, int, bytes]] = []
        self.elect_leader()

    # The environment itself

    def both(self, ring: str, run: bytes) -> bool:
        written = self.python.rings.put(ring, run)
        assert self.c.rings.put(ring, run) == written
        return written

    def take(self, ring: str) -> list[tuple[int, int, bytes]]:
        if self.stopped.get(ring):
            return []
        taken = self.python.rings.take(ring)
        assert self.c.rings.take(ring) == taken, ring
        return taken

    def iterate(self) -> None:
        self.stopped = {ring: max(0, iterations - 1) for ring, iterations in self.stopped.items()}
        self.python.iterate()
        self.c.iterate()
        for name, taken in self.python.rings.outputs.items():
            in_c = self.c.rings.outputs[name]
            assert (taken.position, taken.used()) == (in_c.position, in_c.used()), name

    def compare(self) -> None:
        """Compare the two states, after Python has taken over from C."""
        self.c.leave()
        assert full_state(self.python.rings) == full_state(self.c.rings)

    # Leaders

    def entry(self, kind: int = 0, body: bytes | None = None) -> Entry:
        rng = self.rng
        index = len(self.log) + 1
        if body is None:
            size = rng.choice((0, 8, 50, 50, 200, rng.randrange(1800)))
            kind, body = rng.choice((0, 0, 0, 2, 5)), rng.randbytes(size)
        return Entry(index, self.term, index * 10, kind, body)

    def elect_leader(self) -> None:
        """Elect a new leader, whose log has all the entries that the follower has committed, and
        some of the rest."""
        log = self.raft.log
        self.term = max(self.raft.term, self.term) + (1 if self.log else 0)
        self.leader = self.rng.choice(OTHERS)
        keep = self.rng.randint(self.raft.commit, log.last)
        known = log.entries(1, keep) if keep else ()
        assert known is not None
        self.log = list(known)
        self.log.append(self.entry(TERM_START, b"build"))
        self.sent = self.rng.randint(min(self.raft.commit, keep), keep)

    def deliver(self, message: Any) -> None:
        self.both("receive", raft_messages.encode(message))

    def append(self) -> None:
        """Send the leader's next AppendEntries, usually with new entries."""
        rng = self.rng
        for _ in range(rng.choice((0, 1, 1, 1, 2, 4))):
            self.log.append(self.entry())
        if rng.random() < 0.03:  # More entries than fit in one write to a small ring.
            for _ in range(rng.randrange(8)):
                self.log.append(self.entry(0, rng.randbytes(1800)))
                self.append()
        if rng.random() < 0.01:
            members = Membership(voters=(1, 2, 3), learners=(4,) if rng.random() < 0.5 else ())
            self.log.append(self.entry(CONFIGURATION, members.encode()))
        if rng.random() < 0.03:  # Messages were lost or repeated: continue elsewhere in the log.
            self.sent = rng.randint(0, len(self.log))
        end = min(len(self.log), self.sent + rng.choice((0, 1, 1, 2, 5, 40)))
        room = self.python.rings.inputs["receive"].slot_bytes_max - 128
        while sum(len(entry.body) + 48 for entry in self.log[self.sent : end]) > room:
            end -= 1
        self.deliver(self.append_message(self.sent, end))
        self.sent = end

    def append_message(self, previous: int, end: int) -> AppendEntries:
        term = self.log[previous - 1].term if previous else 0
        commit = self.rng.randint(0, len(self.log)) if self.rng.random() < 0.5 else max(0, end - 1)
        entries = tuple(self.log[previous:end])
        return AppendEntries(self.leader, 1, self.term, previous, term, entries, commit)

    def resume_from_follower(self) -> None:
        """Resume sending from the end of the follower's log, as after a rejected append."""
        self.sent = min(self.raft.log.last, len(self.log))

    def beat(self) -> None:
        self.round += self.rng.randrange(2)
        commit = self.rng.randint(0, min(len(self.log), self.raft.log.last))
        self.deliver(Heartbeat(self.leader, 1, self.term, commit, self.round))

    def hostile(self) -> None:
        """Send a message that is rare, late, or not from the leader."""
        rng, raft = self.rng, self.raft
        source = rng.choice(OTHERS)
        term = max(1, self.term + rng.choice((-1, -1, 0, 0, 0, 1)))
        last, prev_term = raft.log.last, raft.log.last_term
        entries = (Entry(last + 1, max(1, prev_term), 10 * last + 10, 0, b"?"),)
        # No message may vouch, in the leader's term, for an entry that the leader lacks: Raft trusts
        # it, and the leader's real entries would then truncate what the follower has acknowledged.
        is_shared = last <= len(self.log) and (not last or self.log[last - 1].term == prev_term)
        probe_term = term if is_shared or term != self.term else term + 1
        message: Message | Digests | AskOrdinals = rng.choice(
            (
                AppendEntries(source, 1, probe_term, last, prev_term, (), 0),
                AppendEntries(
                    self.leader,
                    1,
                    self.term,
                    last,
                    prev_term,
                    (Entry(last + 1, self.term + 1, 0, 0, b""),),
                    0,
                ),
                # From an earlier term, since a leader never has two entries for one index.
                AppendEntries(source, 1, max(0, term - 2), last, prev_term, entries, last),
                AppendEntries(self.leader, 1, self.term, last + 3, self.term, (), last),
                AppendEntries(self.leader, 1, self.term, last, prev_term + 1, (), last),
                Heartbeat(source, 1, term - 1, 0),
                RequestVote(source, 1, term, last, prev_term),
                RequestVote(source, 1, term + 1, last, prev_term, pre_vote=True),
                RequestVoteReply(
                    source, 1, raft.term + rng.randrange(2), rng.random() < 0.7, rng.random() < 0.5
                ),
                AppendEntriesReply(source, 1, raft.term, True, min(last, raft.durable)),
                InstallSnapshot(self.leader, 1, self.term, 1, 1, 100, 0, 0, b"", False),
                TimeoutNow(source, 1, term),
                Digests(source, 1, term, 1, bytes(8)),
                AskOrdinals(source, 1, term, 1),
            )
        )
        self.deliver(message)

    def link(self) -> None:
        up = self.rng.random() < 0.5
        self.both("receive", slots.pack_link(self.rng.choice(OTHERS), "127.0.0.1:1", up=up))

    # The journal and logic

    def clog(self) -> None:
        """Fill a ring almost completely with slots that its reader ignores, and stop reading it for
        a while."""
        self.c.leave()
        name, free_bytes = self.rng.choice((*self.stopped,)), self.rng.randrange(1500)
        self.stopped[name] = self.rng.randrange(40)
        for side in (self.python, self.c):
            ring = side.shell.rings.producers[name]
            write = side.shell.journal.write if name == "persist" else ring.write
            for size in (ring.slot_bytes_max, 64, 16):
                filler = slots.HEADER.pack(size, slots.DISCARD, 0) + bytes(size - 8)
                for _ in range(max(0, ring.free() - free_bytes) // size):
                    write(filler)

    def run_journal(self) -> None:
        for kind, tag, slot in self.take("persist"):
            self.persist_bytes += slots.padded(len(slot))
            if kind == slots.ENTRY:
                head = slots.unpack_entry(memoryview(slot))
                self.durable[head.index] = slot
                self.unacknowledged.append((head.term, head.index, self.persist_bytes))
            elif kind == slots.HARD_STATE and self.unacknowledged:
                self.unacknowledged.append((*self.unacknowledged[-1][:2], self.persist_bytes))
            elif kind == slots.HARD_STATE:
                self.unacknowledged.append((self.raft.term, 0, self.persist_bytes))
            elif kind == slots.READ:
                first, last, _ = slots.unpack_read(memoryview(slot))
                for index in range(first, last + 1):
                    body = self.durable[index]
                    head = slots.HEADER.pack(len(body), slots.ENTRY, tag)
                    assert self.both("read", head + body[8:] + bytes(-len(body) % 8))

    def persisted(self) -> None:
        self.run_journal()
        if self.unacknowledged:
            upto = self.rng.randrange(len(self.unacknowledged))
            position = self.unacknowledged[upto]
            if self.both("persisted", slots.pack_persisted(*position)):
                del self.unacknowledged[: upto + 1]

    def room(self) -> None:
        tag = self.rng.choice((slots.DISK_FREE, slots.DISK_LOW))
        self.both("persisted", slots.pack_disk_space(tag, "low" if tag else ""))

    def run_logic(self) -> None:
        for kind, _, slot in self.take("apply"):
            if kind == slots.ENTRY:
                self.unapplied.append(slots.unpack_entry(memoryview(slot)).index)

    def applied(self) -> None:
        self.run_logic()
        if not self.unapplied:
            return
        rng = self.rng
        count = rng.randint(1, len(self.unapplied))
        index = self.unapplied[count - 1]
        deadline = rng.choice((None, None, rng.randrange(1 << 40)))
        run = slots.pack_applied(index, rng.randrange(1 << 32), deadline)
        first = self.unapplied[0]
        if rng.random() < 0.03:
            first += 1
        if rng.random() < 0.7 and first <= index:
            digests = rng.randbytes(4 * (index - first + 1))
            length = 16 + len(digests)
            head = slots.HEADER.pack(length, slots.DIGESTS, 0) + first.to_bytes(8, "little")
            padded = head + digests + bytes(-length % 8)
            run = padded + run if rng.random() < 0.5 else run + padded
        if self.both("applied", run):
            del self.unapplied[:count]

    # Clients, and time

    def ingress(self) -> None:
        kind = self.rng.choice((slots.COMMAND, slots.QUERY, slots.SUBSCRIBE))
        length = 56 if kind == slots.SUBSCRIBE else COMMAND_STRUCT.size
        body = slots.HEADER.pack(length, kind, 1) + bytes([1]) * 16 + bytes(length - 24)
        self.both("ingress", body)

    def control(self) -> None:
        request = slots.Control(slots.CONTROL_STATUS, bytes([1]) * 16, 1, b"{}")
        self.both("ingress", slots.pack_control(request))

    def pass_time(self) -> None:
        ns = self.rng.choice((1, MS, 3 * MS, 12 * MS, 50 * MS))
        for side in (self.python, self.c):
            side.rings.clock.now_ns += ns

    def take_sent(self) -> None:
        self.sent_slots += self.take("send")
        self.take("bulk_send")

    def check_acknowledgements(self) -> None:
        """Assert I4: the follower acknowledges no entry before it is durable."""
        for kind, tag, slot in self.sent_slots:
            if kind == slots.RAFT_MESSAGE and tag == 4:
                message = raft_messages.decode(slot)
                assert isinstance(message, AppendEntriesReply)
                if message.success and message.term == self.raft.term:
                    assert message.index <= max(self.raft.durable, self.raft.commit)
        self.sent_slots.clear()


def run(environment: Environment, steps: int, *, hostile: float, clogged: float) -> None:
    rng = environment.rng
    often = (
        environment.append,
        environment.append,
        environment.persisted,
        environment.persisted,
        environment.applied,
    )
    seldom = (
        environment.hostile,
        environment.elect_leader,
        environment.resume_from_follower,
        environment.resume_from_follower,
        environment.link,
        environment.ingress,
    )
    rare = (environment.control, environment.room)
    for _ in range(steps):
        for _ in range(rng.choice((1, 1, 1, 2, 3))):
            roll = rng.random()
            if roll < hostile:
                rng.choice(seldom if rng.random() < 0.9 else rare)()
            elif roll < 0.15 + hostile:
                rng.choice((environment.pass_time, environment.beat, environment.beat))()
            else:
                rng.choice(often)()
        environment.iterate()
        if rng.random() < 0.5:
            environment.resume_from_follower()
        if rng.random() < 0.5:
            environment.take_sent()
            environment.check_acknowledgements()
            environment.run_journal()
            environment.run_logic()
        if rng.random() < clogged:
            environment.clog()
        if rng.random() < 0.05:
            environment.compare()
    environment.compare()


def start(environment: Environment) -> None:
    """Run until the follower enters the fast path."""
    for follower in (environment.python, environment.c):
        for peer in OTHERS:
            follower.rings.link(peer)
        follower.rings.hear_of_commit(OTHERS[0], 1)
    for _ in range(400):
        environment.resume_from_follower()
        environment.deliver(environment.append_message(environment.sent, len(environment.log)))
        environment.beat()
        environment.iterate()
        for _ in range(3):
            environment.persisted()
            environment.iterate()
            environment.applied()
            environment.iterate()
        environment.take_sent()
        if environment.c.in_fast_path:
            return
        environment.pass_time()
    raise AssertionError(
        f"the follower never enters the fast path: {environment.python.rings.reports}"
    )
