"""Orders over FIX, each answered with a report, compared with an acceptor that uses QuickFIX.

    python -m leftfold.tools.benchmarks.fix [--orders N] [--in-flight N] [--runs N] [--dir DIR]

One counterparty, the *member*, sends prebuilt orders over one connection, first one at a time and
then many at once. leftfold is one replica and one acceptor, and syncs before each execution report.
QuickFIX runs twice: with its file store as shipped, which never syncs, and with a sync before each
report. Neither system uses a data dictionary.
"""

import contextlib
import socket
import tempfile
import time
from collections.abc import Generator
from pathlib import Path
from statistics import median, quantiles
from typing import Annotated, Any

from attrs import define, field

from ...actors.clock.instants import datetime_of
from ...actors.fix.values import write_timestamp
from ...runtime.errors import OperatorError
from ...runtime.fix.wire import frame
from ...runtime.supervisor.status_record import read_status
from ..replicas.child_process import Child
from ..replicas.sidecar import Sidecar
from .measure.report import Directory, Flag, program
from .rivals import quickfix

APP = f"{__package__}.load.fix_app:app"
VENUE, MEMBER = "VENUE", "BANK"
OURS, UNSYNCED, SYNCED = "leftfold", "QuickFIX, no sync", "QuickFIX, synced"
ORDER = "11={}\x0155=EUR/USD\x0154=1\x0160={}\x0138=1000000\x0140=2\x0144=1.08505\x01"
"""A limit order to buy 1,000,000 EUR/USD, with blanks for its ClOrdID and its TransactTime."""
REPORT = b"\x01150=F\x01"
"""ExecType=Trade, which occurs once in each report."""
PATIENCE_S = 60.0


@define(eq=False)
class Load:
    """A member that only counts its reports."""

    connection: socket.socket
    _number: int = field(default=1, init=False)
    """The sequence number of the last message that was built."""
    _tail: bytes = field(default=b"", init=False)
    """The last bytes that were read, since REPORT may be split between two reads."""

    def log_on(self) -> None:
        """Send a Logon (A) without encryption and with heartbeats of 600 s, and await its reply."""
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.sendall(frame("A", 1, MEMBER, VENUE, time.time_ns(), "98=0\x01108=600\x01"))
        self._read()

    def _orders(self, count: int) -> list[bytes]:
        """Build the next `count` orders. FIX calls that message NewOrderSingle (D)."""
        now_ns, numbers = time.time_ns(), range(self._number + 1, self._number + 1 + count)
        self._number += count
        now = write_timestamp(datetime_of(now_ns))
        return [
            frame("D", number, MEMBER, VENUE, now_ns, ORDER.format(number, now))
            for number in numbers
        ]

    def _read(self) -> int:
        """Wait for bytes, and return how many reports they hold."""
        if not (received := self.connection.recv(1 << 20)):
            raise OperatorError("The acceptor has closed the connection: try fewer --orders.")
        data = self._tail + received
        self._tail = data[1 - len(REPORT) :]
        return data.count(REPORT)

    def round_trips_us(self, count: int) -> list[float]:
        """Send orders one at a time, and return how long each has waited for its report."""
        times_us: list[float] = []
        for order in self._orders(count):
            began_ns = time.perf_counter_ns()
            self.connection.sendall(order)
            while not self._read():
                pass
            times_us.append((time.perf_counter_ns() - began_ns) / 1e3)
        return times_us

    def rate_per_s(self, count: int, in_flight: int) -> float:
        """Send orders with up to `in_flight` unanswered, and return the reports per second."""
        orders, sent, answered = self._orders(count), 0, 0
        began_s = time.perf_counter()
        while answered < count:
            self.connection.sendall(b"".join(orders[sent : answered + in_flight]))
            sent = answered + in_flight
            answered += self._read()
        return count / (time.perf_counter() - began_s)


@contextlib.contextmanager
def _leftfold(directory: Path) -> Generator[tuple[int, dict[str, int]]]:
    """Run a replica and an acceptor. Yields the acceptor's port, and the pid of each process."""
    child = Child(APP, directory)
    try:
        child.start()
        options = ("--connect", f"127.0.0.1:{child.port}", "--port", "0", "--rate", "1000000")
        with Sidecar(["fix", APP, "--comp-id", VENUE, *options]) as acceptor:
            port = acceptor.wait_until_ready()["address"][1]
            yield port, {"acceptor": acceptor.pid, **read_status(directory)["pids"]}
    finally:
        child.kill()


def _cpu_ns(pid: int) -> int:
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])


def run(
    orders: int = 50_000,
    singles: Annotated[int, Flag("orders that are sent one at a time")] = 2_000,
    in_flight: int = 500,
    runs: int = 3,
    directory: Directory = None,
) -> dict[str, Any]:
    """Run the benchmark. Return the round trips and the rate of each acceptor in each run, and
    leftfold's CPU time per order."""
    with contextlib.ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        scratch = Path(stack.enter_context(temporary))
        port, pids = stack.enter_context(_leftfold(scratch / "replica"))
        ports = {OURS: port}
        if rival := quickfix.build(scratch):
            for name, folder in ((UNSYNCED, "unsynced"), (SYNCED, "synced")):
                server = quickfix.acceptor(
                    rival, scratch / folder, VENUE, MEMBER, syncs=name == SYNCED
                )
                ports[name] = stack.enter_context(server)
        loads = {
            name: Load(
                stack.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S))
            )
            for name, port in ports.items()
        }
        results: dict[str, list[dict[str, float]]] = {name: [] for name in loads}
        cpu_us = dict.fromkeys(pids, 0.0)
        for load in loads.values():
            load.log_on()
        for _ in range(runs):
            for name, load in loads.items():
                times_us = load.round_trips_us(singles)
                before = {process: _cpu_ns(pid) for process, pid in pids.items()}
                rate = load.rate_per_s(orders, in_flight)
                if name == OURS:
                    for process, pid in pids.items():
                        cpu_us[process] += (_cpu_ns(pid) - before[process]) / 1e3 / orders / runs
                p50, p99 = median(times_us), quantiles(times_us, n=100, method="inclusive")[-1]
                results[name].append({"p50_us": p50, "p99_us": p99, "orders_per_s": rate})
        return {"in_flight": in_flight, "acceptors": results, "cpu_us_per_order": cpu_us}


def show(results: dict[str, Any]) -> None:
    """Print the medians."""
    medians = {
        name: {key: median(each[key] for each in runs) for key in runs[0]}
        for name, runs in results["acceptors"].items()
    }
    print(f"{'':20}{'one in flight: p50':>20}{'p99':>11}{results['in_flight']:>12} in flight")
    for name, row in medians.items():
        p50, p99, rate = row.values()
        print(f"{name:20}{p50:17,.0f} µs{p99:8,.0f} µs{rate:19,.0f} /s")
    if SYNCED in medians:
        ratio = medians[OURS]["orders_per_s"] / medians[SYNCED]["orders_per_s"]
        print(f"{OURS} / {SYNCED}: {ratio:.2f}")
    else:
        print("QuickFIX is not installed: it needs g++ and libquickfix-dev.")
    spent = (f"{name} {us:.0f}" for name, us in results["cpu_us_per_order"].items() if us >= 0.5)
    print(f"CPU time of {OURS} for an order, in µs: {', '.join(spent)}")


main = program(run, show)

if __name__ == "__main__":
    main()
