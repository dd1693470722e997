"""An app on a simulated cluster, with the methods of a `Scenario`, so that the generator's histories
can run there.

Each method returns when its work is done, whatever the weather does in the meantime. Unlike in a
`Scenario`, timers and jobs also run by themselves.
"""

import asyncio
import contextlib

from leftfold import Client, DiskFull, MemoryFull
from leftfold.actors.machine.requests.system import QUERIES
from leftfold.actors.system_messages.system_requests import NO_KEY
from leftfold.testing import UpgradeRefused

from . import backups
from .checks import require
from .cluster import Refused
from .loop import SECOND

STEP_WITHIN_S = 120
"""This is enough for a storm to end, and for the cluster to recover."""
RETRY_S = 0.2
OBJECTION = "The new build is refused: "
"""How a leader answers if screening has found a mistake. It proposes no switch then, so this answer
is the verdict, and asking again would not change it."""


class Deployment:
    def __init__(self, cluster, weather):
        self.cluster = cluster
        self.weather = weather
        self.rng = cluster.rng
        self._within_s = cluster.hardware.allow_s(STEP_WITHIN_S)
        self._client = None

    def wait(self, condition, what):
        return self.cluster.run_until(condition, what, self._within_s)

    def attempts(self, goal, pause_s=RETRY_S):
        """For a loop that ends at its goal. It lets time pass in between, and raises if that runs out."""
        deadline_s = self.cluster.now_s + self._within_s
        while True:
            yield
            require(self.cluster.now_s < deadline_s, f"not within {self._within_s:.0f} s: {goal}")
            self.cluster.run(pause_s)

    def pause(self):
        """Let some time pass before the next step. In a storm, a fault often strikes during it."""
        self.cluster.run(self.rng.choice((0, 0.02, 0.6)) * self.rng.random())
        if self.rng.random() < 0.3:
            delay_ns = self.rng.randrange(3 * self.cluster.hardware.commit_ns)
            self.cluster.loop.after(delay_ns, self.weather.chaos.strike)

    # Looking at the state

    def current_replica(self):
        """Run until a replica has applied all that is committed now, and return it."""
        committed = self.cluster.checks.committed

        def find():
            return next((r for r in self.cluster if r.is_ready and r.applied >= committed), None)

        return self.wait(find, f"a replica has applied entry {committed}")

    @property
    def machine(self):
        return self.current_replica().machine

    def actor(self, cls, key):
        return self.machine.instance(cls, key)

    def is_active(self, build):
        return self.machine.app.written is build.app

    # Clients

    def ask(self, *request, **options):
        return self.cluster.complete(self._send(Client.ask, request, options), self._within_s)

    def query(self, *request, **options):
        return self.cluster.complete(self._send(Client.query, request, options), self._within_s)

    def ask_system(self, request):
        send = self.query if type(request) in QUERIES else self.ask
        return send(NO_KEY, request)

    async def _send(self, method, request, options):
        while True:
            with contextlib.suppress(DiskFull, MemoryFull):
                if self._client is None:
                    self._client = await self.cluster.patient_client().__aenter__()
                return await method(self._client, *request, **options)
            await asyncio.sleep(RETRY_S)

    def advance(self, *, seconds):
        """Run until no job is left, and no timer is due within this time."""
        for _ in self.attempts("the jobs and the timers end", pause_s=0.02):
            if not _has_work(self.machine.state, int(seconds * SECOND)):
                return

    # The operator

    def restart(self, replica=None):
        """Restart this member, or any. A fault may do a part of that first."""
        replica = replica or self.rng.choice(self.weather.members)
        is_removed = self.weather.chaos.is_removed
        if generation := replica.generation:
            replica.stop()
            self.wait(lambda: generation.has_ended, f"replica {replica.id} stops")
        if not replica.is_up and not is_removed(replica):
            replica.start()
        self.wait(lambda: replica.is_ready or is_removed(replica), f"replica {replica.id} is ready")

    def snapshot(self):
        """Have any member take a snapshot. The weather must be calm."""
        replica = self.rng.choice(self.weather.members)
        applied = replica.applied
        for _ in self.attempts(f"replica {replica.id} takes a snapshot"):
            if replica.counter("snapshot_index") >= applied:
                return
            with contextlib.suppress(Refused, OSError):  # It may be writing one already.
                self.cluster.control(replica, "snapshot")

    def roll_out(self, build):
        """Restart each replica in turn with this build."""
        cluster = self.cluster
        cluster.build = build
        for replica in cluster:
            replica.build = build
        for replica in self.rng.sample(cluster.running, len(cluster.running)):
            self.restart(replica)

    def upgrade(self, build, meanwhile=lambda: None):
        """Roll a build out, and wait for it to take effect by itself. Raises UpgradeRefused."""
        self.roll_out(build)
        for _ in self.attempts("a build is activated or refused", pause_s=0.05):
            meanwhile()
            if self.is_active(build):
                return
            if self._is_held_back():
                self.activate(build)

    def _is_held_back(self):
        """Whether the leader has said that it will not activate the build that it offers."""
        leader = self.cluster.current_leader()
        if leader is None:
            return False
        names = leader.machine.refused_name, leader.machine.state.withdrawn_build
        if any(map(leader.logic.builds.offered.is_called, names)):
            return True
        stopped = leader.said("has stopped preparing")
        require(not stopped, f"no upcaster hangs, but replica {leader.id} says {stopped}")
        with contextlib.suppress(Refused, OSError):
            listed = self.cluster.control(leader, "members", operation="list")
            return bool(listed["preparation_failure"])
        return False

    def activate(self, build, operation="now", **consent):
        """Do what `leftfold upgrade --now` or `--back` does, until this build is active. Raises
        UpgradeRefused."""
        for _ in self.attempts(f"--{operation} is accepted or refused"):
            if self.is_active(build):
                break
            try:
                self._switch(operation, consent)
            except Refused as refused:
                self.cluster.note(f"the operator is told: {refused}")
                if str(refused).startswith(OBJECTION):
                    self.cluster.reached["refused build"] += 1
                    raise UpgradeRefused(str(refused)) from None
            except OSError:
                self._wait_out_lost_request()
        self.cluster.reached["rollback"] += operation == "back"

    def _switch(self, operation, consent):
        cluster = self.cluster
        leader = self.wait(cluster.current_leader, "a leader serves")
        generation, term = leader.generation, leader.counter("term")
        for _ in self.attempts("the preparation ends"):
            if cluster.control(leader, "upgrade", prepare=operation, **consent)["is_over"]:
                break
        index = cluster.control(leader, "upgrade", operation=operation, **consent)["index"]

        def is_replaced():
            return generation.has_ended or leader.counter("term") != term

        self.wait(lambda: is_replaced() or leader.applied >= index, "the switch is applied")
        if is_replaced():
            raise ConnectionResetError
        if reason := leader.machine.refused_build:
            cluster.reached["refused build"] += 1
            raise UpgradeRefused(reason)

    def _wait_out_lost_request(self):
        """A request without an answer may yet take effect, until everything works again."""
        self.weather.settle()
        self.cluster.run(self.cluster.hardware.allow_s(1))
        self.weather.keep_changing()

    def restore(self, backup, build, purpose="replacement"):
        """Start a new cluster of the same size from a backup, as the manual describes."""
        cluster = self.cluster
        size = len(self.weather.chaos.voters)
        self.weather.settle()
        self.weather.stop()
        self.close()
        cluster.build = build
        backups.restore(cluster, backup, purpose).start()
        for _ in range(size - 1):
            self._join()
        self.weather.chaos.reset_members()
        self.weather.keep_changing()

    def _join(self):
        """Even without faults, a leader with a slow disk may hand over, and then refuses."""
        cluster = self.cluster
        for _ in self.attempts("a member is added"):
            with contextlib.suppress(Refused):
                cluster.wait_until_ready(cluster.join())
                break
        for _ in self.attempts("a new member votes"):
            with contextlib.suppress(Refused):
                if cluster.control(cluster.leader(), "members", operation="list")["settled"]:
                    return

    def close(self):
        if self._client is not None:
            self.cluster.complete(self._client.aclose())
            self._client = None


def _has_work(state, horizon_ns):
    timers = state.timers
    deadlines = (timer.deadline_ns for id, timer in timers.by_id.items() if id not in timers.parked)
    return bool(state.jobs.running) or any(ns <= state.time_ns + horizon_ns for ns in deadlines)
