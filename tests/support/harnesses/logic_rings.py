"""Runs the logic process inside the test's process, with the other ends of its rings."""

import socket

from leftfold.actors import ledger
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.logic.build_changes import BuildChanges
from leftfold.runtime.logic.build_check import BuildCheck
from leftfold.runtime.logic.digest_child import DigestChild
from leftfold.runtime.logic.forked_child import ForkedChild
from leftfold.runtime.logic.preparer import Phase, Preparer
from leftfold.runtime.logic.process import Logic
from leftfold.runtime.logic.replay_guard import ReplayGuard
from leftfold.runtime.logic.snapshot_child import SnapshotChild
from leftfold.runtime.logic.snapshots import Snapshots
from leftfold.runtime.metrics import definitions as metrics
from leftfold.runtime.protocol.build_names import Build
from leftfold.runtime.replica.running_command import RunningCommand
from leftfold.shm import Consumer, Counters, Producer, format_ring, monotonic_ns, ring_bytes


class LogicRings:
    """A logic process, and the other ends of its rings."""

    def __init__(
        self,
        directory,
        *,
        has_peers=True,
        egress=1 << 20,
        applied=1 << 20,
        loader=None,
        app=ledger.app,
        accept_build=False,
    ):
        directory.mkdir()
        Counters.create(directory / "counters", metrics.schema())
        self.counters = Counters.attach(directory / "counters", "logic")
        self.own, self.packets = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.apply, apply_out = self.ring(1 << 20)
        restore_in, restore = self.ring(1 << 18)
        self.egress_in, self.egress = self.ring(egress)
        applied_in, self.applied = self.ring(applied)
        snapshot_in, self.snapshot = self.ring(1 << 12)
        position = RunningCommand.create(directory / "position")
        self.taken = {"egress": b"", "applied": b""}
        self.reports = []
        self.restore = restore_in
        offered = BuildRecord("a build", NEWEST) if loader is None else loader.offered
        app, load = (app, None) if loader is None else (loader.app, loader.load)
        build = Build.read(offered.names)
        check = BuildCheck(build, Build(), accept_build)
        preparer = Preparer(offered, position.words, monotonic_ns, Phase.IDLE)
        self.logic = Logic(
            Machine(app, Limits(), 7, position=position.words, load=load),
            BuildChanges(offered, check, preparer, position, self.counters, self.reports.append),
            ReplayGuard(check, self.reports.append),
            lambda content: Machine.restore(app, Limits(), 7, content, load=load),
            Snapshots(
                SnapshotChild(self.own, None, build.text, ForkedChild("snapshot")),
                SnapshotChild(self.own, None, build.text, ForkedChild("snapshot")),
                self.counters,
                self.reports.append,
            ),
            DigestChild(ForkedChild("digest")),
            position,
            apply_out,
            restore,
            self.egress_in,
            applied_in,
            snapshot_in,
            self,
            self.counters,
            self.reports.append,
            has_peers=has_peers,
        )

    @staticmethod
    def ring(capacity):
        memory = bytearray(ring_bytes(capacity))
        format_ring(memory, capacity)
        return Producer(memory), Consumer(memory)

    def wait(self, ends, spin_ns, timeout_ns):
        """Stands in for the doorbell: makes room in the ring that logic is waiting on."""
        (end,) = ends
        self.take("egress" if end is self.egress_in else "applied")

    def take(self, *names):
        for name in names or self.taken:
            ring = getattr(self, name)
            while run := ring.peek_bytes():
                self.taken[name] += run
                ring.release(len(run))

    def end(self):
        self.own.close()
        self.packets.close()

    def state(self):
        """The state that must be the same with C and with Python."""
        logic = self.logic
        counters = {
            name: counter.value
            for name, counter in self.counters.counters.items()
            # Digest and index are one run on one path and two on the other, so one path may find
            # space where the other has to wait.
            if name not in ("apply_used_bytes", "waits_for_space")
        }
        applied = self.counters.histograms["apply_ns"].snapshot().count
        recent = [(index, bytes(run)) for index, run in logic.recent.runs]
        position = bytes(logic.running_command.words)
        return (
            *(counters, applied, recent, logic.recent.first, logic.recent.kept_bytes, position),
            *(logic.machine.digest, logic.machine.state_digest()),
            *(logic.replaying, len(logic.digests)),
        )
