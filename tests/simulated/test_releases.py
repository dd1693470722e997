"""Replicas agree on a refusal, on a loss that an operator allows, and on a class that is split."""

from datetime import timedelta

import pytest
from simulated_cluster import Cluster, build_of

FIRST = """
from datetime import timedelta
from leftfold import *

class Customer(Actor[str]):
    units: int = 0

    @command
    def record(self) -> int:
        if not self.units:
            self.context.set_timer(Customer.renew(), after=timedelta(seconds=60))
        self.units += 1
        return self.units

    @timer
    def renew(self) -> None:
        self.units += 1000

app = App(actors=[Customer])
"""
WITH_SAVINGS = FIRST.replace("units: int = 0", "units: int = 0\n    savings: int = 0").replace(
    "self.units += 1\n", "self.units += 1\n        self.savings += 1\n"
)
SPLIT = """
from leftfold import *

class Customer(Actor[str]):
    @command
    def record(self) -> int:
        Meter.at(self.key).units += 1
        return Meter.at(self.key).units

class Meter(Actor[str]):
    units: int = 0

    @timer
    def renew(self) -> None:
        self.units += 1000

@migration
def split() -> None:
    for customer in Customer.all():
        meter = Meter.at(customer.key)
        meter.units = former(customer).units
        for old in take_timers(customer, "renew"):
            meter.context.set_timer(Meter.renew(), at=old.due)

app = App(actors=[Customer, Meter])
"""


@pytest.mark.campaign
def test_a_rollback_loses_values_only_by_consent():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        second = cluster.upgrade(WITH_SAVINGS)
        cluster.ask("ann", second.Customer.record())
        cluster.control(cluster.leader(), "upgrade", operation="back")
        cluster.run(1)
        assert all(replica.said("Customer.savings is gone") for replica in cluster)
        assert all(r.machine.instance(second.Customer, "ann").savings == 1 for r in cluster)

        cluster.control(cluster.leader(), "upgrade", operation="back", drop_values=True)
        assert cluster.ask("ann", first.Customer.record()) == 2
        cluster.converge()
        assert all(replica.said("Values were dropped") for replica in cluster)
        cluster.restart(cluster.leader())
        cluster.converge()


@pytest.mark.long
def test_a_class_is_split_in_one_release_after_a_refused_attempt():
    first = build_of(FIRST)
    with Cluster(first) as cluster:
        for key in ("ann", "ann", "bob"):
            cluster.ask(key, first.Customer.record())
        cluster.snapshot(cluster.followers()[0])
        cluster.upgrade(SPLIT.replace('"renew"', '"renwe"'))
        assert all(r.said("Customer.renew is gone, and has 2 pending timers") for r in cluster)
        assert cluster.ask("bob", first.Customer.record()) == 2

        split = cluster.upgrade(SPLIT)
        cluster.run(timedelta(minutes=1).total_seconds())
        cluster.join()
        assert [cluster.ask(key, split.Customer.record()) for key in ("ann", "bob")] == [1003] * 2
        cluster.converge()
