"""All members of a cluster know one id of its history, and tools read the same from their files."""

import pytest
from counting import Add
from simulated_cluster import Cluster, build_of, loaded, tallies

from leftfold.actors.protocol import rules
from leftfold.tools.backups.histories import lineage_of
from leftfold.tools.history.log_reader import open_history

pytestmark = pytest.mark.campaign


def the_id(cluster):
    in_files = {lineage_of(open_history(replica.directory)).history for replica in cluster}
    (id,) = in_files | {replica.machine.state.history for replica in cluster}
    return id


@pytest.mark.long
def test_it_outlasts_a_release_and_snapshots_and_reaches_a_wiped_member():
    with loaded() as (cluster, _):
        first = cluster.leader().machine.state.history
        assert first is not None

        cluster.upgrade(tallies(1))
        wiped = cluster.followers()[0]
        wiped.kill()
        cluster.compact_past(wiped)
        wiped.empty_disk()
        wiped.start()
        cluster.wait_until_ready()

        assert the_id(cluster) == first
        assert open_history(wiped.directory).first > first.since


def test_an_older_cluster_gets_one_when_it_is_upgraded():
    build = build_of("counting:app")
    with Cluster(build.with_rules(rules.HISTORIES_IDENTIFIED - 1)) as cluster:
        cluster.ask("a", Add(1))
        cluster.snapshot(cluster.leader())
        assert the_id(cluster) is None
        before = cluster.leader().applied

        cluster.upgrade(build)
        cluster.run_until(lambda: cluster[1].machine.state.history, "it has an id")
        cluster.converge()

        assert the_id(cluster).since > before
