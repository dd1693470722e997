"""A simulated replica: its directory, its disk, its clock, and a stand-in for the supervisor.

As in production, each start is a new generation of four processes with new rings, which recovers from
the disk. An error meant for the operator leaves the replica "failed"; any other ends the simulation.
"""

import mmap
import os
import shutil
import socket

from attrs import evolve
from processes.deployed_start import deployed_objection

from leftfold.runtime.errors import CorruptJournal, JournalFailed, OperatorError
from leftfold.runtime.journal import dropped_batch
from leftfold.runtime.journal.records import BLOCK_BYTES, TORN, Scan, SegmentHeader
from leftfold.runtime.journal.segments import list_segments
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.protocol.release import Installation, Release
from leftfold.runtime.replica import acknowledged
from leftfold.runtime.replica.identity import FRESH_NAME, IDENTITY_NAME
from leftfold.runtime.replica.running_command import RunningCommand
from leftfold.runtime.replica.topology import PROCESSES, RINGS
from leftfold.runtime.replica.wiring import Wiring
from leftfold.shm import (
    DOORBELL_BYTES,
    Consumer,
    Counters,
    Producer,
    Waiter,
    format_ring,
    ring_bytes,
)

from . import interpreter
from .builds import Loader
from .disk import Interrupted, SimulatedDisk
from .gateway import Gateway
from .loop import MS, SECOND
from .memory import SimulatedMemory
from .processes import ConsensusProcess, JournalProcess, LogicBell, LogicProcess

EPOCH_NS = 1_800_000_000 * SECOND


class Replica:
    """`state` is "down", "failed", "starting", "ready" or "draining"."""

    def __init__(self, cluster, identity, config, build):
        self.cluster, self.identity, self.config, self.build = cluster, identity, config, build
        self.loop, self.rng, self.reached = cluster.loop, cluster.rng, cluster.reached
        self.id, self.directory = identity.replica_id, config.directory
        self.address = f"127.0.0.{self.id}:7700"
        limbo = self.directory.with_suffix(".removed")
        limbo.mkdir(exist_ok=True)
        self.disk = SimulatedDisk(self.rng, self.reached, limbo)
        self.memory = SimulatedMemory()
        self.wall_offset_ns = 0
        """How far its wall clock is ahead."""
        self.logic_delay_ns = 0
        """Added to each wake-up of logic."""
        self.child_step_ns = 10 * MS
        """The longest that a fork takes for one packet of a snapshot, or to exit."""
        self.snapshot_cpu_ns = MS
        self.copying_ns = 0
        """What a snapshot costs logic itself."""
        self.installation = Installation(Release.running(), "00000000")
        self.holds_children = False
        """While set, no fork exits."""
        self.host = {}
        """What an app finds on this machine: see interpreter.py."""
        self.state, self.failure = "down", ""
        self.has_served = False
        """Whether it has been ready since its disk was new, or last damaged."""
        self.is_established = False
        """Whether it has been ready since its disk was new."""
        self.is_damaged_on_purpose = False
        self.when_journal_is_refused = None
        """If set, it is called in place of a report that the journal is beyond repair."""
        self.reports = []
        """What its processes have told the supervisor, in all generations."""
        self.generation = None
        self._interruption = self.kill

    def __repr__(self):
        return f"replica {self.id} ({self.state})"

    def monotonic_ns(self):
        return self.loop.now_ns

    def wall_ns(self):
        return EPOCH_NS + self.cluster.skipped_ns + self.loop.now_ns + self.wall_offset_ns

    # What a test looks at

    @property
    def is_up(self):
        return self.generation is not None

    @property
    def is_ready(self):
        return self.state == "ready"

    @property
    def is_leader(self):
        return self.is_ready and self.generation.consensus.consensus.lifecycle.leader

    @property
    def consensus(self):
        """The real object, or None while it starts. Looking at it ends a run in C."""
        process = self.generation.consensus
        if process._c_loop is not None:
            process.leave_c()
            process.wake()
        return process.consensus

    @property
    def logic(self):
        return self.generation.logic.logic

    @property
    def machine(self):
        return self.logic.machine

    @property
    def applied(self):
        return self.machine.state.index if self.is_up and self.logic else 0

    def counter(self, name, process="consensus"):
        return self.generation.counters[process].counters[name].value

    def said(self, text):
        """Its notices, warnings and errors that contain this text."""
        kinds = ("notice", "warning", "fatal", "restart")
        sentences = (report[kind] for report in self.reports for kind in kinds if kind in report)
        return [sentence for sentence in sentences if text in sentence]

    # What happens to it

    def start(self, build=None, **settings):
        """Start it, with another build or other fields of ReplicaConfig from now on."""
        assert not self.is_up, f"{self} is running"
        self.build, self.config = build or self.build, evolve(self.config, **settings)
        self.note("starts")
        if not self.directory.exists():
            self.directory.mkdir()
            (self.directory / FRESH_NAME).touch()
            (self.directory / IDENTITY_NAME).write_bytes(self.identity.to_json())
        elif self.is_established and self.config.peer_address:
            self._restart_as_deployed()
        self.cluster.network.dark.discard(self.id)
        self.cluster.network.release()
        self.state, self.failure = "starting", ""
        self.cluster.checks.starting(self)
        self.generation = Generation(self)

    def _restart_as_deployed(self):
        """A log whose only batch is damaged looks like one whose first write was torn. Such a member
        founds no cluster beside backups, and must still recover from its peers."""
        if objection := deployed_objection(self.config):
            assert self.is_in_doubt, objection
            self.config = evolve(self.config, objection_to_founding=objection)

    def stop(self):
        """Begin a graceful stop, as SIGTERM does."""
        if self.state == "starting":
            self.kill()
        elif self.is_ready:
            self.note("drains")
            self.state = "draining"
            self.generation.drain()

    def kill(self):
        """End all processes at once. What they have written stays in the page cache."""
        self.end("is killed")

    def cut_power(self):
        """As `kill`, but unsynced writes may be lost or torn, and no connection is closed."""
        self.cluster.network.dark.add(self.id)
        self.end("loses power", silently=True)
        self.disk.cut_power()
        if self.rng.random() < 0.5:
            (self.directory / acknowledged.NAME).unlink(missing_ok=True)

    def crash_in_disk_call(self, calls, *, power=True):
        """Cut the power, or kill it, when the journal has made this many more system calls."""
        self.disk.calls_left = calls
        self._interruption = self.cut_power if power else self.kill

    def empty_disk(self):
        """Kill it, and delete its directory."""
        self.end("is killed")
        self.note("loses its disk")
        self.has_served = self.is_established = False
        self.disk.close()
        shutil.rmtree(self.directory, ignore_errors=True)
        self.cluster.checks.emptied(self)

    def damage_journal(self):
        """Kill it, and flip a bit in the first half of its newest segment. Returns the file and the
        offset, or None if there are too few records."""
        self.kill()
        path, records = self._newest_segment()
        records = [record for record in records if record.body]
        if len(records) < 6:  # Term and vote must be readable after the damage.
            return None
        record = self.rng.choice(records[1 : len(records) // 2])
        offset = self.rng.randrange(record.offset, record.end - 8)
        self.flip_bit(path, offset)
        self.note("has a damaged journal")
        self.cluster.checks.emptied(self)
        return path, offset

    def damage_snapshot(self):
        """Kill it, and flip a bit in its newest snapshot."""
        self.kill()
        _, path = max(list_snapshots(self.directory / "snapshots"))
        self.flip_bit(path, self.rng.randrange(path.stat().st_size))
        self.note("has a damaged snapshot")

    def damage_last_batch(self, *, in_header=False):
        """Kill it, and flip a bit in the last batch of its journal."""
        self.kill()
        path, records = self._newest_segment()
        batch = [record for record in records if record.body][-1]
        self.flip_bit(path, batch.offset + 16 if in_header else batch.end - 16)
        self.note("has a damaged last batch")
        self.cluster.checks.lost_unnoticed(self)

    def damage_block(self, block):
        """Let a BadBlock strike while it is down."""
        assert not self.is_up, f"{self} is running"
        block.strike()
        self.note(f"has {block}")
        self.has_served, self.is_damaged_on_purpose = False, True
        self.cluster.checks.lost_unnoticed(self)

    @property
    def has_journal(self):
        """It has none between the loss of its disk and its next start."""
        journal = self.directory / "journal"
        return journal.exists() and bool(list_segments(journal))

    @property
    def log_end(self):
        """Its newest segment, and the offset of the last byte of the last batch there."""
        path, records = self._newest_segment()
        return path, [record for record in records if record.body][-1].end - 1

    @property
    def may_drop_last_batch(self):
        """Whether damage to it would look like a torn write: no mark or snapshot shows its sync."""
        _, records = self._newest_segment()
        if len(records) < 2 or not records[-1].body:
            return False
        snapshots = list_snapshots(self.directory / "snapshots")
        first = records[-1].first or records[-1].last + 1
        return all(index < first for index, _ in snapshots)

    @property
    def is_in_doubt(self):
        """Whether its journal has dropped a batch that is not decided, or will at its next start."""
        _, scan = self._scan_newest_segment()
        list(scan)
        return scan.verdict == TORN or dropped_batch.read(self.directory / "journal") is not None

    def _newest_segment(self):
        path, scan = self._scan_newest_segment()
        return path, list(scan)

    def _scan_newest_segment(self):
        _, path = list_segments(self.directory / "journal")[-1]
        content = memoryview(path.read_bytes())
        return path, Scan(content, SegmentHeader.decode(content[:BLOCK_BYTES]).seed, None)

    def flip_bit(self, path, offset):
        content = bytearray(path.read_bytes())
        content[offset] ^= 1 << self.rng.randrange(8)
        path.write_bytes(content)
        self.has_served, self.is_damaged_on_purpose = False, True

    def pause(self, *names):
        """Freeze these processes, or all four, until `resume`."""
        self.note(f"pauses {', '.join(names) or 'all processes'}")
        for process in self.generation.processes:
            process.is_paused |= not names or process.name in names

    def resume(self):
        paused = [p for p in self.generation.processes if p.is_paused] if self.is_up else []
        if paused:
            self.note("resumes")
        for process in paused:
            if process is not self.generation.gateway or not self.generation.is_drained:
                process.resume()

    def kill_children(self):
        """Kill the forks that write a snapshot or digest the state."""
        for child in self.generation.logic.children:
            child.kill()

    def end(self, how, *, silently=False, state="down"):
        self.disk.calls_left = None
        if self.is_up:
            self.note(how)
            generation, self.generation, self.state = self.generation, None, state
            generation.end(silently=silently)

    def note(self, text):
        self.cluster.note(f"replica {self.id} {text}")


class Generation:
    """One start of the four processes."""

    def __init__(self, replica):
        self.replica, config = replica, replica.config
        self.has_ended = self.is_drained = self._is_settled = False
        acknowledged.create(config.directory)
        Counters.create(config.directory / "counters", schema())
        self.counters = {
            name: Counters.attach(config.directory / "counters", name) for name in PROCESSES
        }
        self.position = RunningCommand.create(config.directory.with_suffix(".position"))
        self.bells = {
            name: (LogicBell if name == "logic" else Waiter)(bytearray(DOORBELL_BYTES))
            for name in PROCESSES
        }
        self.bells["logic"].generation = self
        self._ends = {name: ({}, {}) for name in PROCESSES}
        for row in RINGS:
            capacity = row.capacity_bytes(config.limits)
            memory = memoryview(mmap.mmap(-1, ring_bytes(capacity), mmap.MAP_PRIVATE))
            format_ring(memory, capacity)
            self._ends[row.consumer][0][row.name] = Consumer(memory, self.bells[row.consumer])
            self._ends[row.producer][1][row.name] = Producer(memory, self.bells[row.producer])
        self._sockets = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
        loader = Loader(replica.build, config.limits.entry_bytes_max, replica.cluster.loaders)
        self.gateway = Gateway(self)
        self.consensus = ConsensusProcess(self)
        self.journal = JournalProcess(self, self._sockets[0])
        self.logic = LogicProcess(self, loader, self._sockets[1])
        self.processes = self.gateway, self.consensus, self.journal, self.logic
        for process in self.processes:
            process.wake()

    def wiring(self, name, clock=None):
        consumers, producers = self._ends[name]
        return Wiring(
            config=self.replica.config,
            identity=self.replica.identity,
            consumers=consumers,
            producers=producers,
            bell=self.bells[name],
            counters=self.counters[name],
            clock=clock or self.replica,
            report=self.report,
            random_bytes=self.replica.rng.randbytes,
            installation=self.replica.installation,
        )

    def guarded(self, process):
        """Run one step of a process, and end the generation if that ends the process."""
        replica = self.replica
        try:
            return process.step()
        except Interrupted:
            replica.reached["crash in a disk call"] += 1
            replica._interruption()
        except (OperatorError, JournalFailed) as error:
            if isinstance(error, CorruptJournal) and replica.when_journal_is_refused:
                replica.end(f"refuses its journal: {error.why}")
                replica.when_journal_is_refused()
                return 0
            replica.failure = error.sentence if isinstance(error, JournalFailed) else str(error)
            self.report({"fatal": replica.failure})
            replica.end("exits", state="failed")
        except Exception as error:
            error.add_note(f"In {process.name} of replica {replica.id}.")
            raise
        return 0

    def report(self, fields):
        replica = self.replica
        replica.reports.append(fields)
        replica.cluster.reported(replica, fields)
        if "ready" in fields:
            replica.state, replica.has_served = "ready", True
            replica.is_established = True
            replica.when_journal_is_refused = None
        elif "settled" in fields:
            self._is_settled = True
            self._soon(self._close_if_drained)
        elif "restart" in fields:
            self._soon(lambda: (replica.kill(), replica.start()))

    def _soon(self, action, delay_ns=MS):
        self.replica.loop.after(delay_ns, lambda: self.has_ended or action())

    def drain(self):
        self.gateway.drain()
        limit_ns = int((self.replica.config.drain_s + 1) * SECOND)
        self._soon(lambda: self.is_drained or self.replica.end("gives up its drain"), limit_ns)

    def gateway_drained(self):
        self.is_drained = True
        self.gateway.close()
        self._soon(self._close_if_drained)

    def _close_if_drained(self):
        if self.is_drained and self._is_settled:
            self.replica.disk.calls_left = None
            while self.journal.process.snapshot_writer.step(wait=False):
                pass
            self.journal.process.journal.close()
            self.replica.reached["graceful stop"] += 1
            self.replica.end("has stopped")

    def end(self, *, silently):
        self.has_ended = True
        interpreter.keep_views()
        self.gateway.close(silently=silently)
        self.journal.end()
        for end in self._sockets:
            end.close()

    @staticmethod
    def close_descriptors(*descriptors):
        for descriptor in descriptors:
            if descriptor >= 0:
                os.close(descriptor)
