"""Directories that 0.10.0 left under a cluster version far below its own, which no later release can.

One was rolled back to a build of version 5. The other is a member of a cluster whose founders had
different code, and which therefore served under version 1. To record them, run with 0.10.0:

    python tests/released/low_version_stores.py tests/released/529cadd
"""

import sys
import tarfile
import tempfile
from pathlib import Path

if __name__ == "__main__":
    sys.path.append(str(Path(__file__).parent.with_name("support")))

import app as pieces
from processes.cluster import Cluster
from processes.replica import replica
from stores import HERE, unpack

from leftfold import BlockingClient
from leftfold.tools.commands.upgrade import upgrade

KEY = "moved under a low version"
MOVES = 9


def write_other_code(directory: Path) -> str:
    """Write the app with a higher limit, and return its directory."""
    directory.mkdir()
    source = (HERE / "app.py").read_text()
    (directory / "app.py").write_text(source.replace("> 10:", "> 20:"))
    return str(directory)


def move(client: BlockingClient) -> None:
    for _ in range(MOVES):
        client.ask(KEY, pieces.Move(1, 2))


def roll_back(scratch: Path) -> Path:
    directory = scratch / "data"
    unpack(HERE / "1acb925", "piece", "stopped", directory)
    other_code = write_other_code(scratch / "other")
    with replica(directory, "app:app", app_directory=other_code) as running:
        upgrade(directory=directory, back=True)
        with BlockingClient("127.0.0.1", running.port) as client:
            move(client)
    return directory


def found_with_different_code(scratch: Path) -> Path:
    cluster = Cluster(scratch, "app:app", app_directory=str(HERE))
    try:
        cluster.start(1)
        cluster.start(2)
        cluster.start(3, app_directory=write_other_code(scratch / "other"))
        cluster.wait_ready()
        with BlockingClient(*cluster.serves[cluster.leader()]) as client:
            move(client)
        cluster.agree()
    finally:
        cluster.end()
    return cluster.path(1)


STORES = {"rolled_back": roll_back, "founders_differed": found_with_different_code}

if __name__ == "__main__":
    for name, store in STORES.items():
        with tempfile.TemporaryDirectory() as scratch:
            stored = store(Path(scratch))
            with tarfile.open(Path(sys.argv[1], f"{name}-killed.tar.xz"), "w:xz") as tar:
                tar.add(stored, "data")
