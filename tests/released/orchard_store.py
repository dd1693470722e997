"""Stores the orchard's data: a job that has ended with failures, a job that is halfway, two dropped
timers and a correction by `leftfold set`.

The archive of a killed replica has only a log. That of a stopped one also has a snapshot.
"""

import tarfile
import tempfile
from contextlib import contextmanager
from pathlib import Path

import orchard
from processes.replica import replica, wait_until

from leftfold import BlockingClient
from leftfold.tools.cli import call

HERE = Path(__file__).parent
TREES = 400
APPLES = 150_000
CORRECTED = 7
UNKNOWN = 8
"""These two trees are planted without a variety, and only the first gets one later."""


@contextmanager
def serving(directory):
    """A replica of the orchard, and a client of it."""
    manager = replica(directory, "orchard:app", app_directory=str(HERE))
    with manager as running, BlockingClient("127.0.0.1", running.port) as client:
        yield running, client


def run_command(running, *arguments):
    assert call([*map(str, arguments), f"--connect=127.0.0.1:{running.port}"]) == 0


def wait_for_reports(client, count):
    farm = client.at(orchard.Farm, "hill")
    wait_until(lambda: len(farm.reported()) == count, f"the farm has {count} reports")
    return farm.reported()


def harvested_in_autumn(client):
    return sum("autumn" in seasons for seasons in client.query(orchard.harvests()).values())


def store(release, end):
    """Write orchard-END.tar.xz. Returns the id of the job that has ended, and the effects' keys
    with which the release itself finishes the other job."""
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch) / "data"
        with serving(directory) as (running, client):
            for key in range(TREES):
                client.at(orchard.Tree, key).plant("" if key in (CORRECTED, UNKNOWN) else "russet")
            wait_until(lambda: len(client.query(orchard.unlabeled())) == 2, "the timers have run")
            farm = client.at(orchard.Farm, "hill")
            ended_job = farm.harvest("summer", APPLES)
            wait_for_reports(client, 1)
            correction = "Tree", CORRECTED, "variety=pippin", "--reason=identified", "--yes"
            run_command(running, "set", *correction)
            farm.harvest("autumn", APPLES)
            wait_until(lambda: harvested_in_autumn(client) > TREES // 4, "the job is under way")
            client.close()
            assert end == "killed" or running.stop() == 0
        with tarfile.open(release / f"orchard-{end}.tar.xz", "w:xz") as tar:
            tar.add(directory, "data")
        with serving(directory) as (running, client):
            assert len(client.at(orchard.Farm, "hill").reported()) == 1, "the job ended too soon"
            wait_for_reports(client, 2)
            return {"ended_job": ended_job, "keys": client.query(orchard.collection_keys())}
