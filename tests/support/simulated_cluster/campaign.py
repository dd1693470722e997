"""One seed of a campaign: a cluster under load and faults, then the proof that it has recovered.

Each seed runs one of the apps in `APPS`. It draws its own hardware, sizes and timing, and uses only some
kinds of fault: with all of them at once, a cluster rarely gets far enough to compact its log or to finish
an upgrade. In the end all replicas are repaired, and must reach the same state.
"""

import hashlib
import random
import re
import time
from collections import Counter
from unittest import mock

from attrs import frozen
from generated_apps.open_bugs import OPEN_BUGS

from leftfold.actors.releases.converting import preparation
from leftfold.runtime.replica.config import KIB

from . import time_rules
from .bad_blocks import KINDS
from .checks import require
from .cluster import Cluster
from .faults import FAULTS, FAULTS_ON_REQUEST
from .hardware import Hardware
from .loop import MS
from .trials.generated import GeneratedApp
from .trials.inverses import Inverses
from .trials.payouts import Payouts
from .trials.releases import Releases
from .trials.tallies import QuietTallies, Tallies
from .trials.worlds import Worlds
from .weather import Weather

APPS = {
    "tallies": Tallies,
    "payouts": Payouts,
    "generated": GeneratedApp,
    "releases": Releases,
    "worlds": Worlds,
    "inverses": Inverses,
    "quiet": QuietTallies,
}
TURNS = ("tallies", "payouts", "tallies", "generated", "payouts", "tallies", "releases", "worlds")
"""The apps of consecutive seeds."""
SIZES = (1, 2, 3, 3, 3, 3, 3, 4, 5, 5)
COMMITS_PER_ELECTION = 5
"""An election takes a pre-vote, a vote and a first entry, and its timeout needs some room."""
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
    "damaged snapshot": "has a damaged snapshot",
    **{f"{kind} block": f"a block that is {kind}" for kind in KINDS},
    "journal beyond repair": "refuses its journal",
    "connection reset": "has a connection to",
    "prepared build": "Preparing the state",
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
    *("lasting learner", "leader hidden from clients", "wait judged"),
    *("expired session", "renewed session"),
    *("refused build", "restore", "correction", "transfer repeated after a restore"),
    *("restored copy", "quarantine"),
    *("job cancelled", "job resumed", "job retried", "job discarded"),
    *("item retried", "item discarded", "paid order entered again"),
    *("backlog", "backlog overtaken", "wait for timers", "wait for timers run out"),
    *("ticks giving way", "queued job of a schedule"),
)


@frozen
class Outcome:
    seed: int
    app: str
    error: Exception | None
    reached: Counter
    timeline: list[str]
    fingerprint: str
    """Equal for two runs only if they did the same at the same times."""
    simulated_s: float
    cpu_s: float

    @property
    def has_failed(self):
        """Whether it has found anything but an open bug."""
        if self.error is None:
            return False
        return not any(re.search(pattern, str(self.error)) for pattern in OPEN_BUGS)


def run_seed(seed, app=None, fault=None):
    """`fault` names one that strikes as often as all that the seed draws."""
    began_s = time.process_time()
    rng = random.Random(f"campaign {seed}")
    app = app or TURNS[seed % len(TURNS)]
    trial = APPS[app](rng)
    cluster = _draw_cluster(seed, rng, trial)
    error = history = None
    small_actors = (0, preparation.SMALL_ACTORS)[seed % 2]  # 0: every upgrade is prepared.
    try:
        with (
            cluster,
            time_rules.watched(cluster),
            mock.patch.object(preparation, "SMALL_ACTORS", small_actors),
        ):
            history = _run(cluster, rng, trial, fault)
    except Exception as raised:  # noqa: BLE001 - it is the finding
        error = raised
    for name, text in REPORTED_PATHS.items():
        cluster.reached[name] += sum(text in line for line in cluster.timeline)
    fingerprint = hashlib.sha256(repr((cluster.timeline, history)).encode()).hexdigest()[:12]
    cpu_s = time.process_time() - began_s
    return Outcome(
        seed, app, error, +cluster.reached, cluster.timeline, fingerprint, cluster.now_s, cpu_s
    )


def _draw_cluster(seed, rng, trial):
    size = rng.choice(SIZES)
    hardware = Hardware.draw(rng)
    heartbeat_ms, election_ms = rng.choice(((30, 240), (100, 400), (100, 400)))
    settings = {
        "heartbeat_ms": heartbeat_ms,
        "election_ms": max(election_ms, COMMITS_PER_ELECTION * hardware.commit_ns // MS),
        "snapshot_log_bytes": rng.choice((1, 4, 4, 32, 1024)) * KIB,
        "snapshot_replay_s": 8 if seed % 3 else 0.02,
        "snapshot_at_stop": rng.random() < 0.7,
    }
    if rng.random() < 0.5:
        del settings["heartbeat_ms"], settings["election_ms"]  # The replicas derive them.
    if size == 1 and rng.random() < 0.5:
        settings["peer_address"] = ""
    settings |= trial.settings
    return Cluster(trial.build, size, seed=seed, start=False, hardware=hardware, **settings)


def _run(cluster, rng, trial, fault):
    actions = rng.sample(FAULTS, rng.randint(1, 5))
    actions += rng.sample(trial.operations, rng.randint(0, 3))
    named = [action for action in FAULTS + FAULTS_ON_REQUEST if action.__name__ == fault]
    actions += named * len(actions)
    cluster.costs = trial.costs
    cluster.note(f"{len(cluster.replicas)} replicas, with {[a.__name__ for a in actions]}")
    cluster.note(f"a commit takes up to {cluster.hardware.commit_ns // MS} ms; {trial.costs}")
    for replica in cluster:
        replica.start(fast_path=rng.random() < 0.7)
    weather = Weather(cluster, actions, rng.choice((0.3, 0.7, 1.5)), trial.backlog)
    history = trial.run(cluster, weather)
    weather.stop()
    cluster.converge(*weather.members)
    _check_reports(cluster, trial)
    return history


def _check_reports(cluster, trial):
    for replica in cluster:
        for report in replica.reports:
            cluster.reached["sweep"] += "expired_ns" in report
            if failure := report.get("fatal"):
                is_expected = any(text in failure for text in EXPECTED_FAILURES)
                require(is_expected, f"replica {replica.id} has stopped: {failure}")
        for text in trial.never_said:
            require(not replica.said(text), f"replica {replica.id} says {replica.said(text)}")
        if not replica.is_damaged_on_purpose:
            require(not replica.said("damaged"), f"replica {replica.id} finds its files damaged")
        if replica.is_up:
            cluster.reached["log compacted"] += replica.counter("log_first_index") > 1
