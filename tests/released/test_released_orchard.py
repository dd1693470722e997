"""Jobs, corrections and dropped timers that a release stored carry on in this one."""

import orchard
import pytest
from orchard_store import CORRECTED, TREES, UNKNOWN, run_command, serving, wait_for_reports
from processes.replica import wait_until
from stored_cases import releases_and_ends
from stores import HERE, expected_answers, unpack


@pytest.mark.campaign
@releases_and_ends("orchard")
def test_a_stored_orchard_keeps_working(release, end, tmp_path):
    expected = expected_answers(release, "orchard", end)
    unpack(HERE / release, "orchard", end, tmp_path / "replica")

    with serving(tmp_path / "replica") as (running, client):
        assert wait_for_reports(client, 2) == (("summer", 390, 8, 2), ("autumn", 391, 8, 1))
        assert client.query(orchard.collection_keys()) == expected["keys"]

        run_command(running, "jobs", "--retry", expected["ended_job"])
        assert wait_for_reports(client, 3)[-1] == ("summer", 391, 8, 1)
        harvests = dict.fromkeys(range(TREES), ("summer", "autumn"))
        harvests |= dict.fromkeys([*range(1, TREES, 50), UNKNOWN], ())
        harvests[CORRECTED] = ("autumn", "summer")
        assert client.query(orchard.harvests()) == harvests

        assert client.query(orchard.unlabeled()) == {CORRECTED: "pippin", UNKNOWN: ""}
        run_command(running, "parked", "--dropped-timers", "--retry", "all")
        wait_until(lambda: client.query(orchard.unlabeled()) == {UNKNOWN: ""}, "the timer has run")
