"""A soak test of 200 clients that fork, share threads, cancel, get interrupted, send invalid
requests and lose their connections. Every acknowledged command is applied exactly once, every
answer matches its command, and every client stays usable."""

import asyncio
import os
import random
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from campaign_length import in_full
from faults.cutting_proxy import CuttingProxy
from once import Look
from paths import APPS, ROOT
from processes.replica import RunningReplica, replica, shm_leftovers

from leftfold import Client, NoSuchActor

CLIENTS = {"tasks": 120, "threads": 30, "interrupts": 30, "forks": 20}
ALLOWED_COUNTS = {"yes": {1}, "no": {0}, "perhaps": {0, 1}}
"""How many times a command may have been applied, by the outcome that its client recorded."""


async def times_applied(port: int, keys: list[str]) -> list[int]:
    """Return how many times each command was applied."""
    async with Client("127.0.0.1", port) as client:

        async def count_of(key: str) -> int:
            try:
                return (await client.query(key, Look())).times
            except NoSuchActor:
                return 0

        counts: list[int] = []
        for start in range(0, len(keys), 1000):
            counts += await asyncio.gather(*map(count_of, keys[start : start + 1000]))
        return counts


def soak(directory: Path, served: RunningReplica, seconds: float) -> None:
    """Run all clients for `seconds`, and check what they recorded."""
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    proxy = CuttingProxy(served.port, random.Random(seed), 5000)
    environment = os.environ | {"PYTHONPATH": f"{APPS}:{ROOT / 'tests/support'}"}
    record = directory / "record"
    with proxy.in_thread() as port:
        children = [
            subprocess.Popen(
                [
                    *(sys.executable, "-m", "processes.client_soak", mode),
                    *map(str, (port, record, count, seconds, seed + number)),
                ],
                env=environment,
            )
            for number, (mode, count) in enumerate(CLIENTS.items())
        ]
        try:
            exit_codes = [child.wait(seconds + 240) for child in children]
        finally:
            for child in children:
                child.kill()
                child.wait()
    lines = record.read_text().splitlines()
    outcomes = Counter(line.partition(" ")[0] for line in lines)
    print(dict(outcomes), f"{proxy.cuts} connections cut")

    assert [line for line in lines if line.startswith("fault")] == []
    assert exit_codes == [0] * len(CLIENTS) and outcomes["fit"] == sum(CLIENTS.values())
    assert outcomes["yes"] > outcomes["perhaps"] > 0 and proxy.cuts > 20
    commands = [line.split() for line in lines if not line.startswith("fit")]
    times = asyncio.run(times_applied(served.port, [key for _, key, _ in commands]))
    wrong = [
        (line, applied)
        for line, applied in zip(commands, times, strict=True)
        if applied not in ALLOWED_COUNTS[line[0]]
    ]
    assert wrong == []


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("duration_s", [15, *in_full(600)])
def test_misused_clients_lose_nothing(duration_s: int, tmp_path: Path) -> None:
    with replica(tmp_path / "data", "once:app") as served:
        soak(tmp_path, served, duration_s)
    assert shm_leftovers(tmp_path / "data") == []
