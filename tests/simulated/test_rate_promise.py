"""A campaign notices in a calm that a schedule has lost its rate."""

from itertools import combinations

import pytest
from simulated_cluster import MS, Cluster, Violation
from simulated_cluster.clockwork import FRAME, with_clockwork
from simulated_cluster.hardware import HOSTS, Hardware
from simulated_cluster.loop import US
from simulated_cluster.planted import schedule_runs_once_per_entry
from simulated_cluster.promises import Backlog, Promises

FAR_APART = Hardware(
    jitter_ns=100 * US,
    links=dict.fromkeys(combinations(HOSTS, 2), (30 * MS, 125_000_000)),
    sync_ns=dict.fromkeys(HOSTS, 100 * US),
    child_step_ns=dict.fromkeys(HOSTS, MS),
)


def play_in_a_calm():
    app = with_clockwork(0)
    with Cluster(app, hardware=FAR_APART) as cluster:
        cluster.ask(0, app.Errand.deposit(600, FRAME))
        promises = Promises(cluster, Backlog())
        cluster.run(3)
        promises.stop()


@pytest.mark.campaign
def test_a_calm_tells_a_schedule_that_falls_behind_from_one_that_keeps_its_rate():
    play_in_a_calm()

    with schedule_runs_once_per_entry(), pytest.raises(Violation, match="ever further behind"):
        play_in_a_calm()
