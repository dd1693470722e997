"""A snapshot's time and size, compared with pickle and Redis, and what its fork copies.

    python -m leftfold.tools.benchmarks.snapshot [--accounts N] [--runs N] [--fork] [--json]

The state is N accounts (a million by default), once in one ledger and once as an actor each. The
same state is pickled (protocol 5) and, where `redis-server` is installed, put into a Redis, as one
hash or as a key each.

With `--fork`, a forked child also writes each state, with and without `gc.freeze`. Batches of
commands then run without a snapshot, alongside a forked child, and interleaved with slices of
encoding (measure/snapshot_pauses.py).

Times are the median and minimum of the runs, in a process that already holds the state, with
garbage collection off.
"""

import gc
import pickle
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Annotated, Any

from attrs import asdict
from rich.console import Console
from rich.table import Table

from ...actors.ledger import Account, Deposit, Ledger, PayIn
from ...actors.ledger import app as ledger
from ...actors.machine.machine import Machine
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import NEWEST
from ...actors.table import Table as StateTable
from ...runtime.protocol.snapshot_file import Encoder
from .measure.fork_cost import HEADER, MIB, measure_fork
from .measure.report import Flag, machine, program
from .measure.snapshot_pauses import KINDS, Keyed, measure_pauses
from .rivals.redis_bgsave import RedisAbsent, measure_bgsave

LEVELS = (1, 3)
SHAPES = ("one ledger", "an actor each")
SEED = 1
BATCHES = 10_000
Results = dict[str, float]


def balances(count: int) -> Iterator[tuple[str, int]]:
    """Names and amounts of different lengths."""
    for number in range(count):
        yield f"account {number}", number * 7_919 % 1_000_003


def machine_of(shape: str, count: int) -> Machine:
    """A machine with this many accounts, at the newest cluster version."""
    machine = Machine(ledger, None, SEED)
    machine.name_build(BuildRecord("", NEWEST))
    state = machine.state
    if shape == SHAPES[0]:
        actor = ledger.actor_type(Ledger)
        state.actors[actor.id][b"ledger"] = Ledger(StateTable(balances(count)))
        state.actors_count = 1
    else:
        actor = ledger.actor_type(Account)
        accounts = ((name.encode(), Account(cents)) for name, cents in balances(count))
        state.actors[actor.id].update(accounts)
        state.actors_count = count
    return machine


def commands_of(shape: str, count: int) -> Callable[[Random], Keyed]:
    """A deposit into a random account."""

    def deposit(rng: Random) -> Keyed:
        name = f"account {rng.randrange(count)}"
        return (b"ledger", Deposit(name, 1)) if shape == SHAPES[0] else (name.encode(), PayIn(1))

    return deposit


def measure(shape: str, count: int) -> Results:
    """Measure one shape once."""
    machine = machine_of(shape, count)
    encode_s, _ = timed(lambda: list(machine.snapshot(verify=False)))
    verified_s, chunks = timed(lambda: list(machine.snapshot(verify=True)))
    results: Results = {
        "encode_s": encode_s,
        "encode_and_verify_s": verified_s,
        "content_bytes": sum(map(len, chunks)),
    }
    for level in LEVELS:
        compress_s, size = timed(lambda level=level: file_bytes(chunks, level))
        results[f"zstd_{level}_s"] = compress_s
        results[f"zstd_{level}_bytes"] = size
    results["restore_s"], restored = timed(lambda: Machine.restore(ledger, None, SEED, chunks))
    assert restored.state_digest() == machine.state_digest()
    del restored
    actors = machine.state.actors
    results["pickle_s"], pickled = timed(lambda: pickle.dumps(actors, 5))
    results["pickle_bytes"] = len(pickled)
    results["unpickle_s"], _ = timed(lambda: pickle.loads(pickled))
    return results


def timed(call: Callable[[], Any]) -> tuple[float, Any]:
    """The seconds that a call takes, and what it returns."""
    gc.collect()
    gc.disable()
    try:
        started_s = time.perf_counter()
        result = call()
        return time.perf_counter() - started_s, result
    finally:
        gc.enable()


def file_bytes(chunks: list[bytes], level: int) -> int:
    """The size of the snapshot's file."""
    encoder = Encoder(HEADER, level)
    size = len(encoder.header())
    for chunk in chunks:
        size += len(encoder.chunk(chunk))
    return size + len(encoder.end())


def run(
    count: Annotated[int, Flag(name="--accounts")] = 1_000_000,
    runs: int = 3,
    with_forks: Annotated[bool, Flag("measure forked children as well", "--fork")] = False,
) -> dict[str, Any]:
    """Return all results, by shape."""
    shapes: dict[str, Any] = {}
    redis = "measured"
    for shape in SHAPES:
        measured: dict[str, list[float]] = {}
        for _ in range(runs):
            results = measure(shape, count)
            try:
                dump = measure_bgsave(balances(count), shape == SHAPES[0])
                redis = f"version {dump.version}"
                results["bgsave_s"] = dump.save_s
                results["bgsave_bytes"] = dump.dump_bytes
                results["redis_load_s"] = dump.load_s
            except RedisAbsent as absent:
                redis = str(absent)
            for name, value in results.items():
                measured.setdefault(name, []).append(value)
        medians = {name: statistics.median(values) for name, values in measured.items()}
        forks: list[dict[str, Any]] = []
        if with_forks:
            for frozen in (True, False):
                fork = measure_fork(lambda shape=shape: machine_of(shape, count), frozen)
                forks.append(asdict(fork))
        stalls: dict[str, list[dict[str, Any]]] = {kind: [] for kind in KINDS}
        for _ in range(runs if with_forks else 0):
            build = partial(machine_of, shape, count)
            for pause in measure_pauses(build, commands_of(shape, count), BATCHES):
                stalls[pause.kind].append(asdict(pause))
        shapes[shape] = {"median": medians, "runs": measured, "forks": forks, "stalls": stalls}
    return {
        "machine": machine(),
        "redis": redis,
        "accounts": count,
        "shapes": shapes,
    }


def show(results: dict[str, Any]) -> None:
    """Print the tables."""
    console = Console()
    machine = results["machine"]
    title = (
        f"{results['accounts']:,} accounts; {machine['cores']} cores, Linux {machine['kernel']}, "
        f"Python {machine['python']}; Redis: {results['redis']}"
    )
    console.print(title)
    table = Table(
        "metric", *(f"{shape}: {what}" for shape in SHAPES for what in ("median", "minimum"))
    )
    shapes = results["shapes"]
    for name in shapes[SHAPES[0]]["median"]:
        cells: list[str] = []
        for shape in SHAPES:
            cells.append(_format_value(name, shapes[shape]["median"][name]))
            cells.append(_format_value(name, min(shapes[shape]["runs"][name])))
        table.add_row(name, *cells)
    console.print(table)
    forks = [(shape, fork) for shape in SHAPES for fork in shapes[shape]["forks"]]
    if not forks:
        return
    table = Table("a forked child", *(_column(shape, fork["frozen"]) for shape, fork in forks))
    for name in forks[0][1]:
        if name != "frozen":
            table.add_row(name, *(_format_value(name, fork[name]) for _, fork in forks))
    console.print(table)
    for shape in SHAPES:
        stalls = shapes[shape]["stalls"]
        table = Table(f"{shape}: batches, medians of the runs", *stalls)
        for name in next(iter(stalls.values()))[0]:
            if name not in ("kind", "batches"):
                medians = (statistics.median(run[name] for run in runs) for runs in stalls.values())
                table.add_row(name, *(_format_stall(name, median) for median in medians))
        console.print(table)


def _format_stall(name: str, value: float) -> str:
    if name == "commands_per_s":
        return f"{value:,.0f}"
    return f"{value * 1e3:.3f} ms" if name.endswith("_s") else f"{value / MIB:.1f} MiB"


def _column(shape: str, frozen: bool) -> str:
    return f"{shape}, frozen" if frozen else f"{shape}, not frozen"


def _format_value(name: str, value: float) -> str:
    if name == "fork_s":
        return f"{value * 1e3:.1f} ms"
    return f"{value:.2f} s" if name.endswith("_s") else f"{value / MIB:.1f} MiB"


main = program(run, show)

if __name__ == "__main__":
    main()
