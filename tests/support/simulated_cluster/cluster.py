"""A simulated cluster, and what a scenario does with it: see __init__.py."""

import asyncio
import contextlib
import errno
import json
import os
import random
import shutil
import tempfile
from collections import Counter
from pathlib import Path

from attrs import evolve

from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.reconnecting.reconnect import parse
from leftfold.runtime.client.session import Session
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import KIB, ReplicaConfig, TransportLimits
from leftfold.runtime.replica.identity import member_identity
from leftfold.shm import CALLS
from leftfold.shm._native import ffi
from leftfold.shm.waiting import Reason

from . import interpreter
from .builds import Build, build_of
from .checks import Checks, require
from .costs import Costs
from .loop import SECOND, Loop
from .network import CLIENTS, Network, Transport
from .replica import Replica

LIMITS = TransportLimits(
    frame_bytes_max=16 * KIB,
    entry_bytes_max=30 * KIB,
    segment_bytes=512 * KIB,
    **{
        f"{ring}_bytes": 256 * KIB
        for ring in ("ingress", "receive", "send", "bulk_receive", "bulk_send", "persist", "read")
    },
)
"""Small enough for short runs to fill rings and segments. An entry still holds an app's sources."""
PATIENT_S = 3600
TIMELINE_LINES = 40
IN_TIMELINE = ("role", "ready", "snapshot", "notice", "warning", "fatal", "restart", "quarantined")


class Refused(Exception):
    """A replica has refused an operator's request."""


class Cluster:
    """`size` replicas of an app: a Build, or what `build_of` takes. `replicated` has fields of Limits,
    and `settings` those of ReplicaConfig. With `size=1` and `peer_address=""`, the replica is alone.
    Without `hardware`, all replicas are on one machine."""

    def __init__(
        self, app, size=3, *, seed=0, start=True, replicated=None, hardware=None, **settings
    ):
        self.build = app if isinstance(app, Build) else build_of(app)
        self.seed, self.rng, self.loop = seed, random.Random(seed), Loop()
        self.loop.connect = self._connect
        self.network = Network(self.loop, self.rng)
        self.hardware = hardware
        if hardware is not None:
            hardware.connect(self.network)
        self.skipped_ns = 0
        """How far all wall clocks have been set forward."""
        self.costs = Costs()
        self.reached = Counter()
        """How often the run has taken each rare path."""
        self.checks = Checks(self.reached)
        self.timeline = []
        self.loaders = {}
        self.c_calls = CCalls(self.loop)
        self.replicas = {}
        self._founders = {id: peer_address(id) for id in range(1, size + 1)}
        self._cluster_id = self.rng.randbytes(16)
        self._hash_seed = None
        self._replicated, self._settings = replicated or {}, {"limits": LIMITS, **settings}
        self._starts, self._client = start, None
        self._cleanup = contextlib.ExitStack()

    def __enter__(self):
        with contextlib.ExitStack() as cleanup:
            memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
            self.directory = Path(tempfile.mkdtemp(prefix="simulated-cluster-", dir=memory))
            cleanup.callback(shutil.rmtree, self.directory)
            cleanup.enter_context(interpreter.shared(self.loop))
            cleanup.callback(self._end)
            cleanup.push(self._explain)
            for id in self._founders:
                self._add(id, self._founders, joining=False)
            if self._starts:
                for replica in self:
                    replica.start()
                self.wait_until_ready()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *raised):
        return self._cleanup.__exit__(*raised)

    def _explain(self, kind, error, traceback):
        if isinstance(error, Exception):
            lines = "\n".join(self.timeline[-TIMELINE_LINES:])
            error.add_note(f"Seed {self.seed}, at {self.now_s:.3f} s, after:\n{lines}")

    def _end(self):
        for replica in self:
            replica.end("ends")
            replica.disk.close()
        self.loop.close()
        self.network.forget()
        self._client = None

    def __getitem__(self, id):
        return self.replicas[id]

    def __iter__(self):
        return iter(list(self.replicas.values()))

    def _add(self, id, founders, *, joining):
        config = ReplicaConfig(
            directory=self.directory / str(id),
            app=self.build.name,
            **{"peer_address": peer_address(id), **self._settings},
        )
        founders = founders if config.peer_address else {}
        identity = member_identity(
            config.app,
            id,
            self._cluster_id,
            founders,
            limits=self._replicated,
            hash_seed=self._hash_seed,
            joining=joining,
        )
        self.replicas[id] = Replica(self, evolve(identity, created_ns=0), config, self.build)
        if self.hardware is not None:
            self.hardware.equip(self.replicas[id])
        return self.replicas[id]

    def replace_all(self, identity, directory, index):
        """Give up all replicas for the one in this directory, whose log ends at the index."""
        for replica in self:
            replica.kill()
            replica.disk.close()
            shutil.rmtree(replica.directory, ignore_errors=True)
        self.replicas = {}
        self._client = None
        self._cluster_id = identity.cluster_id
        self._hash_seed = identity.hash_seed
        restored = self._add(identity.replica_id, {}, joining=False)
        restored.identity = evolve(identity, created_ns=0)
        directory.rename(restored.directory)
        self.checks = Checks(self.reached)
        self.checks.restored(restored, index)
        return restored

    # Time

    @property
    def now_s(self):
        return self.loop.time()

    def run(self, seconds):
        self.loop.run(self.loop.now_ns + int(seconds * SECOND))

    def run_until(self, condition, what="the condition holds", within_s=30):
        """Run until the condition is true, and return its value."""
        is_met = self.loop.run(self.loop.now_ns + int(within_s * SECOND), condition)
        require(is_met, f"not within {within_s:g} s: {what}")
        return condition()

    def complete(self, awaitable, within_s=120):
        """Run until a coroutine or a task has ended, and return its result."""
        task = asyncio.ensure_future(awaitable, loop=self.loop)
        self.run_until(task.done, f"{awaitable!r} ends", within_s)
        return task.result()

    def spawn(self, coroutine):
        """Run a coroutine in the background. An exception in it ends the run."""
        return self.loop.spawn(coroutine)

    # Replicas

    @property
    def running(self):
        return [replica for replica in self if replica.is_up]

    def current_leader(self):
        """The ready leader of the highest term, or None."""
        leaders = (replica for replica in self.replicas.values() if replica.is_leader)
        return max(leaders, key=lambda replica: replica.counter("term"), default=None)

    def leader(self, *, other_than=None):
        """Run until there is a leader, and return it."""
        self.run_until(lambda: self.current_leader() not in (None, other_than), "a leader serves")
        return self.current_leader()

    def followers(self):
        leader = self.leader()
        return [replica for replica in self.running if replica is not leader]

    def wait_until_ready(self, *replicas):
        """Run until these replicas, or all that run, are ready."""
        for replica in replicas or self.running:
            self.run_until(
                lambda r=replica: r.state != "starting", f"replica {replica.id} is ready"
            )
            require(replica.is_ready, f"{replica} does not serve: {replica.failure}")

    def stop(self, *replicas):
        """Stop these replicas gracefully, or all, and run until they have."""
        stopping = replicas or self.running
        for replica in stopping:
            replica.stop()
        self.run_until(lambda: not any(replica.is_up for replica in stopping), "they have stopped")

    def restart(self, replica, build=None, **settings):
        self.stop(replica)
        replica.start(build, **settings)
        self.wait_until_ready(replica)

    def upgrade(self, build, **settings):
        """Restart each replica in turn with this build, and run until all have applied what the leader
        then proposed. The build may have been refused."""
        self.build = build if isinstance(build, Build) else build_of(build)
        for replica in self.running:
            self.restart(replica, self.build, **settings)
        self.run(1)
        self.converge()
        return self.build

    def converge(self, *replicas):
        """Run until these replicas, or all that run, have applied the same entries, which include all
        that are committed now. Their states must then be equal."""
        replicas, committed = replicas or self.running, self.checks.committed

        def are_level():
            index = replicas[0].applied
            return index >= committed and all(r.is_ready and r.applied == index for r in replicas)

        self.run_until(are_level, f"{replicas} have applied the same entries")
        digests = {replica.machine.comparable_digest() for replica in replicas}
        require(len(digests) == 1, f"I7: the states of {replicas} differ")

    # The network

    def cut(self, source, target):
        """Stop the traffic in one direction. Both are ids, or CLIENTS."""
        self.note(f"the network is cut from {source} to {target}")
        self.network.cuts.add((source, target))

    def partition(self, *replicas, clients=False):
        """Separate these replicas from all others, and from the clients too if `clients`."""
        inside = {replica.id for replica in replicas}
        outside = self.replicas.keys() - inside | ({CLIENTS} if clients else set())
        self.note(f"the network separates {sorted(inside)} from {sorted(outside)}")
        self.network.cuts |= {pair for a in inside for b in outside for pair in ((a, b), (b, a))}

    def heal(self):
        self.note("the network heals")
        self.network.cuts.clear()
        self.network.loss = 0
        self.network.slow.clear()
        self.network.bytes_per_s.clear()
        self.network.release()

    def gateway_for_peers(self, address):
        listening = (r for r in self.running if r.config.peer_address == address)
        return next((replica.generation.gateway for replica in listening), None)

    async def _connect(self, protocol, address):
        network = self.network
        replica = next((replica for replica in self if replica.address == address), None)
        if replica is not None:
            while not (network.passes(CLIENTS, replica.id) and network.passes(replica.id, CLIENTS)):
                await asyncio.sleep(1)
            await asyncio.sleep(2 * network.latency_ns(CLIENTS, replica.id) / SECOND)
        if replica is None or not replica.is_up or replica.generation.gateway.is_draining:
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        near, far = network.pair(CLIENTS, replica.id)
        replica.generation.gateway.accept(far)
        transport = Transport(self.loop, near, protocol)
        protocol.connection_made(transport)
        return transport, protocol

    # Clients

    def client(self, *replicas, **options):
        """A real asyncio client of these replicas, or of all. Open it with `async with`."""
        first, *others = parse([replica.address for replica in replicas or self])
        session = Session(self.rng.randbytes(16))
        client = Client(*first, tuple(others), session=session, **options)
        client._addresses.rng.seed(self.rng.random())
        return client

    def patient_client(self):
        """A client that never gives up, and tries the replicas in an order of its own."""
        replicas = self.rng.sample(list(self), len(self.replicas))
        return self.client(*replicas, connect_s=PATIENT_S, deadline_s=PATIENT_S)

    def open_client(self, *replicas, **options):
        """A client that is already open. Pass its calls to `complete` or `spawn`."""
        return self.complete(self.client(*replicas, **options).__aenter__())

    def ask(self, *arguments, **options):
        """Run until a command is answered, and return its reply."""
        self._client = self._client or self.open_client()
        return self.complete(self._client.ask(*arguments, **options))

    def query(self, *arguments, **options):
        self._client = self._client or self.open_client()
        return self.complete(self._client.query(*arguments, **options))

    # The operator

    async def request(self, replica, control, /, **body):
        """Send a request such as "status", "snapshot", "transfer", "members" or "upgrade", and return
        its answer. Raises Refused, or OSError if there is no answer."""
        if control != "status" and body.get("operation") != "list" and "prepare" not in body:
            self.note(f"the operator asks replica {replica.id}: {control} {body or ''}")
        operation = getattr(slots, f"CONTROL_{control.upper()}")
        frame = slots.pack_control(
            slots.Control(operation, self.rng.randbytes(16), 1, json.dumps(body).encode())
        )
        answer = _FirstAnswer(self.loop.create_future())
        async with asyncio.timeout(5):
            transport, _ = await self._connect(answer, replica.address)
            try:
                transport.write(frames.hello() + frame[: slots.HEADER.unpack_from(frame)[0]])
                reply = await answer.future
            finally:
                transport.close()
        if reply.status != Status.OK:
            raise Refused(reply.body.decode())
        return json.loads(reply.body)

    def control(self, replica, control, /, **body):
        """Run until `request` is answered."""
        return self.complete(self.request(replica, control, **body))

    def snapshot(self, replica):
        """Run until the replica has a snapshot of all that it has applied."""
        self.run_until(lambda: not replica.consensus.snapshots.busy, "the last snapshot ends")
        index = self.control(replica, "snapshot")["index"]
        self.run_until(lambda: replica.counter("snapshot_index") >= index, "a snapshot is taken")
        return index

    def compact_past(self, absent):
        """Write on and take snapshots until the other replicas have discarded entries that this one
        lacks. Something must be sending commands."""
        others, needed = [r for r in self.running if r is not absent], self.checks.committed + 1
        while any(replica.counter("log_first_index") <= needed for replica in others):
            self.run(0.3)
            for replica in others:
                self.snapshot(replica)

    def transfer(self, target):
        """Run until this replica leads."""
        if self.leader() is not target:
            self.control(self.leader(), "transfer", to=target.id)
            self.run_until(lambda: self.current_leader() is target, f"replica {target.id} leads")

    async def add_member(self, leader, *, promote=True):
        """What `leftfold join` does, short of starting the new replica."""
        listed = await self.request(leader, "members", operation="list")
        id = max(listed["next_id"], max(self.replicas) + 1)
        addresses = {member["id"]: member["address"] for member in listed["members"]}
        replica = self._add(id, addresses | {id: peer_address(id)}, joining=True)
        change = {"id": id, "address": peer_address(id), "promote": promote}
        try:
            await self.request(leader, "members", operation="add", **change)
        except Refused:
            del self.replicas[id]
            raise
        return replica

    def join(self, *, promote=True):
        """Add a member, and start it."""
        replica = self.complete(self.add_member(self.leader(), promote=promote))
        replica.start()
        return replica

    # The timeline

    def note(self, text):
        self.timeline.append(f"{self.now_s:8.3f}  {text}")

    def reported(self, replica, fields):
        kind = next(iter(fields))
        if kind in IN_TIMELINE:
            text = str(fields[kind]).replace(str(self.directory), "")
            self.note(f"replica {replica.id} {kind}: {text[:200]}")
        if kind == "ready":
            self.checks.ready(replica, fields["ready"]["index"])


def peer_address(id):
    return f"127.0.0.{id}:7701"


class CCalls:
    """The table of functions for the C loops of consensus, with the simulated clock. A wait notes its
    timeout, and returns at once."""

    def __init__(self, loop):
        self.timeout_ns = 0
        self._table = ffi.new("struct shm_calls *", ffi.cast("struct shm_calls *", CALLS)[0])
        self._clock = ffi.callback("int64_t(void)", lambda: loop.now_ns)
        self._wait = ffi.callback("int(struct doorbell *, int64_t, int64_t)", self._note_wait)
        self._table.monotonic_ns, self._table.wait = self._clock, self._wait
        self.address = int(ffi.cast("uintptr_t", self._table))

    def _note_wait(self, bell, spin_ns, timeout_ns):
        self.timeout_ns = timeout_ns
        return Reason.INTERRUPTED


class _FirstAnswer(asyncio.Protocol):
    def __init__(self, future):
        self.future, self._decoder = future, frames.Decoder()

    def data_received(self, data):
        for frame in self._decoder.receive(data):
            if isinstance(frame, frames.Answer) and not self.future.done():
                self.future.set_result(frame)

    def connection_lost(self, error):
        if not self.future.done():
            self.future.set_exception(ConnectionResetError())
