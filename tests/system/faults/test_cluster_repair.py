"""A replica with a damaged journal is sent the lost entries again; tested with real processes."""

import json
import os
import random
import tomllib
from pathlib import Path

import pytest
from apps.counting import Add
from paths import APPS
from processes.cluster import Cluster, cluster
from processes.command import start
from processes.deployed_start import check_deployed_restart
from processes.replica import DEADLINE_S, wait_until
from test_cluster import ask

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.journal.segments import list_segments
from leftfold.tools.cli import call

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
            check_deployed_restart(running.replicas[follower].config)
            running.start(follower)
            running.wait_ready(follower)
            running.agree()
        assert add_all(running, 1) == counted + 1


def deployed_settings(running: Cluster, id: int, *, joins: bool) -> Path:
    """The file that `leftfold deploy` has written for a member, moved to this machine."""
    host, port = running.serves[id]
    path = running.directory / "deployed" / host / "leftfold.toml"
    settings = tomllib.loads(path.read_text())["run"]
    settings |= {
        "dir": str(running.path(id)),
        "host": host,
        "port": port,
        "health": 0,
        "peer-address": running.peers[id],
        "cluster": running.cluster_id.hex(),
        "member": [f"{each}={address}" for each, address in running.peers.items()],
    }
    if joins:
        settings["join"] = [f"{host}:{port}" for host, port in running.addresses]
    for secret in ("tls-authority", "tls-certificate", "tls-key", "token-file"):
        del settings[secret]  # The other members have none.
    lines = [f"{name} = {json.dumps(value)}" for name, value in settings.items()]
    moved = path.with_name("moved.toml")
    moved.write_text("\n".join(["[run]", *lines]))
    return moved


@pytest.mark.later_cases_long
@pytest.mark.parametrize("joins", [False, True])
def test_a_deployed_member_repairs_its_log(tmp_path: Path, monkeypatch, joins: bool) -> None:
    monkeypatch.chdir(APPS)
    with cluster(tmp_path) as running:
        hosts = [f"--host={host}" for host, _ in running.addresses]
        places = ["--to", str(tmp_path / "deployed"), "--backup", str(tmp_path / "backups")]
        assert call(["deploy", "systemd", running.app, *hosts, *places]) == 0
        add_all(running, 100)
        follower = next(id for id in running.replicas if id != running.leader())
        applied, _ = running.agree()
        running.kill(follower)
        damage(running, follower, random.Random(0))
        settings, output = deployed_settings(running, follower, joins=joins), tmp_path / "output"

        with output.open("w") as file, open(os.devnull) as nothing:
            member = start(["run", "--config", settings], (nothing, file, file))
        try:
            wait_until(lambda: member.poll() or "Ready on" in output.read_text(), "the start")
            assert "are being fetched from the other replicas" in output.read_text()
            assert running.status(follower)["applied"] >= applied
        finally:
            member.terminate()
            member.wait(DEADLINE_S)
