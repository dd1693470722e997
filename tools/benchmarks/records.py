"""Records in a dict and in a Table: a command, a full scan, a snapshot, and memory.

    python -m leftfold.tools.benchmarks.records [--count N] [--runs N] [--json]

`Table` is leftfold's dict for large state. Two state machines hold the same accounts, as records of
four fields, and take turns applying the same transfers. Times are CPU time, medians of the runs.
"""

import gc
import random
import time
from collections.abc import Callable, Iterable
from statistics import median
from typing import Any

import attrs

from ...actors import App, Context, Table, actor, handler, state
from ...actors.examples.ledger import Balance, Deposit, Transfer, Transferred
from ...actors.protocol.slot_layout import EntryKind, padded
from ...actors.testing import SESSION, Folded
from ...runtime.protocol import client_frames
from .load.frames_load import account, opening_cents
from .measure.memory_use import resident_bytes
from .measure.report import program

ENTRY_COMMANDS = 20_000
HOT_ACCOUNTS = 1_000


@state
class Account:
    """One record."""

    cents: int
    moved_cents: int
    opened_ns: int
    is_frozen: bool = False


def _app(kind: Any) -> App:
    @actor(id=1, key=str)
    class Bank:
        accounts: kind[str, Account] = attrs.field(factory=kind)  # type: ignore[valid-type]

        @handler
        def open(self: Any, command: Deposit, context: Context) -> Balance:
            self.accounts[command.account] = Account(
                command.cents, command.cents + 1, context.time_ns + 1
            )
            return Balance(command.cents)

        @handler
        def transfer(self: Any, command: Transfer, context: Context) -> Transferred:
            source, target = self.accounts[command.source], self.accounts[command.target]
            if not source.is_frozen and source.cents >= command.cents:
                source.cents -= command.cents
                target.cents += command.cents
                source.moved_cents += command.cents
                target.moved_cents += command.cents
            return Transferred(source.cents, target.cents)

    return App(actors=[Bank])


@attrs.define
class Bench:
    """A machine with one bank. Each method returns the seconds that it took."""

    fold: Folded
    requests: int = 0

    def apply(self, commands: Iterable[object]) -> float:
        """Apply the commands as one entry."""
        entry = bytearray()
        for id, body in map(self.fold.app.encode, commands):
            self.requests += 1
            entry += padded(client_frames.command(id, SESSION, self.requests, 1, b"b", body))
        machine, body = self.fold.machine, bytes(entry)
        took_s = _timed(
            lambda: machine.apply_entry(
                machine.state.index + 1, self.fold.time_ns, EntryKind.COMMANDS, body
            )
        )
        assert not machine.state.quarantined
        return took_s

    def transfer(self, among: int) -> float:
        """Time transfers between random pairs of the first `among` accounts. Returns the mean."""
        draw = random.Random(self.requests).randrange
        commands = (
            Transfer(account(draw(among)), account(draw(among)), 1) for _ in range(ENTRY_COMMANDS)
        )
        return self.apply(commands) / ENTRY_COMMANDS

    def walk(self) -> float:
        """Read a field of each record."""
        bank = self.fold.actor(self.fold.app.actor_types[1].cls, "b")
        return _timed(lambda: sum(record.cents for record in bank.accounts.values()))

    def snapshot(self) -> float:
        """Encode and check the state."""
        return _timed(lambda: sum(map(len, self.fold.machine.snapshot())))


def _timed(work: Callable[[], object]) -> float:
    began_s = time.thread_time()
    work()
    return time.thread_time() - began_s


def run(count: int = 1_000_000, runs: int = 7) -> dict[str, Any]:
    """Return each metric for both containers."""
    benches = {kind.__name__: Bench(Folded(_app(kind), strict=False)) for kind in (dict, Table)}
    results: dict[str, dict[str, float]] = {"record_bytes": {}}
    for name, bench in benches.items():
        before = resident_bytes("self")
        for first in range(0, count, ENTRY_COMMANDS):
            numbers = range(first, min(count, first + ENTRY_COMMANDS))
            bench.apply(Deposit(account(number), opening_cents(number)) for number in numbers)
        results["record_bytes"][name] = (resident_bytes("self") - before) / count
    metrics: dict[str, Callable[[Bench], float]] = {
        "transfer_us": lambda bench: 1e6 * bench.transfer(count),
        "hot_transfer_us": lambda bench: 1e6 * bench.transfer(min(count, HOT_ACCOUNTS)),
        "walk_s": Bench.walk,
        "snapshot_s": Bench.snapshot,
    }
    for metric, measure in metrics.items():
        # Each run gives a pair (dict, Table). Transposing them gives each container's samples.
        pairs = [list(map(measure, benches.values())) for _ in range(runs)]
        results[metric] = dict(zip(benches, map(median, zip(*pairs, strict=True)), strict=True))
    assert len({bench.fold.machine.state_digest() for bench in benches.values()}) == 1
    return results


def show(results: dict[str, Any]) -> None:
    """Print a line for each metric."""
    print(f"{'':16}{'dict':>8}{'Table':>8}")
    for metric, both in results.items():
        print(f"{metric:16}{both['dict']:8.3g}{both['Table']:8.3g}")


main = program(run, show)

if __name__ == "__main__":
    gc.disable()  # The logic process disables the collector too.
    main()
