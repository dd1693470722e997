"""No acknowledged command is lost when the disks of real replicas are wiped, and the operator is
told what to do if too many are."""

import random
import shutil
from pathlib import Path

import pytest
from campaign_length import SHORT
from processes.cluster import cluster
from processes.cluster_rounds import campaign
from processes.replica import wait_until

pytestmark = pytest.mark.campaign


@pytest.mark.timeout(600)
def test_no_acknowledged_command_is_lost_in_a_minute_of_wiped_disks() -> None:
    counts = campaign(20.0 if SHORT else 60.0, random.randrange(2**32))

    print(dict(counts))
    assert counts["emptied disks"] and counts["deposed leaders"]


def test_after_the_loss_of_two_of_three_disks_the_operator_is_told_what_to_do(
    tmp_path: Path,
) -> None:
    """No replica can lead then: one has the log, and the other two may not vote."""
    with cluster(tmp_path) as running:
        running.agree()
        # A leader could stay in office, and would word its advice differently.
        leader = running.leader()
        kept, *lost = sorted(running.replicas, key=lambda id: id == leader)
        for id in lost:
            running.kill(id)
            shutil.rmtree(running.path(id))
        for id in lost:
            running.bootstrap(id)
            running.start(id)
        advice = (
            "No leader is known here. A majority of the voters (1, 2, 3) must be up with their logs"
        )
        wait_until(lambda: advice in running.replicas[kept].output(), "advice from the survivor")
        for id in lost:
            wait_until(
                lambda id=id: "`leftfold restore`" in running.replicas[id].output(),
                "advice from the wiped replicas",
            )
