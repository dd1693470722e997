"""`leftfold top`: a replica's metrics, live in the terminal, until q is pressed.

Every value is the difference of two readings (tools/metrics/sample.py), so watching costs the
replica nothing. For a dead replica, its last metrics are shown and marked as such.

Only tables that fit completely are shown, and each has a key that brings it to the top. An 80 by 24
terminal shows the app's handlers and a command's path through the processes.
"""

import contextlib
import os
import select
import sys
import termios
import time
import tty
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Annotated

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from ...actors.protocol.plain_text import one_line
from ...runtime.errors import OperatorError
from ..metrics.sample import Window, take_reading
from ..metrics.tables import (
    handlers_table,
    headline,
    hops_table,
    processes_table,
    rings_table,
    servers_table,
    slow_table,
)
from ..replicas.find_cluster import find_cluster
from ..replicas.lasting_path import lasting_path
from ..terminal.console import PlainConsole
from ..terminal.option_ranges import DAY_S, between
from .status import ask_replica, other_offer

HANDLERS_SHOWN, HANDLERS_SHOWN_SHORT = 8, 4
"""How many handlers are shown along with other tables, in a tall and in a short terminal."""
SHORT_LINES = 40
"""A terminal with fewer lines than this counts as short."""
BUILD_POLL_S = 5.0
"""How often the replica is asked for its active build."""
QUIT = b"qQ\x03\x1b"
"""The keys that quit: q, Q, Ctrl-C and Escape."""
TABLES = {
    "h": "handlers",
    "w": "waits",
    "v": "servers",
    "s": "slow log",
    "p": "processes",
    "r": "rings",
}
"""The tables by their hotkeys, most important first."""
OFTEN_EMPTY = ("v", "s")
"""The tables that, while they have no rows, are shown only on request."""


def top(
    directory: Path | None = None, /, *, interval: Annotated[float, between(0.1, DAY_S)] = 1.0
) -> None:
    """Show a replica's metrics live, until you press q. For a stopped one, show its last metrics.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    interval
        Seconds between updates. Each update shows the activity since the previous one.
    """
    directory = lasting_path(find_cluster(directory).replica())
    before = take_reading(directory)
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise OperatorError(
            "`leftfold top` needs a terminal: use `leftfold stat` in a pipe or a script."
        )
    console = PlainConsole()
    live = Live(console=console, screen=True, auto_refresh=False, vertical_overflow="crop")
    window = Window(before, before)  # The two readings whose difference is shown.
    chosen = ""  # The hotkey that was pressed last.
    build = active_build(directory)
    next_reading_s = time.monotonic() + interval
    next_poll_s = time.monotonic() + BUILD_POLL_S
    with _keys() as keyboard, live:
        while True:
            live.update(render(console, window, chosen, build), refresh=True)
            while pressed := _pressed(keyboard, next_reading_s - time.monotonic()):
                if any(key in QUIT for key in pressed):
                    return
                if hotkeys := [key for key in pressed.decode(errors="replace") if key in TABLES]:
                    chosen = hotkeys[-1]
                    live.update(render(console, window, chosen, build), refresh=True)
            next_reading_s = time.monotonic() + interval
            after = take_reading(directory)
            # A dead replica has no window, so its totals since startup are shown.
            window = Window(before, after) if after.alive else Window(after, after)
            before = after
            if time.monotonic() >= next_poll_s:
                build = active_build(directory)
                next_poll_s = time.monotonic() + BUILD_POLL_S


def active_build(directory: Path) -> str:
    """The active build, and this replica's offer if different; empty if it does not answer."""
    reply = ask_replica(directory)
    if not reply["build"]:
        return ""
    other = other_offer(reply)
    return f"build {reply['build']}" + (f", offers {other}" if other else "")


def render(console: Console, window: Window, chosen: str = "", build: str = "") -> Group:
    """One frame of the display: the table selected by its hotkey, and any others that fit."""
    head = headline(window)
    if build:
        head.append(f"\n{one_line(build)}")
    keys = "  ".join(f"{key}: {name}" for key, name in TABLES.items())
    free_lines = console.height - len(console.render_lines(head, pad=False)) - 1
    shown: list[Table] = []
    # The chosen table comes first, and may take all free lines. Each table needs one for its
    # header.
    for key in sorted(TABLES, key=lambda key: key != chosen):
        handlers = HANDLERS_SHOWN_SHORT if console.height < SHORT_LINES else HANDLERS_SHOWN
        rows = free_lines - 1 if key == chosen else min(handlers, free_lines - 1)
        table = _table(console, window, key, rows)
        if key in OFTEN_EMPTY and key != chosen and not table.row_count:
            continue
        if table.row_count < free_lines:
            free_lines -= table.row_count + 1
            shown.append(table)
    parts: list[RenderableType] = [head]
    for table in shown:
        if free_lines > 0:  # Room for a line between two tables.
            parts.append(Text())
            free_lines -= 1
        parts.append(table)
    return Group(*parts, Text(f"{keys}  q: quit", style="dim", no_wrap=True))


def _table(console: Console, window: Window, key: str, rows: int) -> Table:
    """The table with this hotkey, in the widest form that fits the terminal."""
    builders: dict[str, Callable[[bool], Table]] = {
        "h": lambda wide: handlers_table(window, max(1, rows), wide=wide),
        "w": lambda wide: hops_table(window, wide=wide),
        "v": lambda wide: servers_table(window, wide=wide),
        "s": lambda wide: slow_table(window, max(1, rows), wide=wide),
        "p": lambda wide: processes_table(window, wide=wide),
        "r": lambda wide: rings_table(window, wide=wide),
    }
    table = builders[key](True)
    unlimited = console.options.update(max_width=1_000)
    wide_form_fits = console.measure(table, options=unlimited).maximum <= console.width
    return table if wide_form_fits else builders[key](False)


@contextlib.contextmanager
def _keys() -> Generator[int]:
    """Read single keys without echo, and restore the terminal afterwards."""
    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    tty.setcbreak(descriptor)
    try:
        yield descriptor
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def _pressed(keyboard: int, seconds: float) -> bytes:
    """Wait up to `seconds` for a key. A closed terminal counts as pressing q."""
    if select.select([keyboard], [], [], max(0.0, seconds))[0]:
        return os.read(keyboard, 64) or QUIT[:1]
    return b""
