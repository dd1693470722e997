"""A replica with a damaged journal is sent the lost entries again; tested with real processes."""

import random
from pathlib import Path

import pytest
from apps.counting import Add
from processes.cluster import Cluster, cluster
from test_cluster import ask

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.journal.segments import list_segments

pytestmark = pytest.mark.campaign


def add_all(running: Cluster, count: int) -> int:
    """Increment the counter `count` times, in one entry each, and return the number of increments
    so far."""

    async def inner(client: Client) -> int:
        for _ in range(count):
            total = await client.ask("a", Add(amount=1))
        return int(total.commands)

    return int(ask(running, inner))


def damage(running: Cluster, id: int, rng: random.Random) -> tuple[Path, int]:
    """Flip a bit in the middle of the journal of a replica that is down."""
    _, path = list_segments(running.path(id) / "journal")[-1]
    content = bytearray(path.read_bytes())
    written = len(content.rstrip(b"\0"))
    offset = rng.randrange(4096 + (written - 4096) // 4, 4096 + (written - 4096) // 2)
    content[offset] ^= 1 << rng.randrange(8)
    path.write_bytes(content)
    return path, offset


def test_a_follower_with_a_damaged_journal_catches_up_while_the_others_continue(
    tmp_path: Path,
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with cluster(tmp_path) as running:
        add_all(running, 150)
        leader = running.leader()
        follower = next(id for id in running.replicas if id != leader)
        running.agree()
        for _ in range(2):
            add_all(running, 30)  # These writes repeat term and vote after the damaged one.
            running.agree()
            running.kill(follower)
            counted = add_all(running, 20)
            damage(running, follower, rng)
            running.start(follower)
            running.wait_ready(follower)
            running.agree()
        assert add_all(running, 1) == counted + 1
