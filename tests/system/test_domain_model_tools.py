"""The tools on the manual's order book, whose orders also refer back to it."""

import importlib
import json
from pathlib import Path

import pytest
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.replica import RunningReplica, wait_until
from samples.upgraded_shop import NAME, write_sources

from leftfold import BlockingClient, Folded, Quarantined
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import ReleaseActor
from leftfold.testing import simulate

OLD = """
from collections import deque
from dataclasses import field
from leftfold import Actor, App, Rejected, command, query, upcast

class Order:
    def __init__(self, name, price, size, book):
        self.name, self.price, self.size, self.book = name, price, size, book

class OrderBook:
    def __init__(self):
        self.orders, self.levels = {}, {}

    def offer(self, name, price, size):
        if name in self.orders or size < 1:
            raise Rejected("no such offer is possible")
        self.orders[name] = order = Order(name, price, size, self)
        self.levels.setdefault(price, deque()).append(order)

    def buy(self, size):
        cost = 0
        while size > 0:
            if not self.levels:
                raise Rejected("too little is on offer")
            order = self.levels[min(self.levels)][0]
            taken = min(size, order.size)
            order.size -= taken
            size -= taken
            cost += taken * order.price
            if not order.size:
                order.book.cancel(order.name)
        return cost

    def cancel(self, name):
        order = self.orders.pop(name)
        self.levels[order.price].remove(order)
        if not self.levels[order.price]:
            del self.levels[order.price]

class Venue(Actor[str]):
    book: OrderBook = field(default_factory=OrderBook)

    @command
    def offer(self, name: str, price: int, size: int) -> None:
        self.book.offer(name, price % 1000, size % 1000)

    @command
    def buy(self, size: int) -> int:
        return self.book.buy(size)

app = App(actors=[Venue], name="venue")
"""
NEW = OLD.replace(
    "class Venue(Actor[str]):",
    """class Venue(Actor[str], version=1):
    spare: OrderBook = field(default_factory=OrderBook)

    @upcast(from_version=0, of=Order)
    @staticmethod
    def _add_fee(old):
        return old | {"fee": 3}
""",
).replace("class Order:", "class Order:\n    fee: int = 0")
LACKING = OLD.replace(
    "name, price, size, book\n", "name, price, size, book\n        self.fee = 0\n"
)


@pytest.fixture
def code(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with imports_undone():
        monkeypatch.syspath_prepend(write_sources(tmp_path / "old", OLD))
        yield importlib.import_module(NAME.partition(":")[0])


@pytest.fixture
def replica(tmp_path: Path, code):
    replica = RunningReplica(tmp_path / "data", NAME, app_directory=str(tmp_path / "old"))
    try:
        with BlockingClient.connect(f"127.0.0.1:{replica.port}") as client:
            venue = client.at(code.Venue, "v")
            venue.offer("a", 100, 5)
            venue.offer("b", 101, 5)
            assert venue.buy(2) == 200
        yield replica
    finally:
        replica.stop()


def run(sources: Path, *words: object, exit_code: int = 0) -> str:
    done = leftfold(*words, cwd=sources, variables=NO_BYTECODE)
    output = done.stdout + done.stderr
    assert done.returncode == exit_code and "Traceback" not in output, output
    return output


@pytest.mark.campaign
def test_the_commands_on_one_replica(tmp_path: Path, replica):
    data, old = tmp_path / "data", tmp_path / "old"
    run(old, "set", "-d", data, "Venue", "v", 'book.orders["a"].size=7', "-y", "--reason", "a test")
    book = json.loads(run(old, "state", "-d", data, "Venue", "v"))["state"]["book"]
    assert (book["orders"]["a"]["size"], book["orders"]["a"]["book"]) == (7, {"$ref": "book"})
    assert "OrderBook" in run(old, "replay", data, "--json")
    assert "OrderBook" in run(old, "sql", "-d", data, "select * from Venue")
    assert "book" in run(old, "diff", data, "--from", "1", exit_code=3)
    lacking = write_sources(tmp_path / "lacking", LACKING)
    assert "Order.fee" in run(lacking, "upgrade", "-d", data, "--check", NAME, exit_code=1)


@pytest.mark.long
def test_the_reports_on_a_release(tmp_path: Path, replica):
    data, new = tmp_path / "data", write_sources(tmp_path / "new", NEW)
    assert "fee" in run(new, "upgrade", "-d", data, "--check", NAME, "--allow-differences")
    replica.stop()
    restarted = RunningReplica(data, NAME, app_directory=str(new))
    try:
        restarted.wait_for("ready")
        run(new, "upgrade", "-d", data, "--wait", NAME)
        wait_until(lambda: any(data.glob("kept/[!.]*")), "the state from before the release")
        assert "fee: absent -> 3" in run(new, "diff", data, "--release", "last", exit_code=3)
    finally:
        restarted.stop()


@pytest.mark.long
def test_a_simulation(code):
    assert "Venue.buy" in str(simulate(code.app, histories=3, steps_max=20))


def test_a_quarantine_and_its_end(code):
    fold = Folded(code.app)
    venue, venues = fold.at(code.Venue, "v"), fold.app.actor_type(code.Venue)
    venue.offer("a", 100, 5)
    quarantine = Quarantine(1, 0, "A110", "Venue.buy", "differs")
    record = QuarantineRecord(venues.id, venues.encode_key("v"), quarantine)
    fold.apply(EntryKind.QUARANTINE, record.encode())
    with pytest.raises(Quarantined):
        venue.buy(1)
    assert fold.ask_system(ReleaseActor(venues.id, venues.encode_key("v"), 1, False)).changed
    assert venue.buy(5) == 500
    assert not fold.actor(code.Venue, "v").book.orders
    fold.check_replay(every=1)
