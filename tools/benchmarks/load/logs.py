"""The long logs that the benchmarks of SQL and of the console read: one for each style of app."""

import shutil
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

from attrs import frozen

from ....actors.ledger import PayIn
from ....runtime.client import BlockingClient
from ...replicas.child_process import Child
from . import everyday_app
from .everyday_app import Customer, Delivery

BATCH = 50_000
AMOUNT = 2
PRICE = Decimal("19.95")


@frozen
class Log:
    """An app and its commands. An actor's first command adds AMOUNT to its `field`, and any later
    one that changes the field does the same."""

    app: str
    actor: str
    field: str
    command: Callable[[int, int], Any]
    """By its number, and by how many commands its actor has had."""


def _shop_command(number: int, earlier: int) -> object:
    if earlier % 3 == 0:
        return Customer.deposit(AMOUNT)
    if earlier % 3 == 1:
        return Customer.order(Delivery.EXPRESS, PRICE, number % 3)
    return Customer.refund(PRICE) if number % 10 else Customer.refuse()


LOGS = {
    "message classes": Log(
        "leftfold.actors.ledger:app", "Account", "cents", lambda _number, _earlier: PayIn(AMOUNT)
    ),
    "plain classes": Log("everyday_app:app", "Customer", "points", _shop_command),
}
"""The plain app gets deposits, orders with an event each, refunds, and a few rejected commands."""


def key_of(number: int) -> str:
    """The key of the actor with this number."""
    return f"account {number}"


def write_log(
    log: Log, scratch: Path, commands: int, actors: int, release: Path | None
) -> tuple[Path, dict[str, str]]:
    """Have a replica of this or another release take the commands, in turn for each actor, and stop
    it. Returns its directory, and the environment for that release's tools."""
    scratch.mkdir()
    shutil.copy(everyday_app.__file__, scratch)  # Another release may not have it.
    environment = {"PYTHONPATH": f"{release.absolute()}:{scratch}" if release else str(scratch)}
    # A snapshot on the way would let the replica drop the start of its log.
    options = "--snapshot-log-mib", "65536"
    child = Child(log.app, scratch / "replica", options=options, environment=environment)
    child.start()
    try:
        with BlockingClient("127.0.0.1", child.port) as client:
            for first in range(0, commands, BATCH):
                numbers = range(first, min(commands, first + BATCH))
                pairs = [(key_of(n % actors), log.command(n, n // actors)) for n in numbers]
                client.ask_many(pairs)
    finally:
        child.stop()
    return child.directory, environment
