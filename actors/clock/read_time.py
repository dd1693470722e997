"""Hides log time from reads, such as queries, while that time is out of date.

A read runs between entries, and sees the time of the last entry. On an idle cluster that may be an
hour ago, so a query like this one would give a wrong answer:

    def is_open(self) -> bool:
        return self.context.now < self.closes_at

Writing an entry before every read would be slow, and most reads ignore the time. So while log time
is too old, the logic process runs reads within `ReadTime.hidden`. A read that asks for the time is
aborted, and runs again after a new entry (runtime/logic/reads.py).

If the leader cannot write an entry, queries get the old time after all. The time is then hidden
only from the code that decides on access: guards (`allow=`) and the audiences of events. If that
code asks for the time, it refuses the caller, since a permission may have expired.

Guarantees: a read that ignores the time runs as fast as ever, since hiding only swaps the context's
class. Nothing is hidden while an entry is applied, so none of this is replicated. Each context has
its own `ReadTime`, so no machine affects another.
"""

from collections.abc import Callable
from functools import cache
from typing import Any, Self, TypeVar

from attrs import define, field

from ..protocol.error_texts import NO_TIME_FOR_GUARDS

T = TypeVar("T")


class TimeHidden(KeyboardInterrupt):
    """The exception that aborts a read which has asked for the time. `except Exception` does not
    catch it."""


@define(eq=False)
class ReadTime:
    """Whether the time is hidden from the reads of one context, and from which part of them."""

    obstacle: str = field(default="", init=False)
    """Why no entry can be written, if that is known. Anonymous clients may see this text."""
    is_hidden_from_guards_only: bool = field(default=False, init=False)
    """Whether the time is hidden only from guards and audiences. If so, each guard must be called
    through `judge`. The fast path for queries in C does not do that, so it is not used then."""
    must_judge: bool = field(default=False, init=False)
    """Whether the next guard must be called through `judge`. It is false within `judge`."""
    _context: object = field(default=None, init=False, repr=False)
    """The context from which the time is hidden."""
    _is_hidden: bool = field(default=False, init=False)
    """Whether asking for the time raises TimeHidden right now."""
    _refusals: int = field(default=0, init=False)
    """How often the time was withheld. An app's bare `except` may swallow TimeHidden, and this
    count still shows that the read has asked."""

    def hidden(self, context: object, obstacle: str, only_from_guards: bool) -> Self:
        """Hide the time until the end of the `with` block. This does not use `contextmanager`,
        since a generator would measurably slow down a single query."""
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
        """The text to add to a guard's refusal, or "". It is added whether or not that guard has
        asked for the time, since the difference could reveal whether the guard's actor exists."""
        return self.obstacle and f"{self.obstacle}, {NO_TIME_FOR_GUARDS}"

    def check(self) -> None:
        """Raise TimeHidden if the time is hidden. This is called whenever a read asks for the
        time."""
        if self._is_hidden:
            self._refusals += 1
            raise TimeHidden

    def count_refusals(self, read: Callable[..., T], *arguments: object) -> tuple[T, int]:
        """Run a read, and return its result and how often the time was withheld from it."""
        before = self._refusals
        result = read(*arguments)
        return result, self._refusals - before

    def run(self, read: Callable[..., T], *arguments: object) -> T:
        """Run a read. Raise TimeHidden if it has asked for the hidden time, even if the read itself
        has caught that exception."""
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
    """Return a context's `ReadTime`. It is a private attribute there, so that handlers do not use
    it."""
    return context._read_time


@cache
def _hiding_time(cls: type) -> Any:
    """Create a subclass of a context's class whose `time_ns` first checks whether the time is
    hidden."""
    descriptor: Any = getattr(cls, "time_ns")  # noqa: B009 (the slot, and not its value)

    def read(context: object) -> int:
        read_time_of(context).check()
        return descriptor.__get__(context)

    return type(cls.__name__, (cls,), {"__slots__": (), "time_ns": property(read)})
