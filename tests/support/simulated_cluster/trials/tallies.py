"""Runs the clients of workload.py and clockwork.py through one long storm.

After it, only a majority is repaired, and must serve every client while the rest stays broken. In the
calm that follows, a member is restarted and another takes a snapshot, still under load.
"""

from functools import partial

from attrs import evolve

from leftfold.actors.protocol.rules import OLDEST_LIVE
from leftfold.runtime.replica.config import KIB, TransportLimits

from ..clockwork import Clockwork, with_clockwork
from ..cluster import LIMITS
from ..deployment import Deployment
from ..faults import OPERATIONS, upgrade
from ..loop import SECOND
from ..promises import Backlog
from ..workload import BURST_MAX, Workload
from .trial import REAL_LIMITS, Trial

TINY_LIMITS = evolve(TransportLimits.smallest(), segment_bytes=64 * KIB)
SERVED_WITHIN_S = 20
"""The bound for liveness. A client may avoid an address for 8 s, and a stuck leader hands over in 3."""


class Tallies(Trial):
    operations = tuple(OPERATIONS)
    never_said = (*Trial.never_said, "is not activated")
    expiry_share = 0.25
    """In how many of the seeds sessions are short, and clients fall silent for longer."""

    def __init__(self, rng):
        super().__init__(rng)
        limits = rng.choice((TINY_LIMITS, LIMITS, LIMITS, REAL_LIMITS))
        self.wait_s = rng.choice((None, None, None, 0, 0.3, 60))
        self.build_with = partial(with_clockwork, wait_s=self.wait_s)
        self.build = self.build_with(0)
        if limits is not TINY_LIMITS and rng.random() < 0.3:
            self.build = self.build.with_rules(OLDEST_LIVE)
        self.settings = {"limits": limits, "forget_after_s": rng.choice((None, None, None, 8))}
        self.may_expire = rng.random() < self.expiry_share
        if self.may_expire:
            self.settings["replicated"] = {"session_timeout_ns": 2 * SECOND}
        self.clients = rng.choice((1, 2, 3))
        self.padding_bytes = rng.choice((0, min(limits.frame_bytes_max, 64 * KIB) * 3 // 4))
        commands = 2 * self.clients * BURST_MAX
        self.backlog = Backlog(commands, commands * (self.padding_bytes + 100))

    def run(self, cluster, weather):
        rng = self.rng
        workload = Workload(
            cluster,
            clients=self.clients,
            pause_s=rng.choice((0.15, 0.5, 2)),
            padding_bytes=self.padding_bytes,
            ballast_bytes=rng.choice((0, 2 * KIB, 30 * KIB)),
        )
        workload.may_forget = bool(self.settings["forget_after_s"])
        workload.may_expire = self.may_expire
        clockwork = Clockwork(cluster)
        weather.chaos.build_with = self.build_with
        weather.storm()
        if self.wait_s is not None:  # The first build has the default.
            cluster.run(rng.uniform(1, 3))
            weather.chaos.strike(upgrade)
        cluster.run(rng.uniform(5, 14))
        weather.repair_a_majority()
        workload.wait_until_served(cluster.hardware.allow_s(SERVED_WITHIN_S))

        weather.settle()
        deployment = Deployment(cluster, weather)
        deployment.restart()
        deployment.snapshot()
        cluster.run(cluster.hardware.allow_s(1.5))
        weather.stop()
        workload.finish()
        clockwork.finish()
        return workload.history


class QuietTallies(Tallies):
    """Every seed has silences, and sessions that expire in them."""

    expiry_share = 1
