"""Keeps an outdated log time from the reads that run between entries.

A read sees the time of the last entry. While that is too old, the logic process runs it within
`hidden`: a read that asks for the time is aborted, and is run again after a new entry
(runtime/logic/reads.py). If none can be written, the time is hidden only from guards and audiences,
which then refuse.

Guarantees: a read that ignores the time runs as fast as ever, since only the context's class changes.
Nothing is hidden while an entry is applied, so none of this is replicated. Each context has its own
`ReadTime`, so no machine affects another.
"""

from collections.abc import Callable
from functools import cache
from typing import Any, Self, TypeVar

from attrs import define, field

from ..protocol.error_texts import NO_TIME_FOR_GUARDS

T = TypeVar("T")


class TimeHidden(KeyboardInterrupt):
    """Aborts a read that has asked for the time. `except Exception` does not catch it."""


@define(eq=False)
class ReadTime:
    """What the running reads may know of the time."""

    obstacle: str = field(default="", init=False)
    """Why no entry can be written, if that is known. Anonymous clients may see this text."""
    is_hidden_from_guards_only: bool = field(default=False, init=False)
    """Whether the time is hidden only from guards and audiences. If so, each guard must run in
    `judge`, and so no query can run in C."""
    must_judge: bool = field(default=False, init=False)
    """Whether a guard that is about to run has yet to go through `judge`."""
    _context: object = field(default=None, init=False, repr=False)
    """The context from which the time is hidden."""
    _is_hidden: bool = field(default=False, init=False)
    _refusals: int = field(default=0, init=False)
    """How often the time was withheld. An app's bare `except` may catch TimeHidden, but not this."""

    def hidden(self, context: object, obstacle: str, only_from_guards: bool) -> Self:
        """Hide the time until the end of the `with` block. This is no `contextmanager`, since a
        lone query would notice the cost of a generator."""
        self._context = context
        context.__class__ = _hiding_time(type(context))
        self._is_hidden = not only_from_guards
        self.is_hidden_from_guards_only = self.must_judge = only_from_guards
        self.obstacle = obstacle
        return self

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        context, self._context = self._context, None
        context.__class__ = type(context).__bases__[0]
        self._is_hidden = self.is_hidden_from_guards_only = self.must_judge = False
        self.obstacle = ""

    @property
    def cause(self) -> str:
        """What a guard's refusal adds, if anything. Every guard function adds it, since whether one
        has read the time could show whether its actor exists."""
        return self.obstacle and f"{self.obstacle}, {NO_TIME_FOR_GUARDS}"

    def check(self) -> None:
        """Raise TimeHidden if the time is hidden. This is called whenever a read asks for the
        time."""
        if self._is_hidden:
            self._refusals += 1
            raise TimeHidden

    def count_refusals(self, read: Callable[..., T], *arguments: object) -> tuple[T, int]:
        """Run a read. Returns its result, and how often the time was withheld from it."""
        before = self._refusals
        result = read(*arguments)
        return result, self._refusals - before

    def run(self, read: Callable[..., T], *arguments: object) -> T:
        """Run a read. Raises TimeHidden if it has to wait for the time, even if it has caught that."""
        result, refusals = self.count_refusals(read, *arguments)
        if refusals and self._is_hidden:
            raise TimeHidden
        return result

    def judge(self, guard: Callable[..., bool], *arguments: object) -> bool:
        """Run a guard while the time is hidden only from guards. The guard refuses if it asks for
        the time."""
        self._is_hidden, self.must_judge = True, False
        try:
            return self.run(guard, *arguments)
        except TimeHidden:
            return False
        finally:
            self._is_hidden, self.must_judge = False, True


def read_time_of(context: Any) -> ReadTime:
    """The `ReadTime` of a context, which handlers must not see."""
    return context._read_time


@cache
def _hiding_time(cls: type) -> Any:
    descriptor: Any = getattr(cls, "time_ns")  # noqa: B009 (the slot, and not its value)

    def read(context: object) -> int:
        read_time_of(context).check()
        return descriptor.__get__(context)

    return type(cls.__name__, (cls,), {"__slots__": (), "time_ns": property(read)})
