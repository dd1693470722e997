"""An app of plain actors, which release e8d317a added. It uses indexes, nested calls, sets, private
events, schedules and a timer that fails, and stores two results that depend on the Python."""

from dataclasses import dataclass
from datetime import timedelta

from leftfold import Actor, App, Rejected, command, event, index, query, timer

BOOKS_MAX = 3


@event
class Lent:
    title: str


@event
class Acquired:
    title: str


@dataclass
class Receipt:
    total: float
    text: str


class Reader(Actor[str]):
    card: int | None = index(None, unique=True)
    titles: set[str] = set()
    fines: list[float] = []
    receipt: Receipt | None = None

    @command(creates=True)
    def enroll(self, card: int) -> None:
        self.card = card

    @command(internal=True)
    def take(self, title: str) -> None:
        self.titles.add(title)
        if len(self.titles) > BOOKS_MAX:
            raise Rejected(f"too many books: {self.titles}")

    @command
    def fine(self, amounts: list[float]) -> Receipt:
        self.fines += amounts
        self.receipt = Receipt(sum(self.fines), f"for {self.titles}")
        return self.receipt

    @query
    def account(self) -> tuple[set[str], Receipt | None]:
        return self.titles, self.receipt


class Book(Actor[str]):
    shelf: str = index("")
    loans: int = index(0, ordered=True)

    @command(creates=True)
    def acquire(self, shelf: str) -> None:
        self.shelf = shelf
        self.context.emit(Acquired(self.key))

    @command
    def lend(self, card: int) -> str:
        (reader,) = Reader.find(card=card)
        self.loans += 1
        self.context.emit(Lent(self.key), to=[reader.key])
        reader.take(self.key)
        return reader.key

    @command
    def discard(self) -> None:
        self.context.delete()


class Desk(Actor[str]):
    clerks: int = 0
    rounds: int = 0
    books_per_clerk: int | None = None

    @command
    def open(self) -> None:
        self.context.schedule(Desk.patrol(), every=timedelta(milliseconds=200), catch_up=False)
        self.context.schedule(Desk.patrol(), "30 2 * * *", zone="Europe/Oslo", catch_up=False)
        self.context.set_timer(Desk.share_out(), after=timedelta(0))

    @command
    def hire(self) -> None:
        self.clerks += 1

    @timer
    def patrol(self) -> None:
        self.rounds += 1

    @timer
    def share_out(self) -> None:
        """Fails, and is parked, while there are no clerks."""
        self.books_per_clerk = len(Book.all()) // self.clerks

    @query
    def progress(self) -> tuple[int, int | None]:
        return self.rounds, self.books_per_clerk


@query
def on_shelf(shelf: str) -> list[str]:
    return [book.key for book in Book.find(shelf=shelf)]


@query
def most_lent() -> list[tuple[str, int]]:
    return [(book.key, book.loans) for book in Book.find(order_by="-loans", loans__gt=0)]


app = App(actors=[Reader, Book, Desk], name="library")
