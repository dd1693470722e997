"""An app for the mirror's tests: money that only moves, awkward values, and a secret."""

import os
from dataclasses import dataclass
from decimal import Decimal

from leftfold import Actor, App, command


@dataclass
class Line:
    id: int
    memo: str = ""


class Account(Actor[str]):
    cents: int = 0
    note: str = ""
    rate: Decimal = Decimal(0)
    pin: str = "secret"
    tags: list[str] = []  # noqa: RUF012
    lines: dict[str, Line] = {}  # noqa: RUF012

    @command
    def deposit(self, cents: int) -> None:
        self.cents += cents

    @command
    def transfer(self, target: str, cents: int) -> None:
        self.cents -= cents
        Account.at(target).deposit(cents)

    @command
    def describe(self, note: str, rate: Decimal) -> None:
        self.note, self.rate, self.tags = note, rate, [note]

    @command
    def raise_to(self, power: int) -> None:
        self.cents = 10**power

    @command
    def add_lines(self, names: list[str], id: int) -> None:
        for name in names:
            self.lines[name] = Line(id)

    @command
    def remove_line(self, name: str) -> None:
        del self.lines[name]

    @command
    def close(self) -> None:
        self.context.delete()

    @command
    def drift(self) -> None:
        """Not deterministic, and no reply shows it."""
        self.note = PROCESS[0]


class Login(Actor[str]):
    digest: str = ""


PROCESS = [os.environ.get("MIRRORED_PROCESS", "replica")]
app = App(actors=[Account, Login])
