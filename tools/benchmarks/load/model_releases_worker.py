"""The process of the benchmark `model_releases`: it runs one cluster, and prints its times as JSON.

It runs in a directory of its own. Its arguments are the name of a measurement and the number of orders.

Each measurement edits the text of APP, and releases the result as a new build. A *probe* is a small
command that a client keeps sending, and its longest wait is the pause that users would see.
`attributes` measures each of CHANGES. `declared` and `shared` measure an upcaster, on orders that
are declared records, and on plain objects that share one venue. An *upcaster* is a function of the
new build that converts stored objects.

`Probed` (grown_worker.py) runs the replicas and the probe. It keeps the times of the probe's
replies in `answers`, and the two numbers of the last reply in `build` and `reminded`. The first
number tells which build has answered: it is 0 in APP, and the release edits it to 1.
"""

import json
import sys
from collections.abc import Callable
from functools import partial

from ....runtime.errors import OperatorError
from ....runtime.protocol.slots import CONTROL_SNAPSHOT
from ...replicas.admin_client import AdminClient
from ...replicas.local_cluster import consensus_counters, kill, leader_of
from ..measure.cpu_time import tree_cpu_ns
from ..millions import wait_out_snapshot
from .grown_worker import Probed

APP = """
from dataclasses import dataclass
from leftfold import *

class Venue:
    def __init__(self, name):
        self.name = name

class Order:
    note = 0

    def __init__(self, number, size, venue):
        self.number = number
        self.size = size
        self.venue = venue
        self.note = number

class Market(Actor[int]):
    orders: dict = {}
    # upcaster

    @command
    def fill(self, count: int) -> None:
        venue = self.orders[0].venue if self.orders else Venue("east")
        for number in range(len(self.orders), len(self.orders) + count):
            self.orders[number] = Order(number, 5, venue)

class Probe(Actor[str]):
    last_index: int = 0

    @command
    def look(self) -> tuple[int, int]:
        self.last_index = self.context.position[0]
        return 0, self.last_index

app = App(actors=[Market, Probe], name="orders", scratch=[])
"""
UPCASTER = """
    @upcast(from_version=0, of=Order)
    @staticmethod
    def with_new_venue(order):
        return order | {"venue": Venue(order["venue"].name.upper())}
"""
Edits = list[tuple[str, str]]
"""Replacements in the text of APP, as (old, new)."""
DECLARING: Edits = [
    ("class Venue:", "@dataclass\nclass Venue:\n    name: str"),
    ("class Order:", "@dataclass\nclass Order:\n    number: int\n    size: int\n    venue: Venue"),
    ("note = 0", "note: int = 0"),
    ("orders: dict", "orders: dict[int, Order]"),
    ("5, venue)", '5, Venue("east"))'),
]
"""The edits that turn the plain objects into declared records, each with its own venue."""
CHANGES: dict[str, Edits] = {
    "code": [],
    "add": [("note = 0", "note = 0\n    fee = 0")],
    "rename": [("note", "remark"), ("scratch=[]", 'scratch=[], renamed={"Order.note": "remark"}')],
    "drop": [
        ("note = 0", ""),
        ("self.note = number", ""),
        ("scratch=[]", 'scratch=[], removed=["Order.note"]'),
    ],
}
"""The releases that `attributes` measures: one that leaves `Order` as it is, and three that add,
rename or drop one of its attributes."""
UPCASTING: Edits = [("Actor[int]", "Actor[int], version=1"), ("# upcaster", UPCASTER)]
KEEPING_THE_INDEX = "self.last_index = self.context.position[0]", ""
"""With this edit, the probe replies with the index of its last command before the release."""
FILL_MAX, PROBE_S = 10_000, 0.01


class Orders(Probed):
    """Three replicas whose one market holds all orders."""

    def __init__(self, source: str) -> None:
        super().__init__(source, replicas=3, probe_s=PROBE_S)

    def fill(self, orders: int) -> None:
        """Create the orders, and have each replica write a snapshot of them."""
        for filled in range(0, orders, FILL_MAX):
            self.send(self.app.Market.fill(min(FILL_MAX, orders - filled)), range(1))
        for address in self.layout.addresses:
            self.until(partial(_begin_snapshot, address))
        self.wait_out_snapshots()

    def wait_out_snapshots(self) -> None:
        """Wait until no replica is writing a snapshot. Each writes one after a change of build."""
        for address in self.layout.addresses:
            with AdminClient(address) as client:
                wait_out_snapshot(client)

    def counter(self, id: int, name: str) -> int:
        """Read a counter of a replica's consensus process."""
        return consensus_counters(self.layout.replicas[id])[name]

    def leader(self) -> int:
        """Wait for a leader, and return its id."""
        self.until(lambda: leader_of(self.layout))
        return leader_of(self.layout)

    def kill_follower(self) -> int:
        """Kill a follower, and return its id."""
        id = max(self.layout.replicas.keys() - {self.leader()})
        kill(self.layout.replicas[id])
        self.members.members[id].close()
        return id

    def restart_ms(self, id: int) -> int:
        """Start a replica again, and return its CPU time until it has caught up."""
        goal = self.counter(self.leader(), "applied_index")
        started = self.members.start(id)
        self.until(lambda: started.ready and self.counter(id, "applied_index") >= goal)
        return round(tree_cpu_ns(started.process.pid) / 1e6)

    def release_and_return(self, edits: Edits, restart_ms: int) -> dict[str, int | None]:
        """Measure a release, its replay and its rollback.

        The replay's cost is that of restarting a follower that has to replay the release, minus
        `restart_ms`, the cost of an ordinary restart. It is None if the follower has finished its
        next snapshot too soon, as it may with few orders.
        """
        source = self.source
        self.restart_with([*edits, KEEPING_THE_INDEX], 1)
        first_answer = len(self.answers) - 1
        self.until(lambda: self.build == 1)
        # Kill a follower before it has a snapshot from after the release, so that its restart has
        # to replay the release.
        id = self.kill_follower()
        self.settle()
        release_ms = self.longest_wait_ms(first_answer)
        # For this app, `reminded` is the index of the last probe before the release.
        has_to_replay = self.counter(id, "snapshot_index") <= self.reminded
        replay_ms = self.restart_ms(id) - restart_ms
        self.wait_out_snapshots()
        self.measure("rollback", lambda: self.switch("--back", 0))
        self.wait_out_snapshots()
        self.source = source
        return {
            "release": release_ms,
            "rollback": self.waits_ms["rollback"],
            "replay": replay_ms if has_to_replay else None,
        }


def _begin_snapshot(address: tuple[str, int]) -> bool:
    """Have a replica begin a snapshot. Returns False if it is still writing an earlier one."""
    try:
        with AdminClient(address) as client:
            client.control(CONTROL_SNAPSHOT)
    except OperatorError as error:
        if "already being written" not in str(error):
            raise
        return False
    return True


def attributes(orders: int) -> dict[str, object]:
    """Return the milliseconds of a restore, and of each change with its replay and its rollback."""
    run = Orders(APP)
    with run.running():
        run.start_probing()
        # Restoring the orders costs what they add to a follower's restart.
        empty_ms = run.restart_ms(run.kill_follower())
        run.fill(orders)
        restart_ms = run.restart_ms(run.kill_follower())
        results: dict[str, object] = {"restore": restart_ms - empty_ms}
        print(f"restore: {results['restore']:,} ms", file=sys.stderr)
        for name, edits in CHANGES.items():
            results[name] = run.release_and_return(edits, restart_ms)
            print(f"{name}: {results[name]}", file=sys.stderr)
    return results


def upcaster(orders: int, edits: Edits) -> int:
    """Return the longest wait during a release with the upcaster, for the app with these edits.

    The new build is released and rolled back while the state is still empty. Both builds are then
    in the log, so the measured switch needs no restart.
    """
    source = APP
    for old, new in edits:
        source = source.replace(old, new)
    run = Orders(source)
    with run.running():
        run.start_probing()
        run.release(UPCASTING)
        run.switch("--back", 0)
        run.fill(orders)
        run.measure("release", lambda: run.switch("--now", 1))
    print(f"an upcaster: {run.waits_ms['release']:,} ms", file=sys.stderr)
    return run.waits_ms["release"]


MEASUREMENTS: dict[str, Callable[[int], object]] = {
    "attributes": attributes,
    "declared": partial(upcaster, edits=DECLARING),
    "shared": partial(upcaster, edits=[]),
}

if __name__ == "__main__":
    print(json.dumps(MEASUREMENTS[sys.argv[1]](int(sys.argv[2]))))
