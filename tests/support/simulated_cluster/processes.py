"""Runs production's consensus, journal and logic as steps, in place of `duty_cycle.run`.

A process sleeps as it does in production: until one of the ring ends that it watches is ready, or
until its own timeout. Waking takes a random time, so the processes interleave differently in each
seed. The journal's thread and logic's forks are steps as well.

Syncs and the app's code take simulated time. The process is then busy, and its inputs pile up.
"""

import signal
from collections import deque

from attrs import define

from leftfold.actors.protocol.rules import OLDEST_LIVE
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.consensus.fast_path.switch import FastPath
from leftfold.runtime.consensus.startup import start_consensus
from leftfold.runtime.journal.startup import start_journal
from leftfold.runtime.logic.query_guard import QueryInterrupted
from leftfold.runtime.logic.startup import start_logic
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.duty_cycle import SLEEP_NS_MAX
from leftfold.runtime.replica.request_costs import RequestCosts
from leftfold.runtime.replica.running_command import INDEX
from leftfold.runtime.supervisor.stalls import STUCK_BUDGETS
from leftfold.shm import CALLS, Waiter
from leftfold.shm._native import ffi as shm_ffi
from leftfold.shm._native import lib as shm_lib

from . import interpreter, rings
from .builds import write_as_of
from .checks import Violation
from .loop import MS, US

NEVER = 1 << 63
WAKE_NS = 60 * US
TURNS_WITHOUT_SLEEP_MAX = 20_000
ITERATIONS_PER_TURN = 4
STRETCHES_MAX = 1_000
UNSYNCED_SLOTS = (slots.READ, slots.READ_CHUNK, slots.RESTORE, slots.DISCARD)
"""What the journal takes from `persist` without a sync."""


class Process:
    """What the four have in common: sleeping, waking and being paused."""

    def __init__(self, generation, name):
        self.generation, self.name = generation, name
        self.replica, self.loop = generation.replica, generation.replica.loop
        self.bell = generation.bells[name]
        self.rng = self.replica.rng
        self.is_paused = False
        self._busy_until_ns = 0
        self._due_ns = NEVER
        self._is_woken = False
        self._turns_awake = 0

    def step(self):
        """Work, and return how long to sleep if no ring wakes it."""
        raise NotImplementedError

    def wall_ns(self):
        return self.generation.replica.wall_ns()

    def step_at_once(self):
        """Work even if it is busy, because logic cannot go on without that."""
        self.step()

    @property
    def is_busy(self):
        return self.loop.now_ns < self._busy_until_ns

    def wake_ns(self):
        return int(WAKE_NS * (0.3 + self.rng.random()))

    def wake(self):
        if not self._is_woken:
            self._is_woken = True
            self._schedule(self.loop.now_ns + self.wake_ns())

    def poll(self):
        """Wake it if a ring that it watches is ready."""
        if not self._is_woken and shm_lib.doorbell_wait(self.bell.handle, 0, 0):
            self.wake()

    def resume(self):
        self.is_paused = self._is_woken = False
        self.wake()

    def _schedule(self, due_ns):
        due_ns = max(due_ns, self._busy_until_ns)
        if due_ns < self._due_ns:
            self._due_ns = due_ns
            self.loop.at(due_ns, self._turn_if_due, due_ns)

    def _turn_if_due(self, due_ns):
        if due_ns == self._due_ns:
            self._due_ns = NEVER
            if self.is_busy:
                self._schedule(due_ns)
            else:
                self.turn()

    def turn(self):
        generation = self.generation
        if self.is_paused or generation.has_ended:
            return
        self._is_woken = False
        sleep_ns = generation.guarded(self)
        if generation.has_ended:
            return
        if self.is_busy:
            self._turns_awake = 0
        if not sleep_ns:
            self.wake()
        for process in generation.processes:
            process.poll()
        if not self._is_woken:
            self._turns_awake = 0
            self._schedule(self.loop.now_ns + sleep_ns)
            return
        self._turns_awake += 1
        if self._turns_awake > TURNS_WITHOUT_SLEEP_MAX:
            raise Violation(f"{self.name} of replica {self.replica.id} never sleeps")

    def _work(self, process):
        """A few iterations of the duty cycle. Returns whether the process would now wait."""
        for _ in range(ITERATIONS_PER_TURN):
            if not process.work() or not process.more:
                return True
            if self.is_busy:
                break
        return False

    def _sleep(self, process):
        self.bell.watch(process.ends())
        return min(SLEEP_NS_MAX, process.sleep_ns())


class ConsensusProcess(Process):
    """While C has the state, a wait returns to the simulator as if a signal had come, and the next
    turn continues the same run."""

    def __init__(self, generation):
        super().__init__(generation, "consensus")
        self.startup = start_consensus(generation.wiring("consensus"), generation.position)
        self.consensus = self.fast_path = self._c_loop = None

    def step(self):
        if self.consensus is None:
            self.startup.work()
            if not self.startup.is_done():
                return self._sleep(self.startup)
            self._begin()
        consensus, checks = self.consensus, self.replica.cluster.checks
        self.replica.memory.attach(consensus.memory)
        membership, sleep_ns = consensus.raft.membership, None
        if self._c_loop is not None:
            sleep_ns = self._run_c()
        if sleep_ns is None:
            sleep_ns = self._run_python()
        checks.consensus_ran(self.replica, consensus, membership)
        return sleep_ns

    def _begin(self):
        calls = self.replica.cluster.c_calls.address
        self.consensus = self.startup.consensus
        if (self.replica.build.rules or OLDEST_LIVE) < OLDEST_LIVE:
            write_as_of(self.replica.build.rules, self.consensus)
        self.fast_path = FastPath(self.consensus, self.bell, 0)
        self.fast_path.leader_loop.replace_calls(calls, groups_commits=True)
        self.fast_path.follower_loop.replace_calls(calls)

    def _run_python(self):
        if not self._work(self.consensus):
            return 0
        self._c_loop = self.fast_path.enter()
        if self._c_loop is None:
            return self._sleep(self.consensus)
        role = "leader" if self.consensus.lifecycle.leader else "follower"
        self.replica.reached[f"{role} in C"] += 1
        return self._run_c() or 0

    def _run_c(self):
        """Returns how long C sleeps, or None if it has given the state back."""
        reason = self._c_loop.run(self.consensus.python_due_ns, 0)
        leads = self.consensus.lifecycle.leader
        if leads and self.consensus.raft.progress:
            self.replica.reached["query held in C"] += self._c_loop._lead.read_count > 0
        if reason == (lib.LEADER_SIGNAL if leads else lib.FOLLOWER_SIGNAL):
            return self.replica.cluster.c_calls.timeout_ns
        self.leave_c()
        return None

    def leave_c(self):
        if self._c_loop is not None:
            self.fast_path.leave(self._c_loop)
            self.replica.reached["query taken back from C"] += bool(self.consensus.queries.waiting)
            self._c_loop = None


class JournalProcess(Process):
    """A batch is what `persist` holds when a sync begins. It is written and acknowledged when that
    ends, and whatever has arrived in between waits for the next. The journal's own clock counts each
    sync once more, so that it can measure them within a step."""

    def __init__(self, generation, packets):
        super().__init__(generation, "journal")
        self.disk, self._packets = self.replica.disk, packets
        self.process = None
        self._thread_due_ns = 0
        self._batch_end = None
        """While a sync runs, the position in `persist` at which its batch ends."""

    def monotonic_ns(self):
        return self.loop.now_ns + self.disk.synced_ns

    def step(self):
        if self._batch_end is not None:
            with rings.shown_up_to(self.process.persist, self._batch_end):
                return self.step_at_once()
        if self.process is None or not self._has_batch():
            return self.step_at_once()
        self._batch_end = rings.tail_of(self.process.persist)
        self._busy_until_ns = self.loop.now_ns + int(self.disk.sync_ns * self.rng.uniform(0.5, 1.5))
        return 0

    def _has_batch(self):
        persist = self.process.persist
        run = memoryview(persist.peek_bytes())
        is_wrapped = len(run) < persist.used()
        return is_wrapped or any(kind not in UNSYNCED_SLOTS for kind, _, _ in slots.slots_of(run))

    def step_at_once(self):
        self._batch_end = None
        if self.process is None:
            wiring = self.generation.wiring("journal", clock=self)
            self.process = start_journal(wiring, self._packets, self.disk.calls, threaded=False)
            self.disk.on_sync = self._synced
            self._synced(None)
            self.replica.cluster.checks.recovered(self.replica, self.process.journal)
        process = self.process
        is_waiting = self._work(process)
        writer = process.snapshot_writer
        has_thread_work = process._undecided or not writer._requests.empty()
        if has_thread_work and self.loop.now_ns >= self._thread_due_ns:
            self._thread_due_ns = self.loop.now_ns + self.rng.randrange(20 * MS)
            while writer.step(wait=False):
                pass
        return self._sleep(process) if is_waiting else 0

    def _synced(self, file):
        journal = self.process.journal
        if file == journal.current.file or (file is None and not journal._unsynced):
            self.replica.cluster.checks.log_synced(self.replica, journal.log_index)

    def end(self):
        """Close its files, without a write."""
        self.disk.on_sync = lambda file: None
        if self.process is not None:
            self.process.journal.abandon()
            self.process.snapshot_sender.close()
            writer = self.process.snapshot_writer
            if writer._receiving is not None:
                writer._receiving.close()
            self.generation.close_descriptors(writer._wake, self.process.snapshot_receiver._file)


@define
class Stretch:
    """The app's code that logic runs for one entry, query or slice. No client is served in between."""

    place: tuple
    is_slice: bool
    is_switch: bool
    is_screening: bool
    """Whether upcasters are being tried on samples, which the supervisor sees as a slice."""
    has_visits: bool
    """Whether a job is running."""
    has_timers: bool
    """Whether further timers are due."""
    handlers_before: int
    """How many handlers have run since the last slice of the current preparation."""
    end_ns: int = 0
    duration_ns: int = 0
    dearest_ns: int = 0
    """The longest that one handler or upcaster took."""


class LogicProcess(Process):
    """The app's code moves logic's clock ahead of the simulation's. What logic writes to its rings
    appears when the simulation has caught up."""

    def __init__(self, generation, loader, packets):
        super().__init__(generation, "logic")
        self._loader, self._packets = loader, packets
        self.logic = None
        self.children = []
        self.stretches = deque(maxlen=STRETCHES_MAX)
        self.switching_until_ns = 0
        """When the last switch of the build ends, if it took time."""
        self._handlers_since_slice = 0
        self._unsent = deque()
        self._producers = list(generation.wiring("logic").producers.values())
        self._costs = RequestCosts(generation.position.costs)
        self._hidden = deque()
        self._written = []
        """(time, the position of each producer and the table of costs), whenever one changed in this step."""

    def wake_ns(self):
        return super().wake_ns() + self.replica.logic_delay_ns

    def monotonic_ns(self):
        return max(self.loop.now_ns, self._busy_until_ns)

    def spend(self, duration_ns):
        self._note_written()
        stretch = self._current_stretch()
        self._interrupt_if_overdue(stretch)
        stretch.end_ns = self._busy_until_ns = self.monotonic_ns() + duration_ns
        stretch.duration_ns += duration_ns
        stretch.dearest_ns = max(stretch.dearest_ns, duration_ns)
        if stretch.is_switch:
            self.switching_until_ns = stretch.end_ns
        if stretch.is_slice or self.logic.machine.preparation is None:
            self._handlers_since_slice = 0
        else:
            self._handlers_since_slice += 1

    def _current_stretch(self):
        running = self.generation.position
        place = self.loop.now_ns, running.words[INDEX], running.interruptible_number()
        if not self.stretches or self.stretches[-1].place != place:
            state = self.logic.machine.state
            stretch = Stretch(
                place,
                is_slice=running.is_preparing(),
                is_switch=running.is_changing_build(),
                is_screening=running.is_preparing() and self.logic.machine.preparation is None,
                has_visits=bool(state.jobs.running),
                has_timers=(state.timers.next_deadline_ns or NEVER) <= state.time_ns,
                handlers_before=self._handlers_since_slice,
            )
            self.stretches.append(stretch)
        return self.stretches[-1]

    def _interrupt_if_overdue(self, stretch):
        """Do what the supervisor does to a query or a slice that seems to hang."""
        budget_ms = self.replica.config.query_budget_ms
        if stretch.is_slice:
            budget_ms = STUCK_BUDGETS * self.replica.config.handler_budget_ms
        if (
            stretch.duration_ns >= budget_ms * MS
            and self.generation.position.interruptible_number()
        ):
            raise QueryInterrupted

    def step(self):
        interpreter.host = self.replica.host
        if self.logic is None:
            wiring, position = self.generation.wiring("logic", clock=self), self.generation.position
            self.logic = start_logic(wiring, self._loader, position, self, self._child_for)
            self.logic.reports.failures.clock_ns = wiring.clock.monotonic_ns
            self.logic.reports.failures.is_leader = lambda: self.replica.is_leader
            self.logic.reports.quarantines.clock_ns = wiring.clock.monotonic_ns
            self.logic.resident_bytes = lambda: 0
            self.logic.cycle_pacer.clock_ns = wiring.clock.monotonic_ns
            self._time_fast_path()
        self._show_due()  # Later in this instant, it would hide what this step writes.
        interpreter.logic = self
        try:
            is_waiting = self._work(self.logic)
        finally:
            interpreter.logic = None
        self._delay_outputs()
        self.replica.cluster.checks.logic_ran(self.replica, self.logic)
        return self._sleep(self.logic) if is_waiting else 0

    def _time_fast_path(self):
        """Admission depends on the times that C measures, so C gets logic's clock too."""
        self._calls = shm_ffi.new(
            "struct shm_calls *", shm_ffi.cast("struct shm_calls *", CALLS)[0]
        )
        self._clock = shm_ffi.callback("int64_t(void)", self.monotonic_ns)
        self._calls.monotonic_ns = self._clock
        self.logic._entry_io.io.calls = ffi.cast("struct shm_calls *", self._calls)

    def _note_written(self):
        positions = [producer.position for producer in self._producers]
        positions.append(ffi.buffer(self._costs.table)[:])
        if not self._written or positions != self._written[-1][1]:
            self._written.append((self.monotonic_ns(), positions))

    def show_outputs_at_once(self):
        """Other processes are about to read its rings in the middle of this step."""
        self._written.clear()
        self._note_written()

    def _delay_outputs(self):
        if self.is_busy:
            self._note_written()
            (_, visible), *later = self._written
            self._hidden += later
            for due_ns, _ in later:
                self.loop.at(due_ns, self._show_due)
            self._show(visible)
        self._written.clear()

    def _show_due(self):
        while self._hidden and self._hidden[0][0] <= self.loop.now_ns:
            self._show(self._hidden.popleft()[1])

    def _show(self, positions):
        if self.generation.has_ended:
            return
        *positions, costs = positions
        ffi.buffer(self._costs.table)[:] = costs
        for producer, position in zip(self._producers, positions, strict=True):
            rings.show_up_to(producer, position)
        for process in self.generation.processes:
            process.poll()

    def _child_for(self, task):
        self.children.append(Child(self))
        return self.children[-1]

    # The socket to the journal, as a child sees it

    def fileno(self):
        return self._packets.fileno()

    def sendmsg(self, parts):
        self._unsent.append(b"".join(parts))

    def take_packets(self):
        packets, self._unsent = self._unsent, deque()
        return packets

    def send_packet(self, packet):
        try:
            return self._packets.send(packet)
        except BlockingIOError:
            return 0


class Child:
    """Stands in for ForkedChild. It does its work at once, while the state is as a fork would see it,
    but its packets and its exit come later."""

    def __init__(self, parent):
        self.parent = parent
        self.pid, self.has_hung = 0, False
        self._status = self._packets = None

    def begin(self, work, kept=(), announce=lambda: None):
        self.pid = 1
        announce()
        status, self._packets = work(), self.parent.take_packets()
        self._send_later(self._packets, status)

    def _send_later(self, packets, status):
        delay_ns = self.parent.rng.randrange(self.parent.replica.child_step_ns)
        self.parent.loop.after(delay_ns, self._send, packets, status)

    def _send(self, packets, status):
        if packets is not self._packets or self.parent.generation.has_ended:
            return
        if not packets and not self.parent.replica.holds_children:
            self._exit(status)
            return
        if packets and self.parent.send_packet(packets[0]):
            packets.popleft()
        self._send_later(packets, status)

    def _exit(self, status):
        self._status, self._packets = status, None
        self.parent.wake()

    def kill(self):
        if self._packets is not None:
            self._exit(-signal.SIGKILL)

    def own_cpu_ns(self):
        return self.parent.replica.snapshot_cpu_ns

    def copying_ns(self):
        return self.parent.replica.copying_ns

    def kill_if_hung(self, now_ns):
        return ""

    def ended(self):
        status, self._status = self._status, None
        if status is not None:
            self.pid = 0
        return status


class LogicBell(Waiter):
    """Logic is the one process that waits in the middle of a step. Its replica's other processes then
    run at once, even if they are paused; another replica's logic must not."""

    def wait(self, ends, spin_ns, timeout_ns):
        generation = self.generation
        generation.replica.reached["logic waits for a ring"] += 1
        generation.logic.show_outputs_at_once()
        for _ in range(1000):
            for process in generation.processes:
                if process.name != "logic":
                    process.step_at_once()
                    process.wake()
            if reason := super().wait(ends, 0, 0):
                return reason
        raise Violation(f"I12: logic of replica {generation.replica.id} waits forever")
