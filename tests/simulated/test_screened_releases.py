"""A leader refuses a strict build for a mistake in its code, on each route by which one takes effect."""

from random import Random

import pytest
from simulated_cluster import Cluster, Refused, build_of
from simulated_cluster.deployment import Deployment
from simulated_cluster.hardware import Hardware
from simulated_cluster.weather import Weather

from leftfold.testing import UpgradeRefused

FIRST = """
from leftfold import Actor, App, command, migration

class Tally(Actor[int]):
    count: int = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

@migration
def double() -> None:
    for tally in Tally.all():
        tally.count *= 2

app = App(actors=[Tally], strict_releases=True)
"""
RENAMED = FIRST.replace("double", "twice")
ALONE = {"size": 1, "peer_address": ""}
AGAIN = RENAMED.replace("@migration", "@migration(again=True)")


def one_by_one(cluster, build):
    for replica in [*cluster.followers(), cluster.leader()]:
        cluster.restart(replica, build)


def all_at_once(cluster, build):
    for replica in cluster:
        replica.kill()
    for replica in cluster:
        replica.start(build)
    cluster.run_until(lambda: all(replica.is_ready for replica in cluster))


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("options", "deploy"), [(ALONE, all_at_once), ({}, all_at_once), ({}, one_by_one)]
)
def test_a_renamed_migration_runs_again_only_if_its_author_says_so(options, deploy):
    first, again = build_of(FIRST), build_of(AGAIN)
    with Cluster(first, **options) as cluster:
        cluster.ask(1, first.Tally.add())

        deploy(cluster, build_of(RENAMED))
        cluster.run_until(
            lambda: all("same code" in each.machine.refused_build for each in cluster)
        )
        with pytest.raises(Refused, match="same code"):
            cluster.control(cluster.leader(), "upgrade", operation="now")
        assert cluster.ask(1, first.Tally.add()) == 2

        deploy(cluster, again)
        cluster.run_until(lambda: all(each.machine.app.written is again.app for each in cluster))
        assert cluster.ask(1, first.Tally.add()) == 5
        cluster.converge()


def test_the_simulated_operator_takes_an_objection_as_the_verdict():
    with Cluster(FIRST, hardware=Hardware.draw(Random(0))) as cluster:
        cluster.ask(1, cluster.build.Tally.add())
        deployment = Deployment(cluster, Weather(cluster, actions=[], pause_s=1, backlog=None))
        with pytest.raises(UpgradeRefused, match="same code"):
            deployment.upgrade(build_of(RENAMED))


@pytest.mark.long
def test_a_reverted_migration_runs_once_on_all_replicas_when_it_returns():
    without = FIRST.replace("@migration", "").replace("True", "True, past_migrations='double'")
    with Cluster(FIRST) as cluster:
        cluster.ask(1, cluster.build.Tally.add())
        cluster.upgrade(without)
        again = cluster.upgrade(FIRST.replace("@migration", "@migration(after_rollback='run')"))
        all_at_once(cluster, again)
        assert cluster.ask(1, again.Tally.add()) == 3
        cluster.converge()
