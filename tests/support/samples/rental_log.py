"""A log with typed fields, timers, effects and an upgrade, for tests of tools that read logs.

entry 3   three rentals are opened; each starts a Charge, and the last two set a timer
      4   the second build takes effect: it adds the class Note
      5   the first rental's Charge is paid
      6   the timers fire
      7   the third rental's Charge is abandoned
      8   it gets GaveUp, which breaks the invariant
"""

from decimal import Decimal
from pathlib import Path
from uuid import UUID

from imported_modules import imports_undone

from leftfold.actors.message import message_class
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import FinishEffect, GiveUpEffect
from leftfold.runtime.builds.load_app import load_app
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

KEYS = [UUID(int=number) for number in (1, 2, 3)]
FIRST = """
from __future__ import annotations
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import NamedTuple
from uuid import UUID
from leftfold import *

class Status(Enum):
    HELD = "held"
    DONE = "done"
    FAILED = "failed"

class Spot(NamedTuple):
    row: int

@dataclass
class Paid:
    receipt: str

@dataclass
class Declined:
    why: str

@dataclass(frozen=True)
class Note:
    text: str

@effect
class Charge(Effect[Paid | Declined]):
    amount: Decimal

@event
class Billed:
    amount: Decimal

class Rental(Actor[UUID]):
    status: Status = Status.HELD
    price: Decimal = Decimal(0)
    opened: datetime | None = None
    spot: Spot = Spot(1)
    results: list[Paid | Declined] = []
    is_late: bool = False

    @command
    def open(self, price: Decimal) -> None:
        self.price, self.opened = price, self.context.now
        self.context.start(Charge(price))
        if price > 1:
            self.context.set_timer(Rental.expire(), after=timedelta(seconds=3))

    @command(internal=True)
    def close(self) -> None: ...

    @query
    def cost(self) -> Decimal:
        return self.price

    @timer
    def expire(self) -> None:
        self.is_late = True

    @on_result
    def charged(self, charge: Charge, result: Paid | Declined | GaveUp) -> None:
        if isinstance(result, GaveUp):
            self.status = Status.FAILED
        else:
            self.status, self.results = Status.DONE, [result]
            self.context.emit(Billed(charge.amount))

    @invariant
    def has_not_failed(self) -> bool:
        return self.status is not Status.FAILED

app = App(actors=[Rental])
"""
SECOND = FIRST.replace("    is_late:", "    note: Note = Note('new')\n    is_late:")


def write_rentals(root: Path) -> Path:
    """Write the log and both builds' sources under `root`; returns the log's directory."""
    first, second = write_sources(root / "first", FIRST), write_sources(root / "second", SECOND)
    (root / "rental_log_app.py").write_text(FIRST)  # Other tests import their own NAME.
    with imports_undone():
        app = load_app("rental_log_app:app", root)
        names = app.namespace
        open_ = message_class(names["Rental"].open)
        log = WrittenLog(root / "data", app, NAME)
        log.append(EntryKind.TERM_START, [record_of(first)])
        log.commands(log.open_session())
        log.commands(*(log.command(key, open_(Decimal(key.int))) for key in KEYS))
        effects = list(fold(open_history(log.directory), app, 3).state.timers.effects.by_key)
        log.append(EntryKind.UPGRADE, [record_of(second)])
        outcome = app.encode_result(names["Charge"](Decimal(1)), names["Paid"]("r-1"))
        log.commands(log.system_request(FinishEffect(effects[0], outcome)))
        log.append(EntryKind.TIME)
        log.commands(log.system_request(GiveUpEffect(effects[2])))
        log.append(EntryKind.TIME)
        log.close()
    return log.directory
