"""Commands per second from threads that share a blocking client, or have one each.

    python -m leftfold.tools.benchmarks.threads [--threads N] [--commands N] [--runs N] [--json]

Each thread waits for its reply before it sends the next command. The two variants alternate on one
replica.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from statistics import median
from typing import Any

from ...runtime.client import BlockingClient
from .bank import bank_replica
from .load import plain_bank_app
from .measure.report import machine, program


def measure(port: int, clients: int, threads: int, commands: int) -> float:
    """Commands per second when each thread sends `commands` of them."""
    app: Any = plain_bank_app  # Type checkers take its `leftfold` for another package.
    with ExitStack() as stack, ThreadPoolExecutor(threads) as pool:
        opened = [stack.enter_context(BlockingClient("127.0.0.1", port)) for _ in range(clients)]

        def send(thread: int) -> None:
            for _ in range(commands):
                opened[thread % clients].ask(str(thread), app.Account.deposit(1))

        began_s = time.perf_counter()
        list(pool.map(send, range(threads)))
        return threads * commands / (time.perf_counter() - began_s)


def run(threads: int = 8, commands: int = 500, runs: int = 5) -> dict[str, Any]:
    """The rates of each run."""
    rates: dict[str, list[float]] = {"shared": [], "own": []}
    with bank_replica(None) as child:
        for _ in range(runs):
            rates["shared"].append(measure(child.port, 1, threads, commands))
            rates["own"].append(measure(child.port, threads, threads, commands))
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
