"""Ten million actors on one replica, each with two indexes and a timer.

    python -m leftfold.tools.benchmarks.millions [--accounts N ...] [--seconds S] [--dir DIR] [--json]

The replica grows to each size in turn. These are measured at each size:

- the logic process's CPU time to open the last tenth of the accounts, and its memory;
- transfers between random accounts by their owners, also just after a snapshot has begun;
- a snapshot while the replica is idle;
- a restart from that snapshot after kill -9.

The *logic process* is the one of a replica's processes that holds the actors. It forks to write a
snapshot, and then takes a page fault for each shared page that it writes to.

Ten million accounts need about 7 GiB of memory, and more while a snapshot is written.
"""

import asyncio
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Awaitable, Sequence
from pathlib import Path
from random import randrange
from typing import Annotated, Any

import msgspec
from rich.table import Table

from ...runtime.client import BlockingClient, Client
from ...runtime.protocol.slots import CONTROL_SNAPSHOT, CONTROL_STATUS
from ...runtime.supervisor.status_record import read_status
from ...shm import Counters
from ..metrics.sample import cpu_of
from ..replicas.admin_client import AdminClient
from ..replicas.child_process import Child
from ..replicas.snapshot_request import take_snapshot
from ..terminal.console import stdout_console
from ..terminal.progress_bar import progress
from .load import millions_app
from .load.bank_client import closed_loop, succeeded
from .measure.memory_use import resident_bytes
from .measure.report import Directory, Flag, machine, program

APP: Any = millions_app  # Type checkers take its `leftfold` for another package.
HOST = "127.0.0.1"
SIZES = (1_000_000, 10_000_000)
ACCOUNTS_PER_COMMAND = 100
ACCOUNTS_PER_BATCH = 20_000
"""How many accounts are opened at once: so few that no log entry takes a second to apply."""
TASKS = 1_000
PATIENCE_S = 900
ROWS = {
    "bytes_per_account": ("memory for each account", "{:,.0f} bytes"),
    "opening_us": ("opening an account, in logic", "{:.1f} µs"),
    "transfer_us": ("a transfer, in logic", "{:.1f} µs"),
    "transfers_per_s": ("transfers from 1,000 tasks", "{:,.0f} a second"),
    "snapshot_transfer_us": ("a transfer as a snapshot begins, in logic", "{:.1f} µs"),
    "snapshot_transfers_per_s": ("transfers as a snapshot begins", "{:,.0f} a second"),
    "snapshot_faults": ("logic's page faults meanwhile", "{:,.0f}"),
    "snapshot_kernel_s": ("its time in the kernel meanwhile", "{:.2f} s"),
    "fork_ms": ("the pause of a fork", "{:,.0f} ms"),
    "snapshot_s": ("a snapshot", "{:.1f} s"),
    "snapshot_mib": ("its size", "{:,.0f} MiB"),
    "restart_s": ("a restart", "{:.1f} s"),
}


def _logic_pid(replica: Child) -> int:
    return read_status(replica.directory)["pids"]["logic"]


def _logic_us(replica: Child) -> float:
    return (cpu_of(_logic_pid(replica)) or 0) / 1e3


def _kernel_work(replica: Child) -> tuple[int, float]:
    """Return the logic process's minor page faults so far, and its seconds in the kernel. They are
    `minflt` and `stime` in proc(5)."""
    fields = Path(f"/proc/{_logic_pid(replica)}/stat").read_text().rpartition(")")[2].split()
    return int(fields[7]), int(fields[12]) / os.sysconf("SC_CLK_TCK")


def _open(replica: Child, first: int, end: int) -> None:
    with (
        BlockingClient(HOST, replica.port, deadline_s=PATIENCE_S) as client,
        progress("opening", end, "accounts") as advance,
    ):
        for start in range(first, end, ACCOUNTS_PER_BATCH):
            stop = min(start + ACCOUNTS_PER_BATCH, end)
            commands = (
                APP.open_accounts(at, min(at + ACCOUNTS_PER_COMMAND, stop))
                for at in range(start, stop, ACCOUNTS_PER_COMMAND)
            )
            succeeded(client.ask_many(commands))
            advance(stop)


async def _transfers(replica: Child, accounts: int, seconds: float) -> dict[str, float]:
    async with Client(HOST, replica.port, deadline_s=PATIENCE_S) as client:

        def transfer() -> Awaitable[Any]:
            payer = randrange(accounts)
            command = APP.Account.transfer(randrange(accounts), 1_000_000)
            return client.ask(payer, command, caller=str(payer))

        before_us = _logic_us(replica)
        results = await closed_loop(transfer, TASKS, seconds)
        cost_us = (_logic_us(replica) - before_us) / results["calls"]
    return {"transfer_us": cost_us, "transfers_per_s": results["per_s"]}


def wait_out_snapshot(client: AdminClient) -> None:
    """Wait until no snapshot is running. The replica may have begun one by itself."""
    while msgspec.json.decode(client.control(CONTROL_STATUS).body)["snapshot"]["running"]:
        time.sleep(0.1)


def _transfers_without_and_with_snapshot(
    replica: Child, accounts: int, seconds: float
) -> dict[str, float]:
    with AdminClient((HOST, replica.port)) as client:
        wait_out_snapshot(client)
        # The first snapshot is only a warm-up. A virtual machine gets its memory from the host when
        # it first touches it, and that cost should not be charged to a snapshot.
        client.control(CONTROL_SNAPSHOT)
        asyncio.run(_transfers(replica, accounts, seconds))
        wait_out_snapshot(client)
        without = asyncio.run(_transfers(replica, accounts, seconds))
        wait_out_snapshot(client)
        faults, kernel_s = _kernel_work(replica)
        client.control(CONTROL_SNAPSHOT)
        during = asyncio.run(_transfers(replica, accounts, seconds))
        later_faults, later_kernel_s = _kernel_work(replica)
    during |= {"faults": later_faults - faults, "kernel_s": later_kernel_s - kernel_s}
    return without | {f"snapshot_{name}": value for name, value in during.items()}


def _snapshot(replica: Child) -> dict[str, float]:
    with AdminClient((HOST, replica.port)) as client:
        wait_out_snapshot(client)
        with BlockingClient(HOST, replica.port, deadline_s=PATIENCE_S) as writer:
            # Without a new entry, the previous snapshot would be reused.
            writer.ask(APP.open_accounts(0, 0))
        taken = take_snapshot(client, replica.directory)
    fork_ns = Counters.read(replica.directory / "counters")["logic"].histograms["fork_ns"].max
    return {
        "fork_ms": fork_ns / 1e6,
        "snapshot_s": taken["seconds"],
        "snapshot_mib": taken["bytes"] / 2**20,
    }


def _grow_and_measure(
    replica: Child, already_open: int, accounts: int, seconds: float
) -> dict[str, float]:
    last_tenth = max(already_open, accounts * 9 // 10)
    _open(replica, already_open, last_tenth)
    before_us = _logic_us(replica)
    _open(replica, last_tenth, accounts)
    results = {
        "accounts": accounts,
        "opening_us": (_logic_us(replica) - before_us) / (accounts - last_tenth),
        "bytes_per_account": resident_bytes(str(_logic_pid(replica))) / accounts,
    }
    results |= _transfers_without_and_with_snapshot(replica, accounts, seconds)
    results |= _snapshot(replica)
    replica.kill()
    began_s = time.perf_counter()
    replica.start()
    return results | {"restart_s": time.perf_counter() - began_s}


def run(
    sizes: Annotated[Sequence[int], Flag("numbers of accounts", "--accounts")] = SIZES,
    seconds: Annotated[float, Flag("how long transfers are sent")] = 2.0,
    directory: Directory = None,
) -> dict[str, Any]:
    """Grow one replica through the sizes, and return the results at each."""
    rows: list[dict[str, float]] = []
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        shutil.copy(millions_app.__file__, scratch)
        replica = Child(
            "millions_app:app",
            Path(scratch, "replica"),
            PATIENCE_S,
            environment={"PYTHONPATH": scratch},
        )
        replica.start()
        try:
            already_open = 0
            for accounts in sorted(set(sizes)):
                print(f"Measuring {accounts:,} accounts.", file=sys.stderr)
                rows.append(_grow_and_measure(replica, already_open, accounts, seconds))
                already_open = accounts
        finally:
            replica.kill()
    return {"machine": machine(), "rows": rows}


def show(results: dict[str, Any]) -> None:
    """Print a column for each size."""
    rows = results["rows"]
    table = Table("accounts", *(f"{row['accounts']:,}" for row in rows), box=None)
    for name, (title, template) in ROWS.items():
        table.add_row(title, *(template.format(row[name]) for row in rows))
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
