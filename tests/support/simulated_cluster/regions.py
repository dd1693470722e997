"""Clusters whose replicas are far apart. The clients are beside each of them."""

from contextlib import contextmanager
from itertools import combinations

from .cluster import Cluster
from .loop import MS

SYNC_MS = 2


@contextmanager
def apart(round_trip_ms, app="counting:app", *, far=None, bytes_per_s=None, waits=True, **settings):
    """A running cluster with this round trip on every link, or only on those of the replica `far`.
    If it `waits`, all replicas are ready."""
    with Cluster(app, start=False, **settings) as cluster:
        for pair in combinations(cluster.replicas, 2):
            if far is None or far in pair:
                cluster.network.link(
                    *pair, round_trip_ns=round_trip_ms * MS, bytes_per_s=bytes_per_s
                )
        for replica in cluster:
            replica.disk.sync_ns = SYNC_MS * MS
            replica.start()
        if waits:
            cluster.wait_until_ready()
        yield cluster


def term_of(cluster):
    return max(replica.counter("term") for replica in cluster.running)
