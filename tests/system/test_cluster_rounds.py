"""No acknowledged command is lost when the disks of real replicas are wiped."""

import random
from pathlib import Path

import pytest
from processes.cluster_rounds import campaign, history


@pytest.mark.campaign
def test_no_acknowledged_command_is_lost_with_a_wiped_disk(tmp_path: Path) -> None:
    print("seed", seed := random.randrange(2**32))
    counts = history(tmp_path, seed, seconds=0)

    assert counts["emptied disks"] and counts["deposed leaders"]


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_acknowledged_command_is_lost_in_a_minute_of_wiped_disks() -> None:
    counts = campaign(60.0, random.randrange(2**32))

    print(dict(counts))
    assert counts["emptied disks"] and counts["deposed leaders"]
