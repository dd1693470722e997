"""What everyday handlers cost inside the machine, next to the deposit of the other benchmarks.

    python -m leftfold.tools.benchmarks.everyday [--commands N] [--json]

Each load has a machine of its own, with 1,000 actors. The loads apply their entries alternately, so
that noise hits all of them. A result is the median CPU time per command over the entries. Garbage
collection is off, as it is in a replica.
"""

import gc
import time
from collections.abc import Callable, Iterable
from decimal import Decimal
from itertools import count
from typing import Any
from uuid import UUID

from rich.console import Console
from rich.table import Table

from ...actors.protocol.slot_layout import EntryKind
from .load.everyday_app import Customer, Delivery, app
from .measure.report import machine, program
from .plain import SMALL, Driver, Request, compare

PRICE = Decimal("19.95")
LOADS: dict[str, tuple[str, Callable[[int], object]]] = {
    "deposit": ("add an integer", lambda _: Customer.deposit(1)),
    "decimal": ("add a Decimal", lambda _: Customer.refund(PRICE)),
    "order": (
        "an order: enum, Decimal, dataclass, event",
        lambda number: Customer.order(Delivery.EXPRESS, PRICE, number % 7),
    ),
    "private_event": ("emit a private event", lambda _: Customer.notify()),
    "rejection": ("reject the command", lambda _: Customer.refuse()),
    "find": ("find by a unique index", lambda _: Customer.is_known("555 0100")),
    "timer_restarted": ("restart a timer", lambda _: Customer.remind(3_600)),
    "timer_fired": ("set a timer, which fires", lambda _: Customer.remind(0)),
    "effect": ("start an effect", lambda _: Customer.send_receipt()),
    "creation": ("create an actor with a new UUID", lambda _: Customer.buy_voucher()),
    "lifetime": ("create and delete an actor", lambda at: Customer.use_voucher(UUID(int=at))),
}
"""The title of each load, and its command by number."""


class TimerDriver(Driver):
    """Also fires the timers that an entry has made due, and counts their time."""

    def apply(self, requests: Iterable[Request]) -> float:
        """Apply one entry and its timers; returns the nanoseconds per command."""
        batch, fold = list(requests), self.fold
        commands_ns, state = super().apply(batch), fold.machine.state
        started_ns = time.thread_time_ns()
        while (due_ns := state.timers.next_deadline_ns) is not None and due_ns <= fold.time_ns:
            fold.machine.apply_entry(state.index + 1, fold.time_ns, EntryKind.TIME, b"")
        return commands_ns + (time.thread_time_ns() - started_ns) / len(batch)


def variant(command: Callable[[int], object]) -> tuple[Driver, Callable[[], Request]]:
    """A machine with the customers, and a source of requests that visit them in turn."""
    driver = TimerDriver(app)
    driver.apply_all((str(key), Customer.deposit(1)) for key in range(SMALL))
    return driver, ((str(number % SMALL), command(number)) for number in count()).__next__


def run(commands: int = 20_000) -> dict[str, Any]:
    """All measurements."""
    variants = {name: variant(command) for name, (_, command) in LOADS.items()}
    gc.disable()
    try:
        return {"machine": machine(), "cpu_ns": compare(commands, **variants)}
    finally:
        gc.enable()


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table, cpu_ns = Table("CPU time", "µs", "x the first"), results["cpu_ns"]
    for name, (title, _) in LOADS.items():
        table.add_row(title, f"{cpu_ns[name] / 1e3:.2f}", f"{cpu_ns[name] / cpu_ns['deposit']:.1f}")
    Console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
