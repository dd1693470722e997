"""Shows progress on stderr: a bar on a terminal, and otherwise a line every few seconds.

Work that finishes within a second shows nothing. The rate and remaining time are estimated from the
progress so far. An unknown total is 0, and then no remaining time is shown. Work that cannot be counted
at all shows how long it has run.
"""

from __future__ import annotations

import contextlib
import json
import sys
import threading
import time
from collections.abc import Callable, Generator

from attrs import define, field
lazy from rich.console import Console
lazy from rich.progress import BarColumn, Progress, TextColumn

lazy from .console import PlainConsole

DELAY_S = 1.0
PLAIN_INTERVAL_S = 5.0
WAITING_INTERVAL_S = 15.0
UNITS = (("G", 1e9), ("M", 1e6), ("k", 1e3))

Advance = Callable[[int], None]
"""Called with the amount done so far."""


@contextlib.contextmanager
def progress(what: str, total: int, unit: str, *, as_json: bool = False) -> Generator[Advance]:
    """Show the progress of a piece of work while the block runs, or emit "progress" events."""
    progress_bar = ProgressBar(what, total, unit, as_json)
    try:
        yield progress_bar.advance
    finally:
        progress_bar.bar.remove()


@contextlib.contextmanager
def waiting(what: str) -> Generator[None]:
    """Show how long the block has run, while it waits for another process."""
    started_s, ended, bar = time.monotonic(), threading.Event(), Bar()
    is_terminal = sys.stderr.isatty()

    def show() -> None:
        while not ended.wait(DELAY_S if is_terminal else WAITING_INTERVAL_S):
            text = f"{what}: {time.monotonic() - started_s:.0f} s so far"
            if is_terminal:
                bar.show(text, 0, 0)
            else:
                print(text, file=sys.stderr, flush=True)

    thread = threading.Thread(target=show, name="waiting", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        bar.remove()


@define
class Bar:
    """A message and a bar on the terminal's last line. Imports rich only when it is first shown."""

    console: Console | None = None
    """Default: a console for stderr."""
    _progress: Progress | None = field(default=None, init=False)

    def show(self, message: str, done: int, total: int) -> None:
        """Draw or update the bar. A total of 0 means unknown."""
        if self._progress is None:
            columns = TextColumn("{task.description}", markup=False), BarColumn()
            console = self.console or PlainConsole(stderr=True)
            self._progress = Progress(*columns, console=console, transient=True)
            self._progress.add_task(message, total=total or None)
            self._progress.start()
        (task,) = self._progress.task_ids
        self._progress.update(task, description=message, completed=done, total=total or None)

    def remove(self) -> None:
        """Take the bar off the screen."""
        if self._progress is not None:
            self._progress.stop()
            self._progress = None


@define
class ProgressBar:
    """The progress of one piece of work."""

    what: str
    total: int
    unit: str
    as_json: bool = False
    started_s: float = field(factory=lambda: time.monotonic(), init=False)
    next_s: float = field(init=False)
    """The earliest time at which the progress is shown again."""
    bar: Bar = field(factory=Bar, init=False)

    def __attrs_post_init__(self) -> None:
        plain = not sys.stderr.isatty()
        self.next_s = self.started_s + (PLAIN_INTERVAL_S if plain else DELAY_S)

    def advance(self, done: int) -> None:
        """Report the amount done so far."""
        now_s = time.monotonic()
        if now_s < self.next_s:
            return
        # The total may have been an estimate, such as the size of the previous snapshot. Once it is
        # exceeded, treat it as unknown.
        if done > self.total:
            self.total = 0
        if self.as_json:
            event = {"event": "progress", "what": self.what, "done": done, "total": self.total}
            print(json.dumps(event), file=sys.stderr, flush=True)
            self.next_s = now_s + PLAIN_INTERVAL_S
            return
        rate = done / (now_s - self.started_s)
        total = f" of {format_count(self.total)}" if self.total else ""
        text = f"{format_count(done)}{total} {self.unit}"
        if rate >= 1:
            text += f", {format_count(rate)} {self.unit}/s"
        remaining = ""
        # Before 1 % is done, the rate mostly reflects startup.
        if self.total and done > 1 and done * 100 >= self.total:
            remaining = f", {max(0, self.total - done) / rate:.0f} s left"
        if not sys.stderr.isatty():
            print(f"{self.what}: {text}{remaining}", file=sys.stderr, flush=True)
            self.next_s = now_s + PLAIN_INTERVAL_S
            return
        self.bar.show(f"{self.what}: {text}{remaining}", done, self.total)
        self.next_s = now_s + 0.1


def format_count(value: float) -> str:
    """Format a number with at most four digits, as in 12.35k."""
    for letter, factor in UNITS:
        if value >= factor:
            return f"{value / factor:.4g}{letter}"
    return f"{value:.0f}"
