"""The interface between a *mix*, which makes an app's calls (days.py), and whatever runs them.

There are two such *sides*: a state machine (machine_side.py), and bare Python objects
(floor_side.py). The benchmark ../untuned.py compares their CPU times.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from inspect import get_annotations
from typing import Any
from zlib import crc32

DAY = timedelta(days=1)
START = datetime(2030, 1, 1, tzinfo=UTC)
TIMER_IDS = frozenset({"deadline", "schedule"})
"""The fields that hold timer ids, which differ between the sides."""

Call = tuple[Any, ...]
"""An actor class, a key, a caller, the name of a method, and then its arguments. A query that
is a function has None as its class and its key."""
Partners = dict[type, Callable[[Any], object]]
"""The function that gives each class of effect its result."""


class Side(ABC):
    """Runs an app. Each step has a name, under which its calls and its CPU time are added up."""

    def __init__(self, app: Any) -> None:
        self.app = app
        """The app's module."""
        self.is_web = False
        """Whether the calls come from a web server, whose queries are live."""
        self.calls, self.cpu_ns = Counter[str](), Counter[str]()

    def note(self, step: str, calls: int, cpu_ns: int) -> None:
        """Add to a step's totals."""
        if calls:
            self.calls[step] += calls
            self.cpu_ns[step] += cpu_ns

    @abstractmethod
    def ask(self, step: str, calls: list[Call], *, are_rejected: bool = False) -> None:
        """Run commands, as one entry."""

    @abstractmethod
    def query(self, step: str, calls: list[Call]) -> None:
        """Run queries, as one batch."""

    @abstractmethod
    def work(self, step: str, partners: Partners) -> None:
        """Give each pending effect its result."""

    @abstractmethod
    def pass_day(self, step: str, span: timedelta = DAY) -> None:
        """Run the timers and the jobs of the next day, or of a part of it."""

    @abstractmethod
    def actors(self) -> Iterable[object]:
        """Return all actors, in any order."""

    def checksum(self) -> int:
        """Return a checksum of the numbers, enums and lengths in all fields."""
        total = 0
        for actor in self.actors():
            for name in get_annotations(type(actor)).keys() - TIMER_IDS:
                value: Any = getattr(actor, name, None)
                if issubclass(value.__class__, list | dict | set):
                    value = len(value)
                if isinstance(value, int | Decimal | Enum):
                    total += crc32(f"{type(actor).__name__} {name} {value}".encode())
        return total
