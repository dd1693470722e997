"""A replica with a damaged journal does not vote until its leader has sent it the lost entries
again; tested with real processes."""

import random
from pathlib import Path

import pytest
from apps.counting import Add
from processes.cluster import Cluster, cluster
from processes.replica import DEADLINE_S, wait_until
from test_cluster import ask

from leftfold.raft import Role
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.consensus.process import ROLES
from leftfold.runtime.journal.salvage import NOTE_NAME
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


def test_a_damaged_journal_is_repaired_and_does_not_vote_until_then(tmp_path: Path) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    with cluster(tmp_path) as running:
        counted = add_all(running, 150)
        running.agree()
        for id in running.replicas:
            running.kill(id)
        damaged, intact, third = running.replicas
        path, _ = damage(running, damaged, rng)
        running.start(damaged)
        running.start(intact)
        wait_until(lambda: running.counters(intact)["role"] == 1, "a pre-vote")
        warning = f"The journal was damaged at {path}"
        wait_until(lambda: warning in running.replicas[damaged].output(), "the damage warning")
        ready = running.replicas[damaged].events("ready")
        wait_until(
            lambda: "role" in running.counters(damaged) and running.counters(damaged)["role"] == 0,
            "the damaged one does not ask for votes",
        )
        counters = running.counters(
            intact
        )  # It is a follower if it has just received a later term.
        assert ROLES[counters["role"]] in (Role.FOLLOWER, Role.PRE_CANDIDATE), (
            "a damaged replica voted"
        )
        assert counters["leader"] == 0

        running.start(third)
        running.wait_ready(intact, third)
        wait_until(
            lambda: running.replicas[damaged].events("ready") != ready, "a restart", running.output
        )
        running.agree()
        assert add_all(running, 10) == counted + 10
        running.agree()
        assert not (path.parent / NOTE_NAME).exists()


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


def test_a_lone_replica_with_a_damaged_journal_reports_file_and_offset(tmp_path: Path) -> None:
    with cluster(tmp_path, count=1) as running:
        add_all(running, 150)
        running.kill(1)
        path, offset = damage(running, 1, random.Random(1))
        member = running.start(1)
        assert member.process.wait(DEADLINE_S) == 1, member.output()
        message = member.output().splitlines()[-1]
        assert message.startswith(f"The journal is damaged: {path} at offset "), message
        assert int(message.split(" at offset ")[1].split(":")[0]) <= offset
