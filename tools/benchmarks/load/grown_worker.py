"""The process of the benchmark `grown`: it runs the steps, and prints the longest waits as JSON.

It runs as a script, on whichever release PYTHONPATH names, in a directory of its own. Its arguments
are the number of accounts, and the steps.

A thread *probes* the cluster: it keeps sending a command to the actor `Probe`, and notes when each
is answered. A step's result is the longest gap between two answers. A release is made by editing
the text of APP and restarting the replicas. Each release also raises the number that `Probe.look`
returns first, which tells the probe which build has answered.
"""

import importlib
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

from leftfold import BlockingClient
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT
from leftfold.runtime.replica.shared_memory import remove_leftovers
from leftfold.tools.replicas.find_leader import ask
from leftfold.tools.replicas.local_cluster import Layout, Members, consensus_counters, leader_of

APP = """
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from leftfold import *

YEAR = timedelta(days=365)

@effect
class Mail(Effect[str]):
    to: str

class Account(Actor[int]):
    email: str | None = index(None, unique=True)
    cents: int = index(0, ordered=True)
    city: str = ""
    idle: int = 0
    # fields

    @command
    def visit(self, due_ns: int = 0) -> None:
        self.email = f"user{self.key}@example.com"
        self.cents += self.key % 1000
        if self.idle:
            self.context.cancel_timer(self.idle)
        if due_ns:
            self.idle = self.context.set_timer(Account.remind(), at_ns=due_ns)
        else:
            self.idle = self.context.set_timer(Account.remind(), after=YEAR)

    @command
    def write(self) -> None:
        self.context.start(Mail(self.email or ""))

    @command
    def leave(self) -> None:
        self.context.delete()

    @timer
    def remind(self) -> None:
        self.idle = self.context.set_timer(Account.remind(), after=YEAR)
        Probe.at("p").reminded += 1

    @on_result
    def written(self, mail: Mail, result: str | GaveUp) -> None: ...

class Size(Enum):
    SMALL = "small"
    LARGE = "large"

@dataclass
class Line:
    size: Size
    price: Decimal

class Cart(Actor[int]):
    lines: list[Line] = []

    @command
    def fill(self) -> None:
        self.lines = [Line(size, Decimal(self.key) / 100) for size in Size]

class Probe(Actor[str]):
    reminded: int = 0

    @command
    def look(self) -> tuple[int, int]:
        return 0, self.reminded  # build

# functions
app = App(actors=[Account, Cart, Probe], name="grown")
"""
UPCASTER = """points: int = 0

    @upcast(from_version=0)
    @staticmethod
    def with_points(fields: Fields) -> Fields:
        return {**fields, "points": fields["cents"] // 100}
"""
MIGRATION = """@migration
def fill_in_cities() -> None:
    for account in Account.all():
        account.city = f"city {account.key % 100}"
"""
RELEASES: dict[str, list[tuple[str, str]]] = {
    "code": [],
    "index": [('city: str = ""', 'city: str = index("")')],
    "upcaster": [("Account(Actor[int])", "Account(Actor[int], version=1)"), ("# fields", UPCASTER)],
    "migration": [("# functions", MIGRATION)],
}
"""The edits of APP for each release, as (old text, new text)."""
USUAL_TIMERS_MAX = 1_000_000
"""The most timers that an app has by default. A run that comes near it raises the limit."""
BATCH = 500
PROBE_S = 0.002
"""The pause between two probes."""
SETTLE_PROBES = 200
"""A measurement goes on for this many probes after its action has returned."""
PATIENCE_S = 900
"""The longest wait for anything."""


class Probed:
    """The replicas of an app with the actor `Probe`, and a client that notes when it is answered."""

    def __init__(self, source: str, replicas: int, probe_s: float = PROBE_S) -> None:
        self.probe_s = probe_s
        self.source = source
        Path("grown_app.py").write_text(self.source)
        sys.path.insert(0, "")
        self.app: Any = importlib.import_module("grown_app")
        self.layout: Any = Layout.bootstrap(
            Path("cluster").absolute(), "grown_app:app", replicas, 0
        )
        self.members: Any = Members(self.layout)
        self.addresses = ",".join(f"{host}:{port}" for host, port in self.layout.addresses)
        self.answers: list[float] = []
        """When each probe was answered, by the monotonic clock."""
        # The probe's last answer: the number of the active build, and how many timers have fired.
        self.build = self.reminded = 0
        self.waits_ms: dict[str, int] = {}
        """The result of each step, by its name."""

    @contextmanager
    def running(self) -> Generator[None]:
        """Run the replicas for the duration of this block."""
        try:
            for id in self.layout.replicas:
                self.members.start(id)
            self.members.wait_ready()
            yield
        finally:
            self.members.kill()
            for replica in self.layout.replicas.values():
                remove_leftovers(replica.directory)

    def until(self, condition: Callable[[], object]) -> None:
        """Wait, and read the replicas' output meanwhile."""
        deadline_s = time.monotonic() + PATIENCE_S
        while not condition():
            for id, event in self.members.wait(0.02):
                if event["event"] in ("failed", "parked"):
                    sys.exit(f"Replica {id} has failed: {event['error']}")
            if time.monotonic() > deadline_s:
                sys.exit(f"A step has not ended within {PATIENCE_S} s.")

    def start_probing(self) -> None:
        """Start to send a command every few milliseconds."""
        threading.Thread(target=self._probe, daemon=True).start()
        self.until(lambda: self.answers)

    def _probe(self) -> None:
        with BlockingClient.connect(self.addresses, deadline_s=PATIENCE_S) as client:
            while True:
                self.build, self.reminded = client.at(self.app.Probe, "p").look()
                self.answers.append(time.monotonic())
                time.sleep(self.probe_s)

    def send(self, command: Any, keys: range) -> None:
        """Send a command to these actors."""
        with BlockingClient.connect(self.addresses, deadline_s=PATIENCE_S) as client:
            for at in range(0, len(keys), BATCH):
                for reply in client.ask_many((key, command) for key in keys[at : at + BATCH]):
                    assert not isinstance(reply, Exception), reply

    def measure(self, name: str, action: Callable[[], object]) -> None:
        """Note the longest time without an answer, until shortly after the action."""
        first = len(self.answers) - 1
        action()
        self.settle()
        self.waits_ms[name] = self.longest_wait_ms(first)

    def longest_wait_ms(self, first: int) -> int:
        """Return the longest time without an answer, since the answer with this number."""
        return round(
            1e3 * max(later - earlier for earlier, later in pairwise(self.answers[first:]))
        )

    def settle(self) -> None:
        """Wait for the work that follows an action, such as collecting its garbage."""
        last = len(self.answers) + SETTLE_PROBES
        self.until(lambda: len(self.answers) > last)

    def snapshot(self) -> None:
        """Have the leader begin a snapshot, unless it is writing one anyway."""
        leader = self.layout.replicas[leader_of(self.layout)]
        try:
            ask((leader.host, leader.port), CONTROL_SNAPSHOT)
        except Exception as error:
            if "already being written" not in str(error):
                raise

    def roll_back(self) -> None:
        """Roll the last release back, and then return to it, so that later ones can build on it."""
        build = self.build
        self.switch("--back", build - 1)
        self.switch("--now", build)

    def switch(self, flag: str, build: int) -> None:
        """Run `leftfold upgrade` with this flag, and wait until that build answers."""
        command = [sys.executable, "-P", "-m", "leftfold.tools", "upgrade", "--dir", "cluster"]
        with Path("upgrade.log").open("w+") as output:
            with subprocess.Popen([*command, flag], stdout=output, stderr=output) as process:
                self.until(lambda: process.poll() is not None)
            if process.returncode:
                output.seek(0)
                sys.exit(f"`leftfold upgrade {flag}` has failed:\n{output.read()}")
        self.until(lambda: self.build == build)

    def release(self, changes: list[tuple[str, str]]) -> None:
        """Restart the replicas with these changes, and wait until the new build answers."""
        build = self.build + 1
        self.restart_with(changes, build)
        self.until(lambda: self.build == build)

    def restart_with(self, changes: list[tuple[str, str]], build: int) -> None:
        """Make a rolling restart, in which the leader comes last and hands over first."""
        renumbering = f"return {build - 1}, self", f"return {build}, self"  # In `Probe.look`.
        for old, new in [*changes, renumbering]:
            self.source = self.source.replace(old, new)
        self.source += "\n"  # With the same size and time, Python would use the old bytecode.
        Path("grown_app.py").write_text(self.source)
        self.until(lambda: leader_of(self.layout))
        leader = leader_of(self.layout)
        # False sorts before True, which puts the leader last.
        for id in sorted(self.layout.replicas, key=lambda id: id == leader):
            stopped = self.members.members[id]
            stopped.process.terminate()
            self.until(lambda stopped=stopped: not stopped.alive)
            stopped.close()
            began_s, started = time.monotonic(), self.members.start(id)
            self.until(lambda started=started: started.ready)
            self.waits_ms.setdefault("restart", round(1e3 * (time.monotonic() - began_s)))
            # Let the replica catch up with the leader before the next one stops.
            goal = consensus_counters(self.layout.replicas[leader_of(self.layout) or id])
            replica = self.layout.replicas[id]
            self.until(
                lambda replica=replica, goal=goal: (
                    consensus_counters(replica)["applied_index"] >= goal["applied_index"]
                )
            )


class Run(Probed):
    """Three replicas with the accounts."""

    def __init__(self, accounts: int) -> None:
        source = APP
        if 1.2 * accounts > USUAL_TIMERS_MAX:
            source = APP.replace('"grown"', f'"grown", timers_max={2 * accounts}')
        super().__init__(source, replicas=3)
        self.accounts = accounts

    def steps(self) -> Iterator[tuple[str, Callable[[], object]]]:
        """Yield the name and the action of each step, in order."""
        account, everyone = self.app.Account, range(self.accounts)
        tenth = everyone[: self.accounts // 10]
        yield "idle", lambda: time.sleep(1)
        yield "timers", lambda: [self.send(account.visit(), everyone) for _ in range(2)]
        yield "deletion", lambda: self.send(account.leave(), everyone[-1:])
        yield "churn", self.churn
        yield "due", self.fall_due
        yield "effects", lambda: self.send(account.write(), tenth)
        yield "snapshot", self.snapshot
        for name, changes in RELEASES.items():
            yield name, lambda changes=changes: self.release(changes)
            if name == "code":
                yield "rollback", self.roll_back

    def churn(self) -> None:
        """Delete half of the accounts and create them again, which leaves holes in every table."""
        half = range(0, self.accounts, 2)
        self.send(self.app.Account.leave(), half)
        self.send(self.app.Account.visit(), half)

    def fall_due(self) -> None:
        """Make all timers fall due in the same nanosecond, and wait until they have fired."""
        # Allow 20 µs for each account, so that the timers are set before they fall due.
        due_ns = time.time_ns() + 20_000 * self.accounts
        goal = self.reminded + self.accounts
        self.send(self.app.Account.visit(due_ns), range(self.accounts))
        self.until(lambda: self.reminded >= goal)


def main(accounts: int, names: list[str]) -> None:
    """Run these steps."""
    run = Run(accounts)
    with run.running():
        run.send(run.app.Account.visit(), range(accounts))
        run.send(run.app.Cart.fill(), range(accounts // 5))
        run.start_probing()
        for name, action in run.steps():
            if name in names:
                # Make a release to roll back first, outside of the measurement.
                if name == "rollback":
                    run.release([("idle: int = 0", 'idle: int = 0\n    note: str = ""')])
                run.measure(name, action)
                print(f"{name}: {run.waits_ms[name]:,} ms", file=sys.stderr)
        print(json.dumps(run.waits_ms))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
