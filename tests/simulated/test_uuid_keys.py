"""Every leader changes the key of `context.uuid()`, and all replicas agree on it."""

import pytest
from simulated_cluster import Cluster, build_of

from leftfold.actors.protocol import rules

pytestmark = pytest.mark.campaign


def the_key(cluster, build):
    cluster.ask("acme", build.Host.invite())
    cluster.converge()
    (key,) = {replica.machine.state.uuid_key for replica in cluster}
    return key


def test_an_upgrade_creates_it_and_each_term_changes_it():
    build = build_of("invitations:app")
    with Cluster(build.with_rules(rules.UUIDS_SECRET - 1)) as cluster:
        assert the_key(cluster, build) == b""
        cluster.stop()
        for replica in cluster:
            replica.start(build)
        cluster.wait_until_ready()
        keys = {the_key(cluster, build)}

        cluster.snapshot(cluster.leader())
        cluster.transfer(cluster.followers()[0])
        keys.add(the_key(cluster, build))

        for replica in cluster:
            replica.cut_power()
        for replica in cluster:
            replica.start()
        keys.add(the_key(cluster, build))

        assert len(keys - {b""}) == 3
