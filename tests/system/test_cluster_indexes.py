"""On real replicas, every index equals a full scan after random commands, rollbacks, kills,
snapshots and upgrades that add and remove indexes."""

import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from campaign_length import rounds
from imported_modules import imports_undone
from processes.cluster import cluster
from processes.replica import DEADLINE_S, wait_until
from samples.app_sources import write

from leftfold import BlockingClient, Rejected
from leftfold.runtime.builds.load_app import load_app

APP = "indexed_items:app"
SOURCE = '''
from random import Random
from leftfold import Actor, App, Rejected, command, index

VALUES = {
    "cents": [-(2**70), *range(-5, 20)],
    "name": [None, "", "a", "a\\0", "é", "long" * 20],
    "seat": [None] * 50 + [*range(400)],
    "size": [0, 1, 2, 3],
}

class Item(Actor[int]):
    cents: int = index(0, ordered=True)
    name: str | None = index(None)
    seat: int | None = index(None, unique=True)
    size: int = SIZE

    @command
    def shuffle(self, seed: int, depth: int = 0) -> None:
        rng = Random(seed)
        for _ in range(rng.randrange(12)):
            choice, other = rng.random(), rng.choice([self, Item.at(rng.randrange(200))])
            if choice < 0.75:
                field = rng.choice([*VALUES])
                setattr(other, field, rng.choice(VALUES[field]))
            elif choice < 0.85:
                other.context.delete()
            elif choice < 0.95 and depth < 2:
                try:
                    other.shuffle(rng.getrandbits(32), depth + 1)
                except Rejected:
                    pass
            elif choice >= 0.95:
                raise Rejected("on purpose")

@command
def audit() -> tuple[int, list[str]]:
    """The number of items, and the lookups that differ from a scan. It is a command, so that every
    replica runs it, and all must give the same reply."""
    items, wrong = sorted(Item.all(), key=lambda item: item.key), []
    for field, values in VALUES.items():
        for value in sorted(dict.fromkeys(values), key=repr):
            expected = [item.key for item in items if getattr(item, field) == value]
            if [item.key for item in Item.find(**{field: value})] != expected:
                wrong.append(f"{field}={value!r}")
    for field in "cents", "size":
        expected = sorted((getattr(item, field), item.key) for item in items)
        if [(getattr(item, field), item.key) for item in Item.find(order_by=field)] != expected:
            wrong.append(f"order_by={field}")
    return len(items), wrong

app = App(actors=[Item], functions=[audit])
'''
SIZES = ("0", "index(0, ordered=True)", "index(0)")


def version(directory: Path, number: int) -> Path:
    """Each version indexes `size` differently from the one before."""
    source = SOURCE.replace("SIZE", SIZES[number % len(SIZES)])
    return write(directory / f"version-{number}", {"indexed_items.py": source})


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_every_index_equals_a_scan_on_every_replica(tmp_path):
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    rng, outcomes, stop = random.Random(seed), Counter(), threading.Event()
    sources = version(tmp_path, 0)
    with imports_undone():
        load_app(APP, sources)
        import indexed_items as items

    def shuffle(rng):
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            while not stop.wait(0.005):
                try:
                    client.at(items.Item, rng.randrange(200)).shuffle(rng.getrandbits(32))
                    outcomes["committed"] += 1
                except Rejected:
                    outcomes["rolled back"] += 1

    def audit():
        wanted = outcomes.total() + 40
        wait_until(lambda: outcomes.total() >= wanted or load.done(), "commands are answered")
        assert not load.done(), load.exception()
        count, wrong = client.ask(items.audit())
        assert count and not wrong

    def is_upgraded():
        statuses = [running.status(id) for id in running.replicas]
        return len({status[name] for status in statuses for name in ("build", "offers")}) == 1

    with (
        cluster(tmp_path, APP, app_directory=str(sources), snapshot_log_bytes=8192) as running,
        BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client,
        ThreadPoolExecutor() as pool,
    ):
        load = pool.submit(shuffle, random.Random(seed + 1))
        try:
            for number in range(1, rounds(9) + 1):
                sources = version(tmp_path, number)
                for id in rng.sample(sorted(running.replicas), 3):
                    audit()
                    running.kill(id)
                    running.start(id, app_directory=str(sources))
                    running.wait_ready(id)
                wait_until(is_upgraded, "the new build is active")
            audit()
        finally:
            stop.set()
        load.result()
        running.agree()
        for replica in running.replicas.values():
            wait_until(partial(replica.events, "snapshot"), "a snapshot")
            assert not replica.events("quarantined")
    assert outcomes["committed"] and outcomes["rolled back"]
