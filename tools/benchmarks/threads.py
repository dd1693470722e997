"""Commands per second from threads that share a blocking client, or have one each.

    python -m leftfold.tools.benchmarks.threads [--threads N] [--commands N] [--runs N] [--json]

Each thread waits for its reply before it sends the next command. The two variants alternate on one
replica.
"""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

from ...actors.ledger import Deposit
from ...runtime.client import BlockingClient
from ..replicas.child_process import Child
from .measure.report import machine, program
from .replica import LEDGER_APP


def measure(port: int, clients: int, threads: int, commands: int) -> float:
    """Commands per second when each thread sends `commands` of them."""
    with ExitStack() as stack, ThreadPoolExecutor(threads) as pool:
        opened = [stack.enter_context(BlockingClient("127.0.0.1", port)) for _ in range(clients)]

        def send(thread: int) -> None:
            for _ in range(commands):
                opened[thread % clients].ask("bank", Deposit(str(thread), 1))

        began_s = time.perf_counter()
        list(pool.map(send, range(threads)))
        return threads * commands / (time.perf_counter() - began_s)


def run(threads: int = 8, commands: int = 500, runs: int = 5) -> dict[str, Any]:
    """The rates of each run."""
    rates: dict[str, list[float]] = {"shared": [], "own": []}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as scratch:
        child = Child(LEDGER_APP, Path(scratch) / "ledger")
        child.start()
        try:
            for _ in range(runs):
                rates["shared"].append(measure(child.port, 1, threads, commands))
                rates["own"].append(measure(child.port, threads, threads, commands))
        finally:
            child.kill()
    return {"machine": machine(), "threads": threads, **rates}


def show(results: dict[str, Any]) -> None:
    """Print the medians."""
    print(
        f"{results['threads']} threads: {median(results['shared']):,.0f} commands a second with "
        f"one client, {median(results['own']):,.0f} with one each"
    )


main = program(run, show)

if __name__ == "__main__":
    main()
