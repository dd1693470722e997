"""One seed of a campaign: a cluster under load and faults, then the proof that it has recovered.

Each seed draws its own sizes and timing, and uses only some kinds of fault: with all of them at once,
a cluster rarely gets far enough to compact its log or to finish an upgrade. After the faults, only a
majority is repaired, and must serve every client while the rest stays broken. Then all are repaired,
and must reach the same state.
"""

import contextlib
import hashlib
import random
import time
from collections import Counter
from unittest import mock

from attrs import evolve, frozen

from leftfold.actors.machine.upgrade import preparation
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.replica.config import KIB, TransportLimits

from .checks import require
from .cluster import LIMITS, Cluster, Refused
from .faults import FAULTS, OPERATIONS, Chaos, learn_members
from .loop import MS, US
from .network import CLIENTS
from .workload import Workload, tallies

TINY_LIMITS = evolve(TransportLimits.smallest(), segment_bytes=64 * KIB)
SERVED_WITHIN_S = 20
"""The bound for liveness. A client may avoid an address for 8 s, and a stuck leader hands over in 3."""
EXPECTED_FAILURES = ("The disk is full", "no longer a member", "was removed")

REPORTED_PATHS = {
    "snapshot taken": "snapshot: ",
    "snapshot failed": "There is no snapshot",
    "snapshot installed": "has been received and verified",
    "torn journal": "journal was torn",
    "commands refused for a full disk": "disk is nearly full",
    "handover for logic": "This replica's logic is",
    "handover for the disk": "This replica's disk",
    "upgrade": "of the app is active",
    "wrong clock": "clock disagrees",
    "damaged journal": "The journal was damaged",
    "damaged last batch": "has a damaged last batch",
    "emptied disk": "loses its disk",
}
"""The rare paths that show in the timeline. The others count themselves, in `Cluster.reached`."""
RARE_PATHS = (
    *REPORTED_PATHS,
    *("leader in C", "follower in C", "logic waits for a ring", "ingress is full"),
    *("query held in C", "query taken back from C"),
    *("lost write", "torn write", "crash in a disk call", "write to a full disk"),
    *("silent link", "refused entries", "snapshot chunk", "acknowledgement under repair"),
    *("member added", "member removed", "rollback", "graceful stop", "log compacted", "sweep"),
    *("unknown outcome", "lost events", "served by a bare majority"),
)


@frozen
class Outcome:
    seed: int
    error: Exception | None
    reached: Counter
    timeline: list[str]
    fingerprint: str
    """Equal for two runs only if they did the same at the same times."""
    simulated_s: float
    cpu_s: float


def run_seed(seed):
    began_s, rng = time.process_time(), random.Random(f"campaign {seed}")
    cluster, error, history = draw_cluster(seed, rng), None, []
    small_actors = (0, preparation.SMALL_ACTORS)[seed % 2]  # 0: every upgrade is prepared.
    try:
        with cluster, mock.patch.object(preparation, "SMALL_ACTORS", small_actors):
            history = _run(cluster, rng)
    except Exception as raised:  # noqa: BLE001 - it is the finding
        error = raised
    for name, text in REPORTED_PATHS.items():
        cluster.reached[name] += sum(text in line for line in cluster.timeline)
    fingerprint = hashlib.sha256(repr((cluster.timeline, history)).encode()).hexdigest()[:12]
    cpu_s = time.process_time() - began_s
    return Outcome(
        seed, error, +cluster.reached, cluster.timeline, fingerprint, cluster.now_s, cpu_s
    )


def draw_cluster(seed, rng):
    size, is_tiny = rng.choice((1, 3, 3, 3, 3, 3, 5, 5)), rng.random() < 0.25
    heartbeat_ms, election_ms = rng.choice(((30, 240), (100, 400), (100, 400)))
    settings = {"peer_address": ""} if size == 1 and rng.random() < 0.5 else {}
    build = tallies() if is_tiny or rng.random() < 0.7 else tallies().with_rules(NEWEST - 1)
    return Cluster(
        build,
        size,
        seed=seed,
        start=False,
        limits=TINY_LIMITS if is_tiny else LIMITS,
        heartbeat_ms=heartbeat_ms,
        election_ms=election_ms,
        snapshot_log_bytes=rng.choice((1, 4, 4, 32, 1024)) * KIB,
        snapshot_at_stop=rng.random() < 0.7,
        forget_after_s=rng.choice((None, None, None, 8)),
        **settings,
    )


def _run(cluster, rng):
    cluster.network.delay_ns = rng.choice((100 * US, 500 * US, 5 * MS))
    for replica in cluster:
        replica.disk.sync_ns = rng.choice((100 * US, MS, 5 * MS))
        replica.child_step_ns = rng.choice((MS, 20 * MS, 200 * MS))
        replica.start(fast_path=rng.random() < 0.7)
    config = cluster[1].config
    workload = Workload(
        cluster,
        clients=rng.choice((1, 2, 3)),
        pause_s=rng.choice((0.15, 0.5, 2)),
        padding_bytes=rng.choice((0, config.limits.frame_bytes_max * 3 // 4)),
        ballast_bytes=rng.choice((0, 2 * KIB, 30 * KIB)),
    )
    workload.may_forget = bool(config.forget_after_s)
    actions = rng.sample(FAULTS, rng.randint(1, 5)) + rng.sample(OPERATIONS, rng.randint(0, 3))
    cluster.note(f"{len(cluster.replicas)} replicas, with {[a.__name__ for a in actions]}")
    chaos = Chaos(cluster, actions, pause_s=rng.choice((0.3, 0.7, 1.5)))
    cluster.run(rng.uniform(5, 14))
    chaos.stop()

    _repair(chaos, _majority(chaos, rng))
    workload.wait_until_served(SERVED_WITHIN_S)
    cluster.heal()
    _repair(chaos, [replica for replica in cluster if not chaos.is_removed(replica)])
    while chaos.is_changing_members:
        require(cluster.now_s < 100, "a change of the members never ends")
        cluster.run(0.3)
        with contextlib.suppress(Refused, OSError):
            cluster.complete(learn_members(chaos))
    for replica in cluster:
        if replica.id not in chaos.voters:
            replica.kill()
    _repair(chaos, [cluster[id] for id in sorted(chaos.voters)])
    workload.finish()
    cluster.converge(*(cluster[id] for id in sorted(chaos.voters)))
    _check_reports(cluster)
    return workload.history


def _majority(chaos, rng):
    """The smallest set of replicas that must be enough, or all if that is not known."""
    cluster, intact, needed = chaos.cluster, chaos.intact(), len(chaos.voters) // 2 + 1
    if chaos.is_changing_members or len(intact) < needed:
        return [replica for replica in cluster if not chaos.is_removed(replica)]
    cluster.reached["served by a bare majority"] += needed < len(chaos.voters)
    return rng.sample(intact, needed)


def _repair(chaos, replicas):
    """Make these replicas work, and connect them. Clients can reach all: a leader that only they
    cannot reach would have no reason to step down."""
    cluster, ids = chaos.cluster, {replica.id for replica in replicas}
    cluster.note(f"replicas {sorted(ids)} are repaired")
    network = cluster.network
    network.loss = 0
    network.cuts = {pair for pair in network.cuts if CLIENTS not in pair and not ids >= {*pair}}
    for table in (network.slow, network.bytes_per_s):
        for pair in [pair for pair in table if ids >= {*pair}]:
            del table[pair]
    network.release()
    for replica in replicas:
        disk = replica.disk
        disk.is_full, disk.is_nearly_full, disk.calls_left = False, False, None
        disk.sync_ns, replica.logic_delay_ns = min(disk.sync_ns, 5 * MS), 0
        replica.resume()
        if replica.state == "draining":
            replica.kill()
        if not replica.is_up:
            replica.start()


def _check_reports(cluster):
    for replica in cluster:
        for report in replica.reports:
            cluster.reached["sweep"] += "expired_ns" in report
            if failure := report.get("fatal"):
                is_expected = any(text in failure for text in EXPECTED_FAILURES)
                require(is_expected, f"replica {replica.id} has stopped: {failure}")
        for text in ("was ignored", "differ", "is not used"):
            require(not replica.said(text), f"replica {replica.id} says {replica.said(text)}")
        if not replica.is_damaged_on_purpose:
            require(not replica.said("damaged"), f"replica {replica.id} finds its files damaged")
        if replica.is_up:
            cluster.reached["log compacted"] += replica.counter("log_first_index") > 1
