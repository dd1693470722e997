"""Runs two consensus processes on the same input: one in pure Python, the other with the leader's
fast path in C.

Each has rings in ordinary memory. The test holds the other ends, and plays the journal and logic: a
script says how much they process and when, and they check what consensus sends as the real
processes would (I4, I5, I6). The script also sets the time. Every byte that the two write to their
rings is kept for comparison.
"""

import os
from collections import deque
from operator import attrgetter

import attrs
from simulated_raft.samples import state_of

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.raft import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    RequestVote,
    RequestVoteReply,
)
from leftfold.runtime.consensus.fast_path.switch import FastPath
from leftfold.runtime.consensus.startup import Startup
from leftfold.runtime.metrics import definitions as metrics
from leftfold.runtime.metrics import entry_times as trail
from leftfold.runtime.protocol import raft_messages, slots
from leftfold.runtime.protocol.build_slots import ActiveBuild, pack_build
from leftfold.runtime.protocol.digests import Digests
from leftfold.runtime.replica.config import ReplicaConfig, TransportLimits
from leftfold.runtime.replica.identity import new_identity
from leftfold.runtime.replica.topology import CONSENSUS, rings_of
from leftfold.shm import (
    CALLS,
    DOORBELL_BYTES,
    Consumer,
    Counters,
    Producer,
    Waiter,
    format_ring,
    ring_bytes,
)
from leftfold.shm._native import ffi as shm_ffi

READY, INTERRUPTED = 1, 2
ITERATIONS_MAX = 10_000


class ScriptedClock:
    """The clock of both processes; only the script advances it."""

    def __init__(self):
        self.now_ns = 1_000_000_000

    def monotonic_ns(self):
        return self.now_ns

    def wall_ns(self):
        return 1_700_000_000_000_000_000 + self.now_ns


class ConsensusProcess:
    """One of the two processes, with the test's ends of its rings."""

    def __init__(self, directory, *, peer_address="", founders=None, in_c, limits, time):
        self.in_c, self.time = in_c, time
        self.config = ReplicaConfig(
            directory=directory,
            app="leftfold.actors.ledger:app",
            limits=limits,
            peer_address=peer_address,
            snapshot_log_bytes=1 << 40,
            idle_digest_ms=0,
        )
        self.written = {}
        self.heads = {}
        self.reports = []
        self.steps = deque()
        self.counters_file = directory / "counters"
        Counters.create(self.counters_file, metrics.schema())
        self.counters = Counters.attach(self.counters_file, CONSENSUS)
        trail.follow(self.counters)
        self.bell = Waiter(memoryview(bytearray(DOORBELL_BYTES)), event_fd=os.eventfd(0))
        consumed, produced = rings_of(CONSENSUS)
        consumers, producers = {}, {}
        for ring in (*consumed, *produced):
            capacity = ring.capacity_bytes(limits)
            memory = bytearray(ring_bytes(capacity))
            format_ring(memory, capacity)
            if ring in consumed:
                consumers[ring.name] = Consumer(memory, self.bell)
                self.heads[ring.name] = Producer(memory)
            else:
                producers[ring.name] = Producer(memory, self.bell)
                self.heads[ring.name] = Consumer(memory)
                self.written[ring.name] = bytearray()
        identity = attrs.evolve(
            new_identity("leftfold.actors.ledger:app", limits={}),
            cluster_id=bytes(16),
            founders=founders or {},
        )
        self.startup = Startup(
            self.config,
            time,
            identity,
            consumers,
            producers,
            self.counters,
            self.reports.append,
            random_bytes=bytes,
        )
        # The state of the simulated journal and logic.
        self.persist_bytes = self.durable = self.last = self.applied = self.digest = 0
        self.term = 1
        self.unacked, self.acked_bytes = deque(), 0
        self.runs = self.iterations = 0
        # The state of the simulated network and peers.
        self.inboxes = {peer: deque() for peer in (founders or {}) if peer != 1}
        self.held = dict.fromkeys(self.inboxes, 0)
        self.digest_at = {}

    def _install_scripted_calls(self, leader_loop):
        """Make the C code read the scripted clock, and run the script's next step instead of
        waiting."""
        table = shm_ffi.new("struct shm_calls *", shm_ffi.cast("struct shm_calls *", CALLS)[0])
        clock = shm_ffi.callback("int64_t(void)", self.time.monotonic_ns)
        wait = shm_ffi.callback("int(struct doorbell *, int64_t, int64_t)", self._wait)
        table.monotonic_ns, table.wait = clock, wait
        self._kept = table, clock, wait
        leader_loop.replace_calls(int(shm_ffi.cast("uintptr_t", table)))

    def _wait(self, bell, spin_ns, wait_ns):
        if not self.steps:
            self.waited = True
            return INTERRUPTED
        self.steps.popleft()(self)
        return READY

    # Steps of the script

    def start(self, **recovered):
        """Start with an empty disk, and run until it leads. With peers, log time starts ahead of
        the clock, so it advances at half speed."""
        ahead_ns = self.time.wall_ns() + 3600 * 10**9 if self.inboxes else 0
        empty = slots.Recovered(0, 0, 0, 1, 0, ahead_ns, 0, (), ())
        self.put("read", slots.pack_recovered(attrs.evolve(empty, **recovered)))
        self.put("applied", pack_build(BuildRecord("build", NEWEST).encode()))
        assert self.startup.work() == 2
        self.shell = self.startup.consensus
        self.shell.upgrades.active = ActiveBuild("build", NEWEST)
        self.fast_path = FastPath(self.shell, self.bell, 0, skipped_max=0) if self.in_c else None
        if self.fast_path is not None:
            self._install_scripted_calls(self.fast_path.leader_loop)

    def put(self, ring, run):
        """Write a run to a ring; returns False if there is no room."""
        return self.heads[ring].write(run)

    def take(self, ring, count):
        """Read this many slots from a ring, and keep them for the comparison."""
        head, taken = self.heads[ring], []
        while len(taken) < count and (run := head.peek()):
            done = 0
            for kind, tag, slot in slots.slots_of(run):
                if len(taken) == count:
                    break
                taken.append((kind, tag, bytes(slot)))
                done += slots.padded(len(slot))
            self.written[ring] += run[:done]
            head.release(done)
        return taken

    def journal(self, count, acks_max=1):
        """Play the journal: read `count` slots, sync them, and send the last `acks_max`
        acknowledgements."""
        for kind, _, slot in self.take("persist", count):
            self.persist_bytes += slots.padded(len(slot))
            if kind == slots.ENTRY:
                head = slots.unpack_entry(memoryview(slot))
                assert head.index == self.last + 1
                self.last, self.term = head.index, head.term
            elif kind == slots.TRUNCATE:
                self.last = int.from_bytes(slot[8:16], "little") - 1
                self.durable = min(self.durable, self.last)
            elif kind == slots.HARD_STATE:
                commit = int.from_bytes(slot[24:32], "little")
                assert commit <= self.durable, "I6"
            self.unacked.append((self.term, self.last, self.persist_bytes))
        acks = list(self.unacked)
        self.unacked.clear()
        acks = acks[-acks_max:]
        if acks and not self.put("persisted", b"".join(slots.pack_persisted(*ack) for ack in acks)):
            self.unacked.extend(acks)
            return
        if acks:
            self.durable, self.acked_bytes = acks[-1][1:]

    def logic(self, count, deadline_ns=None, digests=False, together=True):
        """Play logic: read this many slots, and report what was applied."""
        runs = []
        for kind, _, slot in self.take("apply", min(count, 16)):
            if kind == slots.ENTRY:
                head = slots.unpack_entry(memoryview(slot))
                assert head.index == self.applied + 1, "I5"
                assert head.index <= self.durable, "I4"
                self.applied = head.index
                self.digest = hash((self.digest, slot)) & 0xFFFFFFFF
                self.digest_at[self.applied] = self.digest
                if digests:
                    length = 16 + 4
                    runs.append(
                        slots.HEADER.pack(length, slots.DIGESTS, 0)
                        + self.applied.to_bytes(8, "little")
                        + self.digest.to_bytes(4, "little")
                        + bytes(4)
                    )
                if not together:
                    runs.append(slots.pack_applied(self.applied, self.digest, deadline_ns))
        runs.append(slots.pack_applied(self.applied, self.digest, deadline_ns))
        if self.applied:
            for run in runs if len(runs) > 2 else [b"".join(runs)]:
                assert self.put("applied", run)

    def deliver(self):
        """Play the gateway: take the messages for peers."""
        for ring in ("send", "bulk_send"):
            for kind, _, slot in self.take(ring, 10_000):
                if kind == slots.RAFT_MESSAGE:
                    message = raft_messages.decode(slot)
                    self.inboxes[message.target].append(message)

    def peer(self, peer, count, *, lose=0, repeat=False, backwards=False):
        """Let a peer answer `count` messages. It can drop every `lose`-th message, send each reply
        twice, or reply in reverse order."""
        self.deliver()
        mail, replies = self.inboxes[peer], []
        for at in range(min(count, len(mail))):
            message = mail.popleft()
            if not lose or at % lose:
                replies += self._answer(peer, message)
        replies = replies[::-1] if backwards else replies
        for message in (*replies, *(replies if repeat else ())):
            self.receive(message)

    def receive(self, message):
        """Write a peer's message to the `receive` ring, if there is room."""
        return self.put("receive", raft_messages.encode(message))

    def receive_digests(self, peer, count):
        """Send a peer's latest digests, which match those of this process."""
        last = self.applied
        first = max(1, last - count + 1)
        run = b"".join(self.digest_at[at].to_bytes(4, "little") for at in range(first, last + 1))
        term = self.shell.raft.term
        return bool(run) and self.receive(Digests(peer, 1, term, first, run))

    def _answer(self, peer, message):
        term = message.term
        match message:
            case RequestVote():
                return [RequestVoteReply(peer, 1, term, True, message.pre_vote)]
            case AppendEntries() if message.prev_index <= self.held[peer]:
                index = message.prev_index + len(message.entries)
                self.held[peer] = max(self.held[peer], index)
                return [AppendEntriesReply(peer, 1, term, True, index)]
            case AppendEntries():
                held = self.held[peer]
                return [AppendEntriesReply(peer, 1, term, False, message.prev_index, held, term)]
            case Heartbeat():
                return [HeartbeatReply(peer, 1, term, message.round)]
        return []

    # Running

    def settle(self):
        """Run until the process is idle and the script has no steps left."""
        for _ in range(ITERATIONS_MAX):
            if self.shell.work():
                continue
            self.waited = False
            if self.fast_path is not None and self.fast_path.run():
                self.runs += 1
                self.iterations += self.fast_path.leader_loop.iterations
                if not self.waited:
                    continue
            if not self.steps:
                return
            self.steps.popleft()(self)
        raise AssertionError("the process never becomes idle")

    def state(self):
        """The state of all its objects, as comparable values."""
        shell = self.shell
        names = "term.serve_from", "rings.no_room", "next_tick_ns", "next_housekeeping_ns"
        values = {name: attrgetter(name)(shell) for name in names}
        values["lifecycle"] = fields_of(shell.lifecycle, "raft")
        values["time_entries"] = attrgetter("deadline_ns", "due_ns", "newest")(shell.time_entries)
        values["drain"] = shell.drain.is_sent, shell.drain.is_settled
        values["raft"] = state_of(shell.raft, unpacked=False)
        # Packed entries are evicted together, so the C process may hold fewer; see `recent`.
        for name in ("log._recent", "log._packed", "log._recent_first", "log.recent_bytes"):
            del values["raft"][name]
        values["feed"] = fields_of(shell.feed, "raft ring journal snapshots report build_check")
        values["snapshots"] = fields_of(shell.snapshots, "has_room")
        values["journal"] = fields_of(shell.journal, "ring _packed_entry _packed")
        values["journal"]["waiting"] = b"".join(shell.journal.waiting)
        values["proposals"] = fields_of(shell.proposer.proposals, "counters")
        values["jobs"] = fields_of(shell.time_entries.jobs)
        values["peers"] = {"dropped": shell.peers.dropped}
        values["output_checks"] = fields_of(shell.divergence.output_checks, "raft")
        values["queries"] = {"next": shell.queries.next_context, "waiting": shell.queries.waiting}
        values["metrics"] = self.counters_file.read_bytes()
        values["consumed"] = {name: ring.position for name, ring in shell.rings.consumers.items()}
        values["produced"] = {name: ring.position for name, ring in shell.rings.producers.items()}
        values["written"] = {name: bytes(run) for name, run in self.written.items()}
        values["reports"] = self.reports
        return values

    def recent(self, first):
        """The entries that its Raft core has in memory, starting at `first`."""
        log = self.shell.raft.log
        return log.entries(first, log.last) if first <= log.last else ()

    def close(self):
        os.close(self.bell.event_fd)


def fields_of(instance, without=""):
    """An object's attributes, except those named in `without`."""
    names = [
        field.name for field in attrs.fields(type(instance)) if field.name not in without.split()
    ]
    return {name: getattr(instance, name) for name in names}


def limits_of(smallest: bool) -> TransportLimits:
    return TransportLimits.smallest() if smallest else TransportLimits()
