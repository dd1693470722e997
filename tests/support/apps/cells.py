"""The app for tests with recorded histories: registers that support compare-and-set, and the
counters of counting.py.

A Cell is a register with message classes. A Board is one made of plain actors: it keeps no value,
but finds it through an index, and undoes a swap by a rollback. Its history is therefore linearizable
only if indexes, nested calls and rollbacks are right.
"""

from counting import Counter

from leftfold.actors import (
    Actor,
    App,
    Command,
    Context,
    Rejected,
    actor,
    command,
    handler,
    index,
    message,
    query,
)


@message(id=950)
class Value:
    """The value of a cell."""

    value: int


@message(id=951)
class Write(Command[Value]):
    """Set the value."""

    value: int


@message(id=952)
class Swap(Command["Swapped"]):
    """Set the value to `new` if it is `old`."""

    old: int
    new: int


@message(id=953)
class Swapped:
    """Whether the value was `old`, and so was changed."""

    done: bool


@message(id=954)
class Increase(Command[Value]):
    """Add to the value."""

    amount: int


@message(id=955)
class Look(Command[Value]):
    """Ask for the value."""


@message(id=956)
class Written:
    """The event that this value was written."""

    value: int


@actor(id=95, key=str, emits=(Written,))
class Cell:
    """A register with one number."""

    value: int = 0

    @handler
    def write(self, command: Write, context: Context) -> Value:
        self.value = command.value
        context.emit(Written(command.value))
        return Value(self.value)

    @handler
    def swap(self, command: Swap, context: Context) -> Swapped:
        if self.value != command.old:
            return Swapped(False)
        self.value = command.new
        return Swapped(True)

    @handler
    def increase(self, command: Increase, context: Context) -> Value:
        self.value += command.amount
        return Value(self.value)

    @query
    def look(self, query: Look) -> Value:
        return Value(self.value)


class Peg(Actor[str]):
    """A number. It is the value of the board that it is in, if any."""

    board: str | None = index(None, unique=True)
    number: int = index(0, ordered=True)

    @command(internal=True)
    def insert(self, board: str, number: int) -> int:
        """Replace the board's peg, and return the number of that one."""
        replaced = sum(peg.pull() for peg in Peg.find(board=board))
        self.board, self.number = board, number
        if number < 0:
            raise Rejected("a negative number")
        return replaced

    @command(internal=True)
    def pull(self) -> int:
        """Some pegs stay in the indexes, and the others are deleted."""
        self.board = None
        if self.number % 2:
            self.context.delete()
        return self.number


class Board(Actor[str]):
    """A register with one number, which is 0 at first."""

    writes: int = 0

    @command
    def write(self, value: int) -> int:
        check_indexes()
        self.replace(value)
        return value

    @command
    def swap(self, old: int, new: int) -> bool:
        try:
            self.replace(new, old)
        except Rejected:
            return False
        return True

    @command(internal=True)
    def replace(self, new: int, old: int | None = None) -> None:
        self.writes += 1
        replaced = Peg.at(f"{self.key} {new} {self.writes % 2}").insert(self.key, new)
        if old not in (None, replaced):
            raise Rejected("another value")

    @query
    def look(self) -> int:
        return sum(peg.number for peg in Peg.find(board=self.key))


def check_indexes() -> None:
    """Fail unless they agree with a scan. Every replica checks its own, and must answer the same."""
    scan = sorted((peg.number, peg.key, peg.board) for peg in Peg.all())
    assert [(peg.number, peg.key, peg.board) for peg in Peg.find(order_by="number")] == scan
    for _, key, board in scan:
        assert board is None or [peg.key for peg in Peg.find(board=board)] == [key]


app = App(actors=[Cell, Counter, Board, Peg], name="cells")
