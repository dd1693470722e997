"""Takes a cluster through storms and calms.

In a storm, faults strike at random (faults.py). In a calm, everything is repaired, and the cluster has
to keep its promises (promises.py).
"""

import asyncio
import contextlib

from .checks import require
from .cluster import Refused
from .faults import Chaos, learn_members
from .network import CLIENTS
from .promises import POLL_S, Promises

MEMBERS_SETTLE_WITHIN_S = 60


class Weather:
    def __init__(self, cluster, actions, pause_s, backlog):
        self.cluster = cluster
        self.chaos = Chaos(cluster, actions, pause_s)
        self.backlog = backlog
        self._promises = None
        self._changing = None

    @property
    def is_calm(self):
        return self._promises is not None

    @property
    def members(self):
        return [self.cluster[id] for id in sorted(self.chaos.members)]

    def storm(self):
        self._stop_promises()
        self.cluster.note("a storm begins")
        self.chaos.start()

    async def calm(self):
        """Repair everything, and wait until all members are ready."""
        if not self.is_calm:
            await self._repair_all()
            self.cluster.note("a calm begins")
            self._promises = Promises(self.cluster, self.backlog)
        while not all(replica.is_ready for replica in self.members):
            for replica in self.members:
                require(replica.state != "failed", f"{replica} has stopped: {replica.failure}")
            await asyncio.sleep(POLL_S)

    def keep_changing(self):
        """Alternate between storms and calms in the background, until `settle` or `stop`."""
        self._changing = self.cluster.spawn(self._alternate())

    async def _alternate(self):
        rng, allow_s = self.cluster.rng, self.cluster.hardware.allow_s
        while True:
            await self.calm()
            await asyncio.sleep(allow_s(rng.choice((0.2, 1, 3, 15))))
            self.storm()
            await asyncio.sleep(rng.uniform(1, 5))

    def settle(self):
        """Run until a calm that lasts."""
        if self._changing is not None:
            self._changing.cancel()
        self.cluster.complete(self.calm(), within_s=self.cluster.hardware.allow_s(120))

    def stop(self):
        """Leave the cluster as it is, and promise nothing."""
        if self._changing is not None:
            self._changing.cancel()
        self.chaos.stop()
        self._stop_promises()

    def _stop_promises(self):
        if self._promises is not None:
            self._promises.stop()
            self._promises = None

    def repair_a_majority(self):
        """End the storm for the fewest replicas that must be enough, or for all if that is not known."""
        chaos = self.chaos
        chaos.stop()
        intact = chaos.intact()
        needed = len(chaos.voters) // 2 + 1
        if chaos.is_changing_members or len(intact) < needed:
            self._repair(chaos.possible_members())
        else:
            self.cluster.reached["served by a bare majority"] += needed < len(chaos.voters)
            self._repair(self.cluster.rng.sample(intact, needed))

    async def _repair_all(self):
        cluster, chaos = self.cluster, self.chaos
        chaos.stop()
        cluster.heal()
        self._repair(chaos.possible_members())
        deadline_s = cluster.now_s + cluster.hardware.allow_s(MEMBERS_SETTLE_WITHIN_S)
        while chaos.is_changing_members:
            require(cluster.now_s < deadline_s, "a change of the members never ends")
            await asyncio.sleep(0.3)
            with contextlib.suppress(Refused, OSError):
                await learn_members(chaos)
        for replica in cluster:
            if replica.id not in chaos.members:
                replica.kill()
        self._repair(self.members)

    def _repair(self, replicas):
        """Make these replicas work, and connect them. Clients can reach all: a leader that only they
        cannot reach would have no reason to step down."""
        network = self.cluster.network
        ids = {replica.id for replica in replicas}
        self.cluster.note(f"replicas {sorted(ids)} are repaired")
        network.loss = 0
        network.cuts = {pair for pair in network.cuts if CLIENTS not in pair and not ids >= {*pair}}
        for table in (network.slow, network.bytes_per_s):
            for pair in [pair for pair in table if ids >= {*pair}]:
                del table[pair]
        network.release()
        for replica in replicas:
            self.cluster.hardware.equip(replica)
            replica.disk.is_full = replica.disk.is_nearly_full = False
            replica.disk.calls_left = None
            replica.logic_delay_ns = 0
            replica.resume()
            if replica.state == "draining":
                replica.kill()
            if not replica.is_up:
                replica.start()
