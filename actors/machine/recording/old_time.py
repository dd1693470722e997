"""Keeps an outdated log time from the reads that run between entries.

A read sees the time of the last entry. While that is too old, the logic process hides it: a read that
asks for it is aborted, and is run again after a new entry (runtime/logic/reads.py). If none can be
written, the time is hidden only from guards and audiences, which then refuse.

Guarantees: a read that ignores the time runs as fast as ever, since only the context's class changes.
Nothing is hidden while an entry is applied, so none of this is replicated.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

from attrs import define

from ...context import Context


class TimeHidden(KeyboardInterrupt):
    """Aborts a read that has asked for the time. `except Exception` does not catch it."""


@define(eq=False)
class OldTime:
    """What the running reads may know of the time."""

    is_hidden: bool = False
    is_for_guards_only: bool = False
    """Whether the time is hidden only while a guard or an audience runs."""
    obstacle: str = ""
    """Why no entry can be written, if that is known. Strangers may see it."""
    refusals: int = 0
    """How often the time was withheld. An app's bare `except` may catch TimeHidden, but not this."""

    @property
    def cause(self) -> str:
        """What a guard's refusal adds, if anything. All refusals add it, since whether a guard has
        read the time could show whether its actor exists."""
        return self.obstacle and f"{self.obstacle}, so guards that read the time refuse everyone"

    def hide(self, context: Context, obstacle: str, *, only_from_guards: bool = False) -> None:
        """Hide the time until `show`."""
        context.__class__ = _hiding_time(type(context))
        self.is_hidden, self.is_for_guards_only = not only_from_guards, only_from_guards
        self.obstacle = obstacle

    def show(self, context: Context) -> None:
        """Undo `hide`."""
        context.__class__ = type(context).__bases__[0]
        self.is_hidden = self.is_for_guards_only = False
        self.obstacle = ""

    def check(self) -> None:
        """A read asks for the time. Raises TimeHidden."""
        if self.is_hidden:
            self.refusals += 1
            raise TimeHidden

    def raise_if_caught(self, refusals: int) -> None:
        """Raise TimeHidden again if a read has caught it, since the count was `refusals`."""
        if self.is_hidden and self.refusals > refusals:
            raise TimeHidden

    def judge(self, guard: Callable[[], bool]) -> bool:
        """Run a guard that alone may not know the time. It refuses if it asks for it."""
        refusals, self.is_hidden = self.refusals, True
        try:
            return guard() and self.refusals == refusals
        except TimeHidden:
            return False
        finally:
            self.is_hidden = False


OLD_TIME = OldTime()


@cache
def _hiding_time(cls: type[Context]) -> Any:
    descriptor: Any = getattr(cls, "time_ns")  # noqa: B009 (the slot, and not its value)

    def read(context: Context) -> int:
        OLD_TIME.check()
        return descriptor.__get__(context)

    return type(cls.__name__, (cls,), {"__slots__": (), "time_ns": property(read)})
