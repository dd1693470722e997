"""What plain actors, indexes, the undo log and deletion cost inside the machine.

    python -m leftfold.tools.benchmarks.plain [--actors N] [--commands N] [--lifetimes N] [--json]

The variants of a comparison apply their entries alternately, so that noise hits all of them. A result
is the median CPU time per command over the entries. Garbage collection is off, as it is in a replica.
"""

import gc
import statistics
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from random import Random
from typing import Any, cast

from rich.console import Console
from rich.table import Table

from ...actors import Actor, App, Index, command, query
from ...actors.protocol.slot_layout import EntryKind, pack_command, padded
from ...actors.schema.routes import NO_KEY
from ...actors.testing import SESSION, Folded
from .load import bank_app as classic
from .load import plain_bank_app as plain
from .measure.memory_use import resident_bytes
from .measure.report import machine, program

ENTRY_COMMANDS = 250
SMALL = 1_000
Request = tuple[str, object]
TITLES = {
    "deposit_classic": "deposit, message classes",
    "deposit_plain": "deposit, plain method",
    "transfer_classic": "transfer with send and an event, message classes",
    "transfer_plain_send": "transfer with send and an event, plain methods",
    "transfer_plain": "transfer with a call and an event, plain methods",
    "write_unindexed": "deposit among all actors, no index",
    "write_indexed": "deposit among all actors, ordered index",
    "containers_small": "write to a list and a dict of 1,000 items",
    "containers_large": "the same with as many items as actors",
    "lookup": "query by an indexed value",
    "top_ten": "query for the top ten",
    "latest_ten": "query for the latest ten of one market in 1,000, by a compound index",
    "count": "query for the number of bets in one market",
    "growth": "slowest entry while the actors are created",
}


class Driver:
    """Applies commands to an app's machine in full entries, as a loaded replica does."""

    def __init__(self, app: Any) -> None:
        self.fold = Folded(app, strict=False)
        self._request = 0

    def apply(self, requests: Iterable[Request]) -> float:
        """Apply one entry; returns the nanoseconds per command."""
        slots = [self._slot(key.encode(), command) for key, command in requests]
        fold, entry = self.fold, b"".join(slots)
        index, started_ns = fold.machine.state.index + 1, time.thread_time_ns()
        fold.machine.apply_entry(index, fold.time_ns, EntryKind.COMMANDS, entry)
        elapsed_ns = time.thread_time_ns() - started_ns
        assert not fold.machine.failures.counts, "a command of the benchmark failed"
        return elapsed_ns / len(slots)

    def apply_all(self, requests: Iterator[Request]) -> float:
        """Apply any number of commands; returns the nanoseconds of the slowest entry."""
        slowest_ns = 0.0
        while batch := list(islice(requests, ENTRY_COMMANDS)):
            slowest_ns = max(slowest_ns, self.apply(batch) * len(batch))
        return slowest_ns

    def _slot(self, key: bytes, command: object) -> bytes:
        id, body = self.fold.app.encode(command)
        self._request += 1
        return padded(pack_command(id, SESSION, self._request, 1, key, body))


def compare(commands: int, **variants: tuple[Driver, Callable[[], Request]]) -> dict[str, float]:
    """The median nanoseconds per command of each variant."""
    samples: dict[str, list[float]] = {name: [] for name in variants}
    for _ in range(max(1, commands // ENTRY_COMMANDS)):
        for name, (driver, request) in variants.items():
            samples[name].append(driver.apply(request() for _ in range(ENTRY_COMMANDS)))
    return {name: statistics.median(values) for name, values in samples.items()}


def measure_styles(commands: int, rng: Random) -> dict[str, float]:
    """The same bank in both styles."""
    old, new = Driver(classic.app), Driver(plain.app)
    old.apply_all((str(key), classic.Deposit(10**9)) for key in range(SMALL))
    new.apply_all((str(key), plain.Account.deposit(10**9)) for key in range(SMALL))

    def key() -> str:
        return str(rng.randrange(SMALL))

    return compare(
        commands,
        deposit_classic=(old, lambda: (key(), classic.Deposit(5))),
        deposit_plain=(new, lambda: (key(), plain.Account.deposit(5))),
        transfer_classic=(old, lambda: (key(), classic.Transfer(key(), 5))),
        transfer_plain_send=(new, lambda: (key(), plain.Account.transfer_by_send(key(), 5))),
        transfer_plain=(new, lambda: (key(), plain.Account.transfer(key(), 5))),
    )


def measure_large(actors: int, commands: int, rng: Random) -> dict[str, float]:
    """Writes and lookups among many actors, and writes to large containers."""
    driver = Driver(plain.app)
    growth_ns = max(
        driver.apply_all((str(key), deposit(rng.randrange(10**6))) for key in range(actors))
        for deposit in (plain.Account.deposit, plain.Ranked.deposit)
    )
    driver.apply([("small", plain.Holder.fill(SMALL)), ("large", plain.Holder.fill(actors))])

    def deposits(method: Callable[[int], object]) -> Callable[[], Request]:
        return lambda: (str(rng.randrange(actors)), method(rng.randrange(1, 10**4)))

    results = compare(
        commands,
        write_unindexed=(driver, deposits(plain.Account.deposit)),
        write_indexed=(driver, deposits(plain.Ranked.deposit)),
        containers_small=(driver, lambda: ("small", plain.Holder.write(rng.randrange(SMALL)))),
        containers_large=(driver, lambda: ("large", plain.Holder.write(rng.randrange(actors)))),
    )
    queries: dict[str, list[Any]] = {
        "lookup": [plain.with_balance(rng.randrange(10**6)) for _ in range(200)],
        "top_ten": [plain.top_ten()] * 200,
    }
    return results | time_queries(driver, queries) | {"growth": growth_ns}


def time_queries(driver: Driver, queries: dict[str, list[Any]]) -> dict[str, float]:
    """The mean time of each list's queries, from the request's bytes to the answer's."""
    fold, results = driver.fold, dict[str, float]()
    for name, messages in queries.items():
        fold.query(messages[0])  # It raises if such a query fails.
        slots = [fold.slot(NO_KEY, message) for message in messages]
        started_ns = time.thread_time_ns()
        for slot in slots:
            fold.machine.query(slot, fold.machine.state.index)
        results[name] = (time.thread_time_ns() - started_ns) / len(messages)
    return results


class Bet(Actor[str], indexes=[Index("market", "placed")]):
    """For `measure_compound`."""

    market: str = ""
    placed: int = 0

    @command
    def place(self, market: str, placed: int) -> None:
        """Create the bet."""
        self.market, self.placed = market, placed


@query
def latest_ten(market: str) -> list[str]:
    """The keys of a market's latest bets."""
    return [bet.key for bet in Bet.find(market=market, order_by="-placed", limit=10)]


@query
def bets_in(market: str) -> int:
    """The number of a market's bets."""
    return Bet.count(market=market)


def measure_compound(actors: int, rng: Random) -> dict[str, float]:
    """Lookups among the bets of many markets."""
    driver, markets = Driver(App(actors=[Bet])), [f"market {number}" for number in range(SMALL)]
    place = cast(Any, Bet.place)
    driver.apply_all((str(key), place(rng.choice(markets), key)) for key in range(actors))
    queries = {"latest_ten": [*map(latest_ten, markets)], "count": [*map(bets_in, markets)]}
    return time_queries(driver, queries)


def measure_lifetimes(count: int) -> list[int]:
    """Resident bytes after each tenth of `count` indexed actors was created and deleted again."""
    driver, resident = Driver(plain.app), list[int]()
    deposit, close, step = plain.Ranked.deposit(1), plain.Ranked.close(), max(1, count // 10)
    for first in range(0, count, step):
        keys = map(str, range(first, first + step))
        driver.apply_all((key, command) for key in keys for command in (deposit, close))
        assert driver.fold.machine.state.actors_count == 0
        resident.append(resident_bytes("self"))
    return resident


def run(
    actors: int = 1_000_000, commands: int = 50_000, lifetimes: int = 10_000_000
) -> dict[str, Any]:
    """All measurements."""
    rng = Random(1)
    gc.disable()
    try:
        resident = measure_lifetimes(lifetimes)
        cpu_ns = measure_styles(commands, rng) | measure_large(actors, commands, rng)
        cpu_ns |= measure_compound(actors, rng)
    finally:
        gc.enable()
    sizes = {"actors": actors, "lifetimes": lifetimes}
    return {"machine": machine(), **sizes, "cpu_ns": cpu_ns, "resident_bytes": resident}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    console, table = Console(), Table("CPU time", "µs")
    console.print(f"{results['actors']:,} actors; {results['machine']['cores']} cores")
    for name, title in TITLES.items():
        table.add_row(title, f"{results['cpu_ns'][name] / 1e3:.2f}")
    console.print(table)
    first, *_, last = (size / 2**20 for size in results["resident_bytes"])
    console.print(
        f"{results['lifetimes']:,} actors created and deleted: "
        f"{first:.1f} MiB after a tenth, {last:.1f} MiB at the end"
    )


main = program(run, show)

if __name__ == "__main__":
    main()
