"""A rolling restart under load activates a new version of an app at one log entry, without losing
or repeating a command."""

import contextlib
import itertools
import os
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from campaign_length import rounds
from imported_modules import imports_undone
from paths import APPS
from processes.cluster import Cluster, cluster
from processes.cluster_load import Load, loaded, progress
from processes.replica import DEADLINE_S, wait_until
from samples.app_sources import write

from leftfold import BlockingClient
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import LeftfoldError
from leftfold.runtime.protocol.slots import CONTROL_STATUS, CONTROL_UPGRADE
from leftfold.runtime.replica.topology import PROCESSES


def version(directory: Path, number: int) -> Path:
    """Write cells.py and counting.py, each with one more field than the previous version and one
    more line that updates it."""
    sources = directory / f"version-{number}"
    sources.mkdir()
    for name, line in (("cells", "self.value = command.value"), ("counting", "self.commands += 1")):
        source = (APPS / f"{name}.py").read_text()
        names = [f"changes_{earlier}" for earlier in range(number + 1)]
        fields = "".join(f"    {field}: int = 0\n" for field in names)
        source = source.replace("    value: int = 0\n", f"    value: int = 0\n{fields}")
        more = "".join(f"\n        self.{field} += 1" for field in names)
        source = source.replace(line, f"{line}{more}")
        assert source.count(names[-1]) == 2
        (sources / f"{name}.py").write_text(source)
    return sources


def build_of(running: Cluster, id: int) -> dict[str, Any]:
    """A replica's status, which includes its builds."""
    return running.control(id, CONTROL_STATUS)


def restart(running: Cluster, id: int, sources: Path, *, kill: bool) -> None:
    """Restart a replica with new code, after SIGTERM or SIGKILL."""
    if kill:
        running.kill(id)
    else:
        assert running.stop(id) == 0, running.output()
    running.start(id, app_directory=str(sources))
    running.wait_ready(id)


def wait_until_active(running: Cluster, offered: str) -> None:
    """Wait until all replicas apply entries with this build."""
    wait_until(
        lambda: {build_of(running, id)["build"] for id in running.replicas} == {offered},
        f"build {offered} is active",
        running.output,
    )


def upgrade(running: Cluster, working: Load, sources: Path, rng: random.Random) -> float:
    """Restart all replicas with this code, and return the longest time that a client waited."""
    working.report.wait_s = 0.0
    order = sorted(running.replicas)
    rng.shuffle(order)
    for id in order:
        restart(running, id, sources, kill=rng.random() < 0.5)
        progress(working, 20)
    wait_until_active(running, build_of(running, order[0])["offers"])
    progress(working, 50)
    return working.report.wait_s


SHOP = """
import logging, os, django
from django.conf import settings
from prometheus_client import Counter
from leftfold import App, Command, Context, actor, handler, message

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
django.setup()
SALES = Counter("sales", "Sales")

@message(id=1)
class Receipt:
    price: int
    cents: int

@message(id=2)
class Buy(Command[Receipt]):
    pass

@actor(id=1, key=str)
class Cart:
    cents: int = 0

    @handler
    def buy(self, command: Buy, context: Context) -> Receipt:
        from .pricing.rates import rate
        SALES.inc()
        price = 100 * rate() + settings.VAT
        self.cents += price
        return Receipt(price, self.cents)

app = App(actors=[Cart])
"""
RATES = """
import functools, json, importlib.resources

@functools.cache
def rate():
    return json.loads(importlib.resources.files(__package__).joinpath("rates.json").read_text())
"""


def shop(directory: Path, number: int) -> Path:
    """A package whose data file changes in every version, and whose Django settings change in every
    second one."""
    files = {
        "shop/__init__.py": SHOP,
        "shop/pricing/__init__.py": "",
        "shop/pricing/rates.py": RATES,
        "shop/pricing/rates.json": str(number),
        "mysite/__init__.py": "",
        "mysite/settings.py": f"VAT = {(number + 1) // 2}\n",
    }
    return write(directory / f"shop-{number}", files)


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_a_package_with_files_settings_and_metrics_is_upgraded_under_load(tmp_path: Path) -> None:
    """No command is refused, and each receipt's total continues from the previous one."""
    plain = {"bought.py": f"from leftfold import *\n{SHOP[SHOP.index('@message') :]}"}  # No Django.
    with imports_undone():
        buy = load_app("bought:app", write(tmp_path / "client", plain)).messages[2]
    prices: dict[str, int] = {}
    stopping = threading.Event()

    def work(key: str) -> int:
        cents = count = 0
        with BlockingClient.connect(running.addresses, deadline_s=DEADLINE_S) as client:
            while not stopping.wait(0.005):
                receipt = client.ask(key, buy())
                cents, count, prices[key] = cents + receipt.price, count + 1, receipt.price
                assert receipt.cents == cents
        return count

    def all_pay(price: int) -> bool:
        for client in clients:
            assert not client.done(), client.result()
        return [*prices.values()] == [price] * len(clients)

    upgrades = max(2, rounds(20))
    with (
        ThreadPoolExecutor() as pool,
        cluster(tmp_path, "shop:app", app_directory=str(shop(tmp_path, 0))) as running,
    ):
        clients = [pool.submit(work, key) for key in "abc"]
        try:
            for number in range(1, upgrades + 1):
                sources = shop(tmp_path, number)
                for id in random.sample(sorted(running.replicas), 3):
                    restart(running, id, sources, kill=number % 4 in (2, 3))
                wait_until(partial(all_pay, 100 * number + (number + 1) // 2), "the new price")
        finally:
            stopping.set()
        print(f"{upgrades} upgrades, {sum(client.result() for client in clients)} commands")
        running.agree()
        for member in running.replicas.values():
            assert (
                not member.events("quarantined") and "different results than" not in member.output()
            )


@pytest.mark.long
@pytest.mark.timeout(900)
def test_any_process_may_be_killed_while_the_build_changes(tmp_path: Path) -> None:
    """Kills each process of the leader and of a follower, at moments between the request and the
    new code's first commands. The test switches builds back and forth with the operator's commands,
    so that it knows when the change happens."""
    builds: list[str] = []
    with loaded(tmp_path) as (running, working):
        old = build_of(running, 1)["build"]
        upgrade(running, working, version(tmp_path, 1), random.Random())
        for process, leads, after_s in itertools.product(
            PROCESSES, (True, False), (0, 0.005, 0.02, 0.1)
        ):
            leader = running.leader()
            victim = running.replicas[leader if leads else leader % 3 + 1]
            generation = victim.status()["generation"]
            operation = "now" if build_of(running, leader)["build"] == old else "back"
            killer = threading.Timer(after_s, os.kill, (victim.pid(process), signal.SIGKILL))
            killer.start()
            with contextlib.suppress(LeftfoldError, OSError):
                running.control(leader, CONTROL_UPGRADE, operation=operation, drop_values=True)
            killer.join()
            victim.wait_for("ready", generation + 1)
            progress(working, 50)
            builds.append(build_of(running, running.leader())["build"])
            wait_until_active(running, builds[-1])
    assert sum(before != after for before, after in itertools.pairwise(builds)) >= len(builds) // 2
