"""Applies a workload to a user's copy of an app, on whichever release of leftfold it imports.

    python machine_worker.py WORKLOAD ACCOUNTS

It opens the accounts and prints the resident bytes per account. Then it applies one entry per line
of input, and prints the CPU nanoseconds per command. It uses only the previous release's API.
"""

import gc
import importlib
import os
import sys
import time
from collections.abc import Iterable, Iterator
from itertools import count, islice
from pathlib import Path
from random import Random
from typing import Any

ENTRY_COMMANDS = 500
CENTS = 10**9
RESTING_MIN = 500
Request = tuple[str, object]
Workload = tuple[Any, Iterator[Request], Iterator[Request]]
"""The app, the commands that fill it, and the endless commands that are timed."""


def deposits(rng: Random, accounts: int) -> Workload:
    """The README's bank: the cheapest command, where any overhead shows most."""
    bank = importlib.import_module("user_bank")
    opening = ((f"account {number}", bank.Deposit(CENTS)) for number in range(accounts))
    timed = ((f"account {rng.randrange(accounts)}", bank.Deposit(5)) for _ in count())
    return bank.app, opening, timed


def transfers(rng: Random, accounts: int) -> Workload:
    """The same bank: a transfer with a send and an event."""
    bank, (app, opening, _) = importlib.import_module("user_bank"), deposits(rng, accounts)
    return (
        app,
        opening,
        ((source, bank.Transfer(target, 5)) for source, target in _pairs(rng, accounts)),
    )


def ledger(rng: Random, accounts: int) -> Workload:
    """Transfers within one actor, which keeps the accounts in a Table."""
    app = importlib.import_module("user_ledger")
    opening = (("main", app.Deposit(f"account {number}", CENTS)) for number in range(accounts))
    return app.app, opening, (("main", app.Transfer(*pair, 5)) for pair in _pairs(rng, accounts))


def exchange(rng: Random, accounts: int) -> Workload:
    """Limit orders, a few of which trade, and cancellations of resting ones."""
    app = importlib.import_module("user_exchange")

    def orders() -> Iterator[Request]:
        resting: list[int] = []
        for id in count(1):
            if len(resting) > RESTING_MIN and rng.random() < 0.5:
                yield "main", app.Cancel(resting.pop(rng.randrange(len(resting))))
                continue
            side, distance = rng.choice(("buy", "sell")), rng.randrange(-1, 40)
            price = 1_000 + (-distance if side == "buy" else distance)
            if distance > 1:  # The others may trade, and cancelling them would then be rejected.
                resting.append(id)
            yield "main", app.Limit(id, side, price, rng.randrange(1, 100))

    flow = orders()
    return app.app, islice(flow, accounts), flow


def _pairs(rng: Random, accounts: int) -> Iterator[tuple[str, str]]:
    while True:
        source, target = rng.sample(range(accounts), 2)
        yield f"account {source}", f"account {target}"


class Driver:
    """Applies commands in full entries, as a loaded replica does."""

    def __init__(self, app: Any) -> None:
        self._layout = importlib.import_module("leftfold.actors.slot_layout")
        self._testing = importlib.import_module("leftfold.actors.testing")
        self._fold = self._testing.Folded(app, strict=False)
        self._requests = count(1)

    def apply(self, requests: Iterable[Request]) -> float:
        """Apply one entry; returns the CPU nanoseconds per command."""
        slots = [self._slot(key.encode(), command) for key, command in requests]
        machine, entry = self._fold.machine, b"".join(slots)
        index, kind = machine.state.index + 1, self._layout.EntryKind.COMMANDS
        started_ns = time.thread_time_ns()
        machine.apply_entry(index, self._fold.time_ns, kind, entry)
        elapsed_ns = time.thread_time_ns() - started_ns
        assert not machine.state.quarantined
        return elapsed_ns / len(slots)

    def _slot(self, key: bytes, command: object) -> bytes:
        layout, (id, body) = self._layout, self._fold.app.encode(command)
        head = (layout.COMMAND.size + len(key) + len(body), layout.SlotType.COMMAND, id)
        request = (self._testing.SESSION, next(self._requests), 1, len(key), 0)
        return layout.padded(layout.COMMAND.pack(*head, *request) + key + body)


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")


def main(name: str, accounts: int) -> None:
    """Serve the benchmark until its input ends."""
    workloads = {
        workload.__name__: workload for workload in (deposits, transfers, ledger, exchange)
    }
    app, opening, timed = workloads[name](Random(1), accounts)
    driver = Driver(app)
    gc.disable()  # As in a replica.
    before = _resident_bytes()
    while batch := list(islice(opening, ENTRY_COMMANDS)):
        driver.apply(batch)
    print((_resident_bytes() - before) / accounts, flush=True)
    for _ in sys.stdin:
        print(driver.apply(islice(timed, ENTRY_COMMANDS)), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
