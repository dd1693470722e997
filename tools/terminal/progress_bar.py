"""Progress of work that takes a while, on stderr: a bar on a terminal, otherwise a line every few
seconds.

Work that is done within a second shows nothing. Rate and time left are estimated from what was done
so far. If the total is not known it is 0, and no time left is shown.
"""

import contextlib
import sys
import time
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING

from attrs import define, field

if TYPE_CHECKING:
    from rich.progress import Progress

QUIET_S = 1.0
PLAIN_EVERY_S = 5.0
UNITS = (("G", 1e9), ("M", 1e6), ("k", 1e3))

Advance = Callable[[int], None]
"""Called with how much is done by now."""


@contextlib.contextmanager
def progress(what: str, total: int, unit: str) -> Generator[Advance]:
    """Show the progress of a piece of work while the block runs."""
    shown = ProgressBar(what, total, unit)
    try:
        yield shown.advance
    finally:
        shown.end()


@define
class ProgressBar:
    """The progress of one piece of work."""

    what: str
    total: int
    unit: str
    began_s: float = field(factory=lambda: time.monotonic(), init=False)
    next_s: float = field(init=False)
    bar: "Progress | None" = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        plain = not sys.stderr.isatty()
        self.next_s = self.began_s + (PLAIN_EVERY_S if plain else QUIET_S)

    def advance(self, done: int) -> None:
        """Report how much is done by now."""
        now_s = time.monotonic()
        if now_s < self.next_s:
            return
        rate = done / (now_s - self.began_s)
        total = f" of {format_count(self.total)}" if self.total else ""
        said = f"{format_count(done)}{total} {self.unit}"
        if rate >= 1:
            said += f", {format_count(rate)} {self.unit}/s"
        if not sys.stderr.isatty():
            left = f", {max(0, self.total - done) / rate:.0f} s left" if rate and self.total else ""
            print(f"{self.what}: {said}{left}", file=sys.stderr, flush=True)
            self.next_s = now_s + PLAIN_EVERY_S
            return
        if self.bar is None:
            from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

            from .console import PlainConsole

            columns = (
                *(TextColumn(self.what), BarColumn(), TextColumn("{task.fields[said]}")),
                TimeRemainingColumn(compact=True),
            )
            self.bar = Progress(*columns, console=PlainConsole(stderr=True), transient=True)
            self.bar.add_task("", total=self.total or None, said=said)
            self.bar.start()
        self.bar.update(self.bar.task_ids[0], completed=done, said=said)
        self.next_s = now_s + 0.1

    def end(self) -> None:
        """Remove the bar."""
        if self.bar is not None:
            self.bar.stop()


def format_count(figure: float) -> str:
    """A number with about three digits."""
    for letter, factor in UNITS:
        if figure >= factor:
            return f"{figure / factor:.4g}{letter}"
    return f"{figure:.0f}"
