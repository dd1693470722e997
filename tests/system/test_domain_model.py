"""Undeclared objects on three replicas, through a failover, a release and its rollback."""

import importlib
import json
from pathlib import Path

import pytest
from imported_modules import imports_undone
from processes.cluster import cluster
from processes.command import NO_BYTECODE, leftfold
from samples.upgraded_shop import NAME, write_sources

from leftfold import BlockingClient

OLD = """
from dataclasses import field
from sortedcontainers import SortedDict
from leftfold import Actor, App, command

class Order:
    __slots__ = ("size", "book")
    def __init__(self, size, book):
        self.size, self.book = size, book

class Book:
    def __init__(self):
        self.by_size, self.queue = SortedDict(), []

class Market(Actor[str]):
    book: Book = field(default_factory=Book)

    @command
    def add(self, size: int) -> int:
        self.book.by_size[size] = order = Order(size, self.book)
        self.book.queue.append(order)
        self.book.queue[0].size += 1
        return self.book.by_size.peekitem(0)[1].size

app = App(actors=[Market])
"""
NEW = OLD.replace("    @command", "    fee: int = 0\n\n    @command")


@pytest.mark.campaign
def test_identity_survives_all_of_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    old, new = write_sources(tmp_path / "old", OLD), write_sources(tmp_path / "new", NEW)
    with cluster(tmp_path / "data", NAME, app_directory=str(old)) as three, imports_undone():
        monkeypatch.syspath_prepend(old)
        code = importlib.import_module(NAME.partition(":")[0])
        to = ",".join(f"{host}:{port}" for host, port in three.addresses)

        def run(command: str, *arguments: str) -> str:
            done = leftfold(command, "--connect", to, *arguments, cwd=new, variables=NO_BYTECODE)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        with BlockingClient.connect(to) as client:
            market = client.at(code.Market, "m")
            assert [market.add(size) for size in (1, 10)] == [2, 3]
            for number, id in enumerate(sorted(three.replicas, key=three.leader().__ne__)):
                three.kill(id)
                assert market.add(20 + number) == 4 + number
                three.start(id, app_directory=str(new))
                three.wait_ready(id)
            run("upgrade", "--wait", NAME)
            assert market.add(30) == 7
            run("upgrade", "--back")
            run("set", "Market", "m", "book.queue[0].size=50", "--yes", "--reason", "a test")
            assert market.add(40) == 51
        assert "$ref" in json.dumps(run("state", "Market", "m"))
        three.agree()
