"""No acknowledged command is lost when the disks of real replicas are wiped."""

import random

import pytest
from processes.cluster_rounds import campaign


@pytest.mark.long
@pytest.mark.timeout(600)
def test_no_acknowledged_command_is_lost_in_a_minute_of_wiped_disks() -> None:
    counts = campaign(60.0, random.randrange(2**32))

    print(dict(counts))
    assert counts["emptied disks"] and counts["deposed leaders"]
