"""The mirror: its first load against PostgreSQL's COPY, its lag, and what it costs beside a replica.

    python -m leftfold.tools.benchmarks.mirror [--accounts N] [--rate N...] [--seconds S] [--json]

The *mirror* is a process that follows a replica's log, and copies the state into PostgreSQL.

The replica, the mirror, PostgreSQL with default settings and the client share this machine. The
client sends transfers between random accounts at each rate, first without a mirror and then with
one. The lag is the age of the last entry in the tables, as a reader sees it twenty times a second.
"""

import asyncio
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from attrs import frozen

from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from ..mirror.session import Session
from ..mirror.target import Target
from ..mirror.writer import read_position
from ..replicas.child_process import Child, tied_to_parent
from .load import plain_bank_app
from .load.plain_bank_app import Account
from .measure.cpu_time import tree_cpu_ns
from .measure.report import Flag, program
from .rivals import postgresql_bank
from .rivals.postgresql_copy import copy_cost, server_pid

OPENING_CENTS = 1_000_000
BATCHES_PER_S = 50
SAMPLE_S = 0.05
PREPARED_TRANSFERS_MAX = 300_000
LAG = "SELECT extract(epoch FROM clock_timestamp() - log_time)::float FROM leftfold._mirror"


@frozen
class Bench:
    """A replica with its accounts, and an empty database."""

    url: str
    replica: Child
    client: BlockingClient
    session: Session
    names: list[str]

    @contextmanager
    def mirror(self) -> Generator[subprocess.Popen[str]]:
        """Run a mirror that has loaded the state, but writes nothing until `take_over`. Only the
        holder of a lock in the database may write, and the benchmark takes that lock first."""
        while not self.session.try_lock():  # The previous mirror's lock is not yet released.
            time.sleep(SAMPLE_S)
        where = "--to", self.url, "--dir", str(self.replica.directory)
        command = [sys.executable, "-P", "-m", "leftfold.tools", "mirror", "Account", *where]
        with subprocess.Popen(tied_to_parent(command), stdout=subprocess.PIPE, text=True) as mirror:
            try:
                wait_for_line(mirror, "Standing by")
                yield mirror
            finally:
                mirror.terminate()

    def take_over(self, mirror: subprocess.Popen[str]) -> None:
        """Let the mirror write, and wait for its first batch."""
        self.session.unlock()
        wait_for_line(mirror, "Mirroring")

    def first_load(self) -> dict[str, float]:
        """Measure the CPU time of the mirror and of PostgreSQL for writing the whole state, and the
        CPU time of a COPY of the same rows."""
        server = server_pid(self.url)
        with self.mirror() as mirror:
            mirror_before_ns, server_before_ns = tree_cpu_ns(mirror.pid), tree_cpu_ns(server)
            self.take_over(mirror)
            mirror_ns = tree_cpu_ns(mirror.pid) - mirror_before_ns
            server_ns = tree_cpu_ns(server) - server_before_ns
            memory = self.memory(mirror)
        lines = (f"{name}\t{OPENING_CENTS}" for name in self.names)
        copy = copy_cost(self.url, "key text PRIMARY KEY, cents numeric(1000,0)", lines)
        return {
            "mirror_s": mirror_ns / 1e9,
            "server_s": server_ns / 1e9,
            "copy_s": copy.cpu_s,
        } | memory

    def memory(self, mirror: subprocess.Popen[str]) -> dict[str, float]:
        """Return the peak resident memory of the mirror and of the logic process."""
        return {"mirror_mib": peak_mib(mirror.pid), "logic_mib": peak_mib(self._logic_pid)}

    def under_load(self, rate: int, seconds: float) -> dict[str, Any]:
        """Measure the replica's cost without a mirror and with one, and the mirror's lag."""
        count = min(PREPARED_TRANSFERS_MAX, int(rate * seconds))
        payers, payees = (random.choices(self.names, k=count) for _ in range(2))
        transfers = [(a, Account.transfer(b, 1)) for a, b in zip(payers, payees, strict=True)]
        alone = self._send(transfers, rate, seconds)
        lags_s: list[float] = []
        with self.mirror() as mirror, ThreadPoolExecutor(1) as pool:
            self.take_over(mirror)
            before = read_position(self.session)
            sending = pool.submit(self._send, transfers, rate, seconds)
            while not sending.done():
                time.sleep(SAMPLE_S)
                position = read_position(self.session)
                # Until the first transfer arrives, the last entry's age is only idle time.
                if position and before and position.index != before.index:
                    lags_s.append(self.session.value(LAG))
            total = self.session.value("SELECT sum(cents) FROM leftfold.account")
            assert total == OPENING_CENTS * len(self.names)
            # Without a sample, no transfer has reached the tables, so the lag is the whole run.
            lag = {"lag_s": median(lags_s or [seconds]), "lag_max_s": max(lags_s or [seconds])}
            return {"alone": alone, "mirrored": sending.result()} | lag | self.memory(mirror)

    def _send(self, transfers: list[Any], rate: int, seconds: float) -> dict[str, float]:
        """Send batches at this rate. Returns the rate reached, and the CPU time per transfer."""
        size, batches = max(1, rate // BATCHES_PER_S), int(seconds * BATCHES_PER_S)
        pending, replica = cycle(transfers), self.replica.process.pid
        began_s, cpu_ns = time.monotonic(), tree_cpu_ns(replica)
        for number in range(batches):
            time.sleep(max(0.0, began_s + number / BATCHES_PER_S - time.monotonic()))
            self.client.ask_many(list(islice(pending, size)))
        return {
            "per_s": size * batches / (time.monotonic() - began_s),
            "replica_ns": (tree_cpu_ns(replica) - cpu_ns) / (size * batches),
        }

    @property
    def _logic_pid(self) -> int:
        return read_status(self.replica.directory)["pids"]["logic"]


def wait_for_line(mirror: subprocess.Popen[str], words: str) -> None:
    """Read the mirror's output up to these words."""
    assert mirror.stdout is not None
    if not any(words in line for line in mirror.stdout):
        raise OperatorError("The mirror has exited.")


def peak_mib(pid: int) -> float:
    """Return the most memory that a process has had resident."""
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def run(
    accounts: int = 200_000,
    rates: Annotated[Sequence[int], Flag("transfers a second", "--rate")] = (10_000, 100_000),
    seconds: Annotated[float, Flag("of each load; 0 measures only the first load")] = 15.0,
    more_accounts: Annotated[int, Flag("for a second first load; 0 for none")] = 2_000_000,
) -> dict[str, Any]:
    """Return the cost of the first load by the number of accounts, and the results by rate."""
    if missing := postgresql_bank.missing():
        raise OperatorError(f"This benchmark needs PostgreSQL: {missing}")
    results: dict[str, Any] = {"first_load": {}, "rates": {}}

    def measure(url: str, count: int) -> None:
        with _bench(url, count) as bench:
            results["first_load"][count] = bench.first_load()
            if count == accounts and seconds:  # With `more_accounts`, only the first load counts.
                for rate in rates:
                    results["rates"][rate] = bench.under_load(rate, seconds)

    async def measure_all() -> None:
        for count in filter(None, (accounts, more_accounts)):
            async with postgresql_bank.empty_database(None) as (url, _):
                await asyncio.to_thread(measure, url, count)

    asyncio.run(measure_all())
    return results


@contextmanager
def _bench(url: str, accounts: int) -> Generator[Bench]:
    names = [f"account-{number}" for number in range(accounts)]
    session = Session.open(Target.parse(url, "leftfold"))
    session.run("SET idle_session_timeout = 0")
    with session.connection, tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        replica = Child(f"{plain_bank_app.__name__}:app", Path(scratch) / "replica")
        try:
            replica.start()
            with BlockingClient("127.0.0.1", replica.port) as client:
                opening: Any = Account.deposit(OPENING_CENTS)
                client.ask_many((name, opening) for name in names)
                yield Bench(url, replica, client, session, names)
        finally:
            replica.kill()


def show(results: dict[str, Any]) -> None:
    """Print each measurement with its ratio."""
    for count, load in results["first_load"].items():
        ratio = (load["mirror_s"] + load["server_s"]) / load["copy_s"]
        print(
            f"first load of {count:,} accounts: {load['mirror_s']:.2f} s of CPU time in the mirror "
            f"and {load['server_s']:.2f} s in PostgreSQL, {ratio:.2f} times COPY's "
            f"{load['copy_s']:.2f} s\n  {_memory_text(load)}"
        )
    for rate, result in results["rates"].items():
        alone, mirrored = result["alone"]["replica_ns"], result["mirrored"]["replica_ns"]
        print(
            f"{rate:,} transfers a second, of which {result['mirrored']['per_s']:,.0f} were sent: "
            f"lag {result['lag_s']:.2f} s at the median, {result['lag_max_s']:.2f} s at most\n"
            f"  the replica's CPU time for each: {mirrored:,.0f} ns, {mirrored / alone:.2f} times "
            f"that without a mirror\n  {_memory_text(result)}"
        )


def _memory_text(result: dict[str, Any]) -> str:
    own, logic = result["mirror_mib"], result["logic_mib"]
    return f"memory: {own:,.0f} MiB, {own / logic:.2f} times the logic process's"


main = program(run, show)

if __name__ == "__main__":
    main()
