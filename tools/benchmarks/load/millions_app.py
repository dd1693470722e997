"""The app of the benchmark `millions`: accounts with an owner, two indexes and a timer."""

from datetime import timedelta

from leftfold import Actor, App, command, index, timer

YEAR = timedelta(days=365)


def scattered(number: int) -> int:
    """Another number for each, in no order, so that every part of an index gets insertions."""
    return number * 2_654_435_761 % 2**32


class Account(Actor[int], allow="owner"):
    email: str | None = index(None, unique=True)
    cents: int = index(0, ordered=True)
    renewal: int = 0

    @command(internal=True)
    def open(self) -> None:
        self.cents = scattered(self.key)
        self.email = f"{self.cents:x}@example.com"
        self.renewal = self.context.set_timer(Account.renew(), after=YEAR)

    @command
    def transfer(self, to: int, cents: int) -> None:
        self.cents -= cents
        Account.at(to).cents += cents

    @timer
    def renew(self) -> None:
        self.renewal = self.context.set_timer(Account.renew(), after=YEAR)


@command
def open_accounts(first: int, end: int) -> None:
    for key in range(first, end):
        Account.at(key).open()


app = App(actors=[Account], timers_max=50_000_000)
