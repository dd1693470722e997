"""The orders that a demo sends, from a file or a generator. They can be read any number of times.

The whole source is read once before anything is sent, so a bad line is reported at once and the
number of orders is known. A short flow is then kept in memory; a long one is read or generated
again on each pass, so its length is unlimited.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

import attrs

from ...actors.message import Command
from ...runtime.errors import OperatorError
from ..terminal.progress_bar import progress
from .order_files import Action, FlowError, OrderFile
from .order_flow import generate, to_command

CACHED_MAX = 100_000

Order = tuple[str, Command[Any]]
"""The symbol, which is the key of its book, and the command."""


@attrs.define
class OrderSource:
    """Orders that are the same on every pass."""

    name: str
    read: Callable[[], Iterator[Action]]
    """Returns an iterator that starts at the first order."""
    symbols: Counter[str] = attrs.field(factory=Counter[str], init=False)
    """How many orders each book gets."""
    notes: list[str] = attrs.field(factory=list[str], init=False)
    """What the file contains besides orders."""
    count: int = attrs.field(default=0, init=False)
    _cached: list[Order] | None = attrs.field(factory=list[Order], init=False)
    """All orders, or None if there are more than CACHED_MAX."""

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[Order]:
        if self._cached is not None:
            return iter(self._cached)
        return (to_command(action) for action in islice(self.read(), self.count))

    def scan(self, actions: Iterator[Action]) -> None:
        """Count the orders, and keep them if they are few."""
        for action in actions:
            self.count += 1
            self.symbols[action.symbol] += 1
            if self._cached is not None:
                self._cached.append(to_command(action))
                if self.count > CACHED_MAX:
                    self._cached = None


def generated_orders(seed: int, count: int) -> OrderSource:
    """Make a source with the first `count` orders of a generated flow."""
    source = OrderSource(f"a generator with seed {seed}", lambda: generate(seed, count))
    with progress("Generating orders", count, "orders") as advance:
        source.scan(_counted(source.read(), advance))
    return source


def orders_of_file(path: Path, limit: int | None = None) -> OrderSource:
    """Make a source with the orders of a file, or with only the first `limit` of them."""
    file = OrderFile(path)

    def read(advance: Callable[[int], None] | None = None) -> Iterator[Action]:
        with _errors_for_operators(path):
            yield from islice(file.actions(advance), limit)

    source = OrderSource(str(path), read)
    with _errors_for_operators(path):
        size = path.stat().st_size
    with progress(f"Reading {path}", size, "bytes") as advance:
        source.scan(read(advance))
    source.notes = list(file.notes)
    if len(source) == limit:
        source.notes.append(f"Only the first {limit} orders were read, because of --orders.")
    return source


def _counted(actions: Iterator[Action], advance: Callable[[int], None]) -> Iterator[Action]:
    for number, action in enumerate(actions):
        if number % 1000 == 0:
            advance(number)
        yield action


@contextmanager
def _errors_for_operators(path: Path) -> Generator[None]:
    try:
        yield
    except FlowError as error:
        # An error of several lines ends with an example of a file, which must get no full stop.
        raise OperatorError(f"{error}" if "\n" in str(error) else f"{error}.") from None
    except OSError as error:
        raise OperatorError(f"Cannot read {path}: {error.strerror or error}.") from None
