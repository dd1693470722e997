"""Runs the history of one seed."""

import contextlib
import random

from simulated_cluster import Cluster

from . import apps, steps
from .model import TIMERS_MAX
from .stage import ROOMS, Stage
from .wire import Site

SEEDS_PER_APP = 4
"""Importing an app's builds costs as much as a history does."""
CHANGES = 8


@contextlib.contextmanager
def open_stage(seed, timeline=None):
    """The app of a seed, with members in its rooms. Its web server has not been started."""
    releases = apps.draw_releases(seed // SEEDS_PER_APP)
    build, limits = apps.build(releases, 0), {"timers_max": TIMERS_MAX}
    with Cluster(build, size=1, seed=seed, replicated=limits, peer_address="") as cluster:
        if timeline is not None:
            cluster.timeline = timeline
        site = Site(cluster)
        with site.installed():
            stage = Stage(cluster, site, releases, random.Random(seed))
            stage.note(stage.judge.world)
            stage.manage(None, "appoint", names=steps.some_users(stage))
            for room in ROOMS:
                stage.manage(room, "manage", names=steps.some_users(stage))
            yield stage


def run_history(seed, timeline=None, favored=()):
    """Return how often each kind of verdict was checked. Raises Disagreement.

    Most of its changes are drawn from the `favored` steps, if there are any."""
    with open_stage(seed, timeline) as stage:
        with stage.disruption():
            stage.start_web_server(0)
            steps.traffic(stage, 12)
        for _ in range(CHANGES):
            steps.take_step(stage, steps.CHANGES, favored)
            steps.traffic(stage, 4)
            if stage.rng.random() < 0.6:
                stage.settle()
        stage.finish()
        return +stage.judge.seen
