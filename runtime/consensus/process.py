"""The consensus process: runs Raft over the rings. The leader decides the order of all commands.

`leftfold.raft` makes all Raft decisions. This file holds the main loop, which passes each input and
each of those decisions to the component that owns the state concerned; what a leader adds to the
log is in proposing/. `Startup` (startup.py) builds the components, once the journal and logic have
reported their initial state. The process never waits for room in a ring, so it cannot be part of a
deadlock (invariant I12 in ARCHITECTURE.md).

Three other processes are named here. The *gateway* owns the sockets, and delivers clients' requests
through the ring `ingress`. The *journal* writes the log to disk. *Logic* applies committed entries
to the actors.

A *ring* is a queue in shared memory between two processes, a *slot* is one message in it, and a
*run* is several consecutive slots. *Housekeeping* is the set of checks that the main loop runs
several times a second. The steps of the loop return how much work they did, and 0 if there was
none.

At a start, the journal sends logic the state in the newest snapshot, and consensus then feeds logic
the entries after it. The common case runs in C (fast_path/), and everything else in Python.

One iteration (`work`) has these phases:

1. Take the reports of the journal and of logic, and the peers' messages.
2. Do what is due by the clock: Raft's tick, the check for overdue timers, and housekeeping.
3. Take clients' requests, and propose entries: for their commands, for timers, and for a job.
4. Carry out Raft's decisions (`_process_ready`), which sends the messages and starts the writes.
5. Feed logic the committed entries.
6. Do the occasional work: snapshots, output that has waited for room, and starting or stopping.

A replica is *serving* once its start has come far enough to answer clients, and *draining* while it
shuts down gracefully.

Some of the components have names that need a word:

    skips        leaves out, at an operator's request, a command that hangs or crashes logic
    divergence   compares the replicas' results by *digests*, which are checksums
    repair       replaces a state whose replay has given wrong results with a peer's snapshot
    upgrades     decides when a new *build*, or version of the app, takes effect
    compaction   takes snapshots, and discards the log before them
    forgetting   has old events and replies removed
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from attrs import define, evolve, field

from ...actors.protocol.slot_layout import EntryKind
from ...raft import CONFIGURATION, NOTHING, TERM_START, Raft, Ready, Role
from ...shm import Counters
from ..errors import OperatorError
from ..metrics.definitions import publish_fill
from ..protocol import slots
from ..protocol.build_slots import (
    BUILD_ACTIVE,
    BUILD_OUTDATED,
    BUILD_PREPARATION,
    unpack_active_build,
)
from ..protocol.digests import unpack_digests
from ..protocol.forgetting_slots import unpack_forgetting
from ..protocol.memory_slots import AFTER_SEARCH, unpack_memory
from ..protocol.preparation import unpack_progress
from ..protocol.read_time_slots import NeededTime
from ..protocol.replay_verdict import ReplayVerdict
from ..protocol.timer_slots import unpack_timer_pace
from ..protocol.transfer_slots import unpack_received
from ..replica.clock import Clock
from ..replica.config import ReplicaConfig
from ..replica.duty_cycle import Ends
from .admin.admin_replies import AdminReplies
from .admin.admin_requests import AdminRequests
from .admin.skips import Skips
from .admission.ingress import Ingress
from .admission.memory_room import ROOMY, MemoryRoom
from .compaction.forgetting_schedule import ForgettingSchedule
from .compaction.log_compaction import LogCompaction
from .compaction.snapshot_schedule import SnapshotSchedule
from .divergence.monitor import DivergenceMonitor
from .drain import Drain
from .journal_writes import JournalWrites
from .lifecycle import Lifecycle
from .logic_feed import LogicFeed
from .member_addresses import MemberAddresses
from .network_fit import NetworkFit
from .peer_messages import PeerMessages
from .proposing.build_entries import BuildEntries
from .proposing.proposer import Proposer
from .proposing.term import Term
from .proposing.time_entries import NEVER_NS, Reason, TimeEntries
from .proposing.timers_first import TimersFirst
from .queries import Queries
from .readiness import Readiness
from .rings import APPLIED, BULK_RECEIVE, INGRESS, PERSISTED, READ, RECEIVE, Rings
from .state_repair import StateRepair
from .upgrades import Upgrades
from .watchdog import Watchdog

assert (TERM_START, CONFIGURATION) == (EntryKind.TERM_START, EntryKind.CONFIGURATION), (
    "Raft proposes these two itself"
)

HOUSEKEEPING_NS = 200_000_000
"""How often consensus checks what no ring announces: whether a snapshot is due, what may be
discarded, whether the replicas agree."""
READ_RUN_BYTES = 1024 * 1024
FAST_INPUTS = PERSISTED | APPLIED | INGRESS
"""The inputs of the common case. After an iteration with only these, there is no work until a ring
signals some."""
ROLES = (Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER)
"""The counter `role` shows the position of the role in this tuple."""
REPAIRED_NOTICE = (
    "The entries that the journal lost have been recovered: this replica counts toward the quorum "
    "again."
)


@define(eq=False, kw_only=True)
class Consensus:
    """The consensus process. It turns commands into entries, and sends those to the journal, to the
    peers and, once they are committed, to logic."""

    config: ReplicaConfig
    clock: Clock
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    had_damage: bool
    """Whether the journal may have lost entries before this start."""
    raft: Raft
    lifecycle: Lifecycle

    # The other processes and replicas
    rings: Rings
    ingress: Ingress
    queries: Queries
    journal: JournalWrites
    feed: LogicFeed
    peers: PeerMessages

    # What a leader adds to the log
    proposer: Proposer
    time_entries: TimeEntries
    build_entries: BuildEntries
    term: Term
    timers_first: TimersFirst

    # Occasional work
    readiness: Readiness
    drain: Drain
    upgrades: Upgrades
    memory: MemoryRoom
    snapshots: SnapshotSchedule
    compaction: LogCompaction
    forgetting: ForgettingSchedule
    divergence: DivergenceMonitor
    repair: StateRepair
    watchdog: Watchdog
    network_fit: NetworkFit
    member_addresses: MemberAddresses
    admin_requests: AdminRequests
    admin_replies: AdminReplies
    skips: Skips

    # The loop's own state
    tick_ns: int
    next_tick_ns: int = field(default=0, init=False)
    next_housekeeping_ns: int = field(default=0, init=False)
    more: bool = field(default=True, init=False)
    """Whether the last iteration may have left work that no ring will signal."""

    def work(self) -> int:
        """Run one iteration: read the rings, and execute the resulting work.

        A single command takes three iterations: one when it arrives, one when it is durable and one
        when it is applied. So it pays for every call here three times. Components with only
        occasional work are therefore guarded by a cheap check. `ready` has a bit for each ring that
        holds input.
        """
        rings, lifecycle, time_entries = self.rings, self.lifecycle, self.time_entries
        rings.no_room = False
        ready = rings.inputs.ready()
        now_ns = self.clock.monotonic_ns()
        done = self._take_read() if ready & READ else 0
        if self.journal.waiting:
            done += self.journal.flush()
        if ready & PERSISTED:
            done += self._take_persisted(now_ns)
        if ready & APPLIED:
            done += self._take_applied(now_ns)
        if ready & (RECEIVE | BULK_RECEIVE):
            for bit, name in ((RECEIVE, "receive"), (BULK_RECEIVE, "bulk_receive")):
                if ready & bit:
                    done += self.peers.take(rings.consumers[name], now_ns)
        if now_ns >= self.next_tick_ns:
            self.raft.tick()
            self.next_tick_ns = now_ns + self.tick_ns
        # `is_asked`: the leader has found that this replica's results differ, so respond at once.
        is_housekeeping_due = now_ns >= self.next_housekeeping_ns or (
            self.peers.is_asked and lifecycle.serving and not lifecycle.is_alone
        )
        if self.timers_first.outlook.has_timers or is_housekeeping_due:
            self.timers_first.poll(now_ns)
        if is_housekeeping_due:
            self._housekeeping(now_ns)
        # During housekeeping, take whatever is in `ingress`, because operators must get an answer
        # even while the disk or logic hangs. Do the same before each batch of a job. Clients'
        # requests otherwise wait for the disk to fall idle, which a stream of batches never allows.
        job_batch = time_entries.due_job_batch(now_ns) if time_entries.jobs.is_offered else b""
        takes_all = is_housekeeping_due or self.skips.is_stalled or bool(job_batch)
        # Set how many bytes `ingress` must hold before it counts as ready, and wakes this process.
        self.ingress.ring.want(self.ingress.wanted_bytes(now_ns, takes_all=takes_all))
        if self.ingress.admission.is_queueing:
            has_requests = self.ingress.is_queue_due(now_ns)
        else:
            has_requests = rings.inputs.ready() & INGRESS
        if has_requests and self._takes_clients:
            done += self._take_ingress()
        done += self._propose_time(now_ns)
        if job_batch:
            done += time_entries.propose_job_batch(job_batch, now_ns)
        done += self._process_ready()
        had_pending = self.feed.pending
        if had_pending or lifecycle.draining or not self.skips.are_told:
            done += self._feed(now_ns)
        has_occasional_work = is_housekeeping_due or self.snapshots.wanted is not None
        if has_occasional_work and lifecycle.serving:
            done += self._make_room(now_ns) + self._take_snapshot(now_ns)
            done += self.compaction.discard()
        if self.peers.unsent_peers:
            done += self.peers.flush()
        if self.peers.unsent_bulk:
            self.peers.flush_bulk()
        if self.admin_replies.waiting:
            done += self.admin_replies.flush()
        if lifecycle.draining or not self.readiness.is_ready:
            has_occasional_work = True
            self._announce(now_ns)
        had_rare_input = bool(ready & ~FAST_INPUTS)
        self.more = has_occasional_work or had_rare_input or (had_pending and self.feed.pending)
        return done

    def _housekeeping(self, now_ns: int) -> None:
        """Run the periodic checks, and schedule the next run."""
        lifecycle = self.lifecycle
        self.term.keep_time(now_ns)
        self.watchdog.check_logic(now_ns, is_serving=lifecycle.serving)
        self.watchdog.check_disk(now_ns)
        self.ingress.poll(now_ns)
        self.timers_first.publish(now_ns)
        self.queries.times.poll(now_ns)
        self.proposer.measure_memory(now_ns)
        if not lifecycle.is_alone:
            if lifecycle.serving:  # Until it serves, this replica must repair a difference itself.
                self.divergence.compare(now_ns)
            self.repair.poll(now_ns)
            is_ready = self.readiness.is_ready and self._takes_clients
            self.watchdog.check_members(now_ns, is_ready=is_ready, has_room=not self.memory.refusal)
        self._settle_difference(now_ns)
        self.skips.poll(now_ns, lambda body: self._propose_skip(body, now_ns))
        interval_ns = self.tick_ns if self.divergence.urgent else HOUSEKEEPING_NS
        self.next_housekeeping_ns = now_ns + interval_ns
        self.build_entries.poll(now_ns)
        # In a cluster, no snapshot counts as covering the last entries, since a peer may lack it.
        covered = self.snapshots.taken if lifecycle.is_alone else 0
        self.time_entries.record_last_digest(now_ns, covered)
        self._forget(now_ns)
        if self.config.peer_address:
            paces_job = lifecycle.leader and self.time_entries.jobs.is_offered
            self.network_fit.poll(now_ns, paces_job=paces_job)
            self.peers.announce_members()
            self.member_addresses.poll(now_ns)
        self._leave_if_removed()
        self.admin_requests.answer_added()
        publish_fill(self.counters, self.rings.consumers, self.rings.producers)

    def ends(self) -> Ends:
        """Return the ring ends that wake this process: its outputs, and the inputs that there is
        room for."""
        if self.rings.no_room:
            return self.rings.watched_full
        return self.rings.watched_serving if self._takes_clients else self.rings.watched_replay

    @property
    def python_due_ns(self) -> int:
        """When the next work is due that the fast path leaves to Python: housekeeping, or a job."""
        return min(self.next_housekeeping_ns, self.time_entries.jobs.wake_ns or NEVER_NS)

    def sleep_ns(self) -> int:
        """Return the time until the next tick, housekeeping, timer, group commit or turn of the
        admission queue.

        Everything else that the process waits for comes through a ring, such as logic's report that
        it has applied a TIME entry.
        """
        now_ns = self.clock.monotonic_ns()
        until_ns = min(self.next_tick_ns, self.python_due_ns)
        until_ns = min(until_ns, self.ingress.wait_until_ns or NEVER_NS)
        if self.time_entries.due_ns < until_ns and self.time_entries.is_armed(now_ns):
            until_ns = self.time_entries.due_ns
        return max(0, until_ns - now_ns)

    @property
    def _takes_clients(self) -> bool:
        """Whether to read clients' requests from `ingress`. A lone replica leaves them there until
        it serves, while a member of a cluster takes them at once, if only to refuse them. A
        leader whose own results differ from the others' (`suspect`) takes none."""
        lifecycle = self.lifecycle
        ready = lifecycle.serving or not lifecycle.is_alone
        return ready and not lifecycle.draining and not self.divergence.suspect

    # Inputs

    def _take_persisted(self, now_ns: int) -> int:
        """Take the journal's reports: what is durable, how snapshots have ended, and the free
        space."""
        ring = self.rings.consumers["persisted"]
        run = ring.peek()
        if not run:
            return 0
        durable_index = durable_bytes = 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.PERSISTED:
                _, durable_index, durable_bytes = slots.unpack_persisted(slot)
            elif kind == slots.SNAPSHOT_STATE:
                # Logic has already reported applying the snapshot's entries. Read that report
                # first.
                self._take_applied(now_ns)
                state = slots.unpack_snapshot_state(slot)
                self.compaction.snapshot_ended(state)
                # If the process that was writing the snapshot has hung, try again.
                has_hung = state.reason == slots.WRITER_HUNG
                if has_hung and not self.lifecycle.draining and not self.snapshots.busy:
                    self.snapshots.want(slots.BY_SCHEDULE)
            elif kind == slots.RECEIVED:
                # A peer's snapshot has arrived, either to repair the state or for Raft to catch up.
                received = unpack_received(slot)
                was_for_repair = self.repair.stored(received)
                if not was_for_repair:
                    self.compaction.received(received)
            elif kind == slots.DISK_SPACE:
                self.compaction.take_room(tag, slots.text_of(slot), self.rings.send.slot_bytes_max)
            else:
                assert kind == slots.FAILED, f"persisted carried a slot of type {kind}"
        ring.release(len(run))
        # This is Raft's number for the last write that has just become durable, or 0.
        sequence = self.journal.durable(durable_bytes)
        if sequence:
            self.raft.persisted(sequence)
            # If the disk has nothing left to write, tell `Ingress` about the last batch of
            # commands, from which it decides how long to gather the next one.
            if not self.journal.writes:
                newest = self.proposer.proposals.newest(self.raft.log.last)
                if newest:
                    self.ingress.synced(now_ns, *newest)
        self.proposer.proposals.durable(durable_index, now_ns)
        return 1

    def _take_applied(self, now_ns: int) -> int:
        """Take logic's reports, and pass each to the component that it concerns."""
        ring = self.rings.consumers["applied"]
        run = ring.peek()
        if not run:
            return 0
        for kind, tag, slot in slots.slots_of(run):
            if kind == slots.APPLIED:
                self.applied(*slots.unpack_applied(slot))
            elif kind == slots.DIGESTS:
                self.divergence.output_checks.applied(*unpack_digests(slot))
            elif kind == slots.STATE_DIGEST:
                self.divergence.take_state_digest(slot, now_ns)
            elif kind == slots.ORDINALS:
                self.divergence.take_ordinals(slot)
            elif kind == slots.MEMORY:
                self.memory.measured(*unpack_memory(slot), is_after_search=tag == AFTER_SEARCH)
            elif kind == slots.JOBS:
                self.time_entries.jobs.take(slot)
            elif kind == slots.TIMER_PACE:
                self.time_entries.paces = unpack_timer_pace(slot)
            elif kind == slots.READ_TIME:
                self.queries.times.awaited_ns = NeededTime.unpack(slot).time_ns
            elif kind == slots.CULPRIT:
                self.divergence.settlement.take(slot)
            elif kind == slots.SETTLED:
                self.divergence.settlement.settled(slot)
            elif kind == slots.REPLAY_VERDICT:
                self.repair.take_verdict(ReplayVerdict.unpack(tag, slot))
                # After a wrong replay, `_announce` may have stopped this leader's queries.
                self.queries.leads = self.lifecycle.leader
            elif kind == slots.FORGETTING:
                self.forgetting.take(unpack_forgetting(slot))
            elif kind == slots.BUILD:
                self._take_build(tag, slot)
            else:
                assert kind == slots.SNAPSHOT_STATE, f"applied carried a slot of type {kind}"
                self.compaction.snapshot_ended(slots.unpack_snapshot_state(slot))
        ring.release(len(run))
        self.raft.applied(self.feed.applied_index)
        self.counters.counters["applied_index"].set(self.feed.applied_index)
        self.proposer.proposals.applied(self.feed.applied_index, now_ns)
        return 1

    def _take_build(self, tag: int, slot: memoryview) -> None:
        """Take logic's report on a build of the app: the progress of its preparation, the build
        that is active, or a part of the record of a build whose cluster version is too old."""
        if tag == BUILD_PREPARATION:
            self.build_entries.preparations.answered(unpack_progress(slot))
        elif tag == BUILD_ACTIVE:
            active = self.upgrades.active = unpack_active_build(slot)
            self._update_link_policy()
            # Once there is a snapshot of the new build, a restart no longer needs the code that
            # applied the earlier entries.
            if active.is_first or active.since > self.snapshots.last_requested:
                self.snapshots.want(slots.BY_SCHEDULE)
        else:
            part = bytes(slot[slots.HEADER_BYTES :])
            self.proposer.floor.take_part(part, is_last=tag == BUILD_OUTDATED)

    def applied(self, index: int, digest: int, deadline_ns: int | None) -> None:
        """Take logic's report of the last entry that it has applied, and of when it next needs the
        time."""
        self.feed.applied(index, digest)
        if deadline_ns != self.time_entries.deadline_ns:
            self.time_entries.set_deadline(deadline_ns)

    def _take_read(self) -> int:
        """Take what the journal was asked for: entries for logic, which are passed on unchanged,
        and entries and snapshot chunks for peers."""
        ring = self.rings.consumers["read"]
        run = ring.peek(READ_RUN_BYTES)
        if not run:
            return 0
        taken_bytes = self.feed.forward(run)
        taken_bytes += self.peers.take_read(run[taken_bytes:])
        if not taken_bytes:
            self.rings.no_room = True
            return 0
        ring.release(taken_bytes)
        return 1

    def _take_ingress(self) -> int:
        """Propose the commands as one entry, and pass on queries and operators' requests."""
        # The clock is read after the ring, so that no request gets a time from before its arrival.
        arrived_bytes = len(self.ingress.ring.peek())
        now_ns = self.clock.monotonic_ns()
        if self.timers_first.outlook.has_timers:
            self.timers_first.poll(now_ns)
        is_stalled = self.skips.is_stalled or self.watchdog.lag_handover.lag.is_stalled
        count_max = None
        # Near the memory limit, only a limited number of commands may be unapplied at a time.
        if self.memory.is_paced and self.lifecycle.leader:
            self.proposer.measure_memory(now_ns)
            if self.memory.is_paced:
                count_max = max(0, self.memory.commands_max - self.proposer.proposals.commands)
        split = self.ingress.take(now_ns, arrived_bytes, is_stalled=is_stalled, count_max=count_max)
        if split is None:
            self.rings.no_room = True
            return 0
        # `split` has the requests by kind: `count` commands in `body`, `queries`, and the
        # operators' `controls`. If a timer is due, an entry that fires it goes ahead of them.
        follows_timers = self.timers_first.go_ahead_of(split, now_ns)
        if split.count:
            self.proposer.propose_commands(
                split.body, split.count, now_ns, follows_timers=follows_timers
            )
        if split.queries:
            self.queries.take(split.queries, now_ns)
        if split.controls:
            for _, _, slot in slots.slots_of(memoryview(split.controls)):
                control = slots.unpack_control(slot)
                upgrade_body = self.admin_requests.execute(control, self.feed.digest, now_ns)
                if upgrade_body is not None:  # The operator has asked for another build.
                    self.build_entries.upgrade(upgrade_body, now_ns)
        self.lifecycle.draining = split.drain
        return split.consumed

    # Entries that other components ask for

    def _propose_time(self, now_ns: int) -> int:
        """Propose an entry if logic's deadline has come, or if a read waits for the time."""
        time_entries, reads = self.time_entries, self.queries.times
        if now_ns >= time_entries.due_ns:
            return time_entries.propose(Reason.DEADLINE, now_ns)
        read_needs_entry = reads.awaited_ns and reads.is_entry_wanted
        if read_needs_entry and time_entries.propose(Reason.READ, now_ns):
            reads.note_own_entry()
            return 1
        return 0

    def _forget(self, now_ns: int) -> None:
        """Propose a sweep, and request a snapshot, if old data is due to be forgotten.

        A sweep is a TIME entry that removes old events and replies from the state.
        """
        proposer, log_time = self.proposer, self.proposer.log_clock.time
        propose = partial(self.time_entries.propose_sweep, now_ns=now_ns)
        if log_time is not None and proposer.is_open() and proposer.floor.is_reached:
            self.forgetting.sweep(log_time.at(now_ns), propose)
        self.forgetting.poll(may_snapshot=self.lifecycle.serving and not self.lifecycle.draining)

    def _settle_difference(self, now_ns: int) -> None:
        """Propose the entry that resolves a divergence between replicas."""
        settlement = self.divergence.settlement
        if settlement.entries:
            kind, body = settlement.entries[0]
            if self.proposer.may_propose(len(body)):
                settlement.proposed(self.proposer.propose(kind, body, now_ns), now_ns)

    def _propose_skip(self, body: bytes, now_ns: int) -> int | None:
        may_propose = self.lifecycle.leader and self.proposer.has_room_for(len(body))
        return self.proposer.propose(EntryKind.SKIP, body, now_ns) if may_propose else None

    # Links

    def _update_link_policy(self) -> None:
        """Allow links to replicas with different code only while the log has the active build's
        sources.

        A replica that is still starting does not know yet whether the log has them, so it leaves
        the decision to its peers.
        """
        upgrades, offer = self.upgrades, self.peers.offer
        presumes_sources = not self.lifecycle.serving and bool(upgrades.offered.sources)
        has_sources = upgrades.active.has_sources or presumes_sources
        if offer.has_sources != has_sources:
            self.peers.announce_members(evolve(offer, has_sources=has_sources))

    # Raft's decisions

    def _process_ready(self) -> int:
        """Carry out all that Raft has decided, in the order that raft/ready.py requires."""
        done = 0
        while (ready := self.raft.ready()) is not NOTHING:
            done += 1
            if ready.role_changed:
                self._role_changed()
            if ready.membership is not None and self.config.peer_address:
                self.peers.announce_members()
            if (ready.role_changed or ready.membership is not None) and self.config.peer_address:
                self.member_addresses.publish_roster()
            if ready.send_now:
                self.peers.send_all(ready.send_now)
            if ready.repaired:  # Before `persist`: see raft/ready.py.
                self._end_repair()
            if ready.persist is not None:
                if ready.persist.truncate_from is not None:
                    self.feed.replaced_from(ready.persist.truncate_from)
                self.skips.persisting(ready.persist)
                self.journal.persist(ready.persist)
            if ready.send_after_persist:
                self.peers.send_all(ready.send_after_persist)
            if ready.fetch or ready.fetch_chunks:
                self.peers.ask_journal(ready.fetch, ready.fetch_chunks)
            self._pass_to_logic(ready)
            if ready.doubt_ended:  # An unreadable last batch no longer matters (raft/doubt.py).
                self.journal.write(slots.pack_doubt_ended())
            if ready.term_to_start:
                self.term.start()
        if done:
            self.counters.counters["commit_index"].set(self.raft.commit)
        return done

    def _end_repair(self) -> None:
        """Record on disk that the log lacks no entry that this replica may have acknowledged."""
        self.journal.write(slots.pack_repaired())
        if self.had_damage:
            self.report({"notice": REPAIRED_NOTICE})
        # A founder of a new cluster need not wait for the journal's confirmation: after a crash,
        # its vote proves that it has lost nothing (raft/repair.py).
        is_founder = not self.had_damage and self.raft.voted_for != 0
        if not is_founder:
            self.journal.confirm_repair()

    def _pass_to_logic(self, ready: Ready) -> None:
        """Queue for logic what Raft has released: a snapshot to restore, entries, and queries."""
        if ready.restore is not None:
            content_bytes = self.compaction.sizes.pop(ready.restore, 0)
            self.feed.restart(ready.restore, content_bytes, build="")
        if ready.apply is not None:
            _, last = ready.apply
            self.feed.feedable = last
        for read in ready.reads:
            self.queries.confirmed(read.context, read.index)

    def _role_changed(self) -> None:
        raft, counters = self.raft, self.counters.counters
        counters["term"].set(raft.term)
        counters["role"].set(ROLES.index(raft.role))
        counters["leader"].set(raft.leader_id)
        self.divergence.forget()
        if raft.role is not Role.LEADER and self.lifecycle.leader:
            self.divergence.stepped_down()
            self.drain.stepped_down()
            self.term.end()
        if self.config.peer_address and raft.role in (Role.LEADER, Role.FOLLOWER):
            fields = {"role": raft.role.value, "term": raft.term, "leader": raft.leader_id}
            self.report({"role": fields})

    def _leave_if_removed(self) -> None:
        raft = self.raft
        if raft.was_removed and raft.role is not Role.LEADER:
            raise OperatorError(
                f"Replica {raft.id} is no longer a member of the cluster, and has stopped: remove its directory, or "
                "let it join again under a new id with an empty one."
            )

    # Feeding logic

    def _feed(self, now_ns: int) -> int:
        """Give logic the committed entries and the queries that wait for them.

        During a graceful shutdown, the DRAIN message follows the last of these.
        """
        # Logic must know which commands to skip before it gets any entry.
        if not self.skips.are_told:
            if not self._may_feed():
                return 0
            self.skips.tell()
        # Nothing follows DRAIN. Nor is a state fed that must be rebuilt, because it may lack a
        # skip.
        paused = self.drain.is_sent or self.skips.is_restart_due
        done = 0 if paused else self.feed.give(leads=self.lifecycle.leader)
        if self.lifecycle.draining and not self.drain.is_sent and self._is_quiet():
            done += self.drain.send(
                now_ns, leads_others=self.lifecycle.leader and not self.lifecycle.is_alone
            )
        return done

    def _may_feed(self) -> bool:
        """Return whether logic may be given entries.

        A replica that is alone may have to skip commands that crashed it. It commits those skips
        before anything is replayed.
        """
        if not self.lifecycle.is_alone:
            return True
        return self.term.serve_from is not None and self.feed.feedable >= self.term.serve_from

    def _is_quiet(self) -> bool:
        """Return whether logic has been given every command and query that was accepted."""
        through = self.raft.log.last if self.lifecycle.leader else self.feed.feedable
        return self.feed.fed == through and not self.feed.readable and not self.queries.waiting

    def _take_snapshot(self, now_ns: int) -> int:
        """Start a snapshot if one is due. In a cluster, first have the replicas compare their
        states."""
        if not self.lifecycle.is_alone and self.compaction.due() is not None:
            propose = partial(self.proposer.propose, EntryKind.CHECK, b"", now_ns)
            propose_check = propose if self.proposer.may_propose(0) else None
            last_before = self.raft.log.last
            may_snapshot = self.divergence.checked(propose_check, self.feed.fed, now_ns)
            if not may_snapshot:
                # If a CHECK entry was just proposed, report work, so that the next iteration sends
                # it.
                return self.raft.log.last - last_before
        # An interim snapshot is an extra one, which only shortens a restart.
        allows_interim = self.memory.level == ROOMY and not self.lifecycle.draining
        return self.compaction.take_snapshot(now_ns, allows_interim=allows_interim)

    def _make_room(self, now_ns: int) -> int:
        """Try to free space on a full disk, once logic has finished all that it was given."""
        if (
            self.lifecycle.draining
            or not self._is_quiet()
            or self.feed.applied_index < self.feed.fed
        ):
            return 0
        may_propose = self.lifecycle.leader and self.raft.refusal() is None
        propose = partial(self.time_entries.propose_for_full_disk, now_ns)
        return self.compaction.make_room(now_ns, propose if may_propose else None)

    # Reports to the supervisor

    def _announce(self, now_ns: int) -> None:
        """Advance a replica that is starting or stopping, and tell the supervisor how far it is."""
        self.drain.settle()
        readiness, applied = self.readiness, self.feed.applied_index
        if readiness.is_ready or self.feed.restoring:
            return
        # A start has two milestones. The replica first begins to serve, and is reported as ready
        # once it has also caught up. A leader has to apply the log up to `serve_from`.
        serve_from = self.term.serve_from if self.lifecycle.leader else None
        if not self.lifecycle.serving and readiness.may_serve(now_ns, applied, serve_from):
            # If the replay gave other results than clients once received, this state must not be
            # served.
            if self.repair.verdict.is_wrong:
                self.queries.leads = False
                self.repair.begin(now_ns)
                return
            may_write = self.lifecycle.leader and not self.lifecycle.draining
            if may_write and self.term.finish_start(now_ns):
                return  # It has proposed further entries, which logic must apply first.
            self.lifecycle.serving = self.repair.is_verified = True
            self.feed.is_catching_up = False
            self._update_link_policy()
        if self.lifecycle.serving and readiness.has_caught_up(now_ns, applied, serve_from):
            self.raft.caught_up()
            readiness.report_ready(applied, self.feed.digest)
        else:
            readiness.report_progress(now_ns, applied)
