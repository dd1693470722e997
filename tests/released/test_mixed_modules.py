"""A cluster whose handlers change its modules keeps serving on its way to the rule that forbids that."""

import importlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest
from processes.command import leftfold
from processes.replica import wait_until
from stores import unpack_code
from test_mixed import Mixed

from leftfold import BlockingClient
from leftfold.actors.protocol.rules import NEWEST

BEFORE_THE_RULE, ITS_VERSION = "3bea096", 17
SOURCE = """
from collections import Counter
from dataclasses import dataclass
from leftfold import Actor, App, command

@dataclass(frozen=True)
class Tea:
    cents: int

class Cup:
    def __init__(self): self.tea = MENU["green"]

MENU, PRICES, CALLS = {{"green": Tea(3)}}, {{}}, Counter()

def price_of(tea):
    if tea not in PRICES:
        PRICES[tea] = 2 * tea.cents
    return PRICES[tea]

class Table(Actor[int]):
    cup: Cup | None = None
    cents: int = 0

    @command
    def order(self) -> int:
        CALLS["order"] += 1
        self.cup = self.cup or Cup()
        self.cents += price_of(self.cup.tea)
        return self.cents

    @command
    def has_the_constant(self) -> bool:
        return self.cup.tea is MENU["green"]

app = App(actors=[Table], {options})
"""


def write(folder, options=""):
    folder.mkdir()
    (folder / "tea_room.py").write_text(SOURCE.format(options=options))
    return folder


def keep_ordering(addresses, module, stop):
    """Return the number of orders, each of which has been answered correctly."""
    orders = 0
    with BlockingClient.connect(addresses, connect_s=30, deadline_s=60) as client:
        while not stop.wait(0.002):
            orders += 1
            assert client.ask(0, module.Table.order()) == 6 * orders
    return orders


def restart_all(cluster, folder):
    cluster.folder = folder
    for id in cluster.initial_members:
        assert cluster.stop(id) == 0
        cluster.start(id)
        cluster.wait_ready(id)


@pytest.mark.campaign
@pytest.mark.long
def test_no_request_fails_on_the_way_from_0_12_0(tmp_path, monkeypatch):
    old, unchanged = unpack_code(BEFORE_THE_RULE, tmp_path / "release"), write(tmp_path / "first")
    monkeypatch.syspath_prepend(unchanged)
    module, stop = importlib.import_module("tea_room"), Event()
    with ExitStack() as cleanup:
        cluster = Mixed(tmp_path, "tea_room:app")
        cluster.folder = unchanged
        cleanup.callback(cluster.end)
        for id in cluster.initial_members:
            cluster.start(id, old)
        cluster.wait_ready()
        addresses = ",".join(f"{host}:{port}" for host, port in cluster.addresses)
        pool = cleanup.enter_context(ThreadPoolExecutor())
        cleanup.callback(stop.set)
        orders = pool.submit(keep_ordering, addresses, module, stop)

        def versions():
            return {cluster.status(id)["rules"] for id in cluster.replicas}

        restart_all(cluster, unchanged)
        wait_until(lambda: "App(scratch=[])" in cluster.output(), "the gate", cluster.output)
        assert versions() == {ITS_VERSION}

        check = "upgrade", "--check", "tea_room:app", "--dir", cluster.path(1)
        listed = 'scratch=["tea_room.CALLS", "tea_room.PRICES"]'
        checked = leftfold(*check, cwd=write(tmp_path / "empty", "scratch=[]"))
        assert checked.returncode == 1 and listed in checked.stdout, checked.stdout

        restart_all(cluster, write(tmp_path / "listed", listed))
        wait_until(lambda: versions() == {NEWEST}, "the newest cluster version", cluster.output)
        with BlockingClient.connect(addresses) as client:
            client.ask(1, module.Table.order())
            assert client.ask(1, module.Table.has_the_constant())
            assert not client.ask(0, module.Table.has_the_constant())
        stop.set()
        assert orders.result() > 100
        cluster.agree()
