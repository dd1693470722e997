"""Narrows down where a condition over the whole state became true, without checking after each
command.

One check costs about as much as replaying one command for each actor in the state. So the log is
replayed at full speed, and checked at intervals that grow with the state. The first interval that
ends with the condition true is searched again with shorter intervals, until it is short enough to
check every command.

A condition that becomes true and false again between two checks is missed. So a log is narrowed
only on request, and a short log not at all.
"""

import sys
from collections.abc import Callable

from ....actors import App
from ....actors.machine.machine import Machine
from ....actors.snapshot.reader import LoadBuild
from ...terminal.progress_bar import progress
from ..fold import fold
from ..log_reader import History

COMMAND_BYTES = 64
"""About the size of a command in the log. Measuring in bytes saves counting the slots."""
EXACT_COMMANDS = 2_000
"""A log of at most this many commands is not narrowed."""
INTERVAL_COMMANDS = 500
"""The shortest interval between checks in the first pass."""
EXACT_WORK = 5_000_000
"""An interval is short enough once its commands times the number of actors is at most this."""
FAN_OUT = 32
"""The number of shorter intervals into which each further pass divides an interval."""
SLOW = (
    "Checking the state after each command can take long. --no-exact is much faster, but may find a "
    "later match than the first."
)


def narrow(
    history: History,
    app: App,
    holds: Callable[[Machine], bool],
    first: int,
    last: int,
    load: LoadBuild | None,
    exact: bool,
) -> tuple[int, int] | None:
    """Return the entries (first, last) in which to check every command, or None if no check found
    the condition true. If `exact`, the range is not narrowed."""
    first = max(first, (history.earliest or 0) + 1)
    if _is_short(history, first, last):
        return first, last
    if exact:
        print(f"leftfold: {SLOW}", file=sys.stderr)
        return first, last
    original_first = first
    interval = None  # The first pass chooses its intervals by the size of the state.
    while hit := _first_interval(history, app, holds, first, last, load, interval):
        previous_range = first, last
        first, last, commands, actors = hit
        is_narrower = (first, last) != previous_range
        if commands * actors <= EXACT_WORK or not is_narrower:
            if first > original_first:
                print(
                    f"leftfold: Entries before {first} were checked at intervals.", file=sys.stderr
                )
            return first, last
        interval = commands // FAN_OUT
    return None


def _is_short(history: History, first: int, last: int) -> bool:
    """Whether these entries hold at most about EXACT_COMMANDS commands."""
    size = 0
    for run in history.runs(first, last):
        size += len(run)
        if size > EXACT_COMMANDS * COMMAND_BYTES:
            return False
    return True


def _first_interval(
    history: History,
    app: App,
    holds: Callable[[Machine], bool],
    first: int,
    last: int,
    load: LoadBuild | None,
    interval: int | None,
) -> tuple[int, int, int, int] | None:
    """Find the first interval at whose end the condition holds, with checks every `interval`
    commands. Return its first and last entry, its number of commands, and the number of actors at
    its end."""
    machine = fold(history, app, first - 1, load=load)
    interval_first, interval_bytes = first, 0
    with progress("narrowing", last - first + 1, "entries") as advance:
        for entry, body in history.entries(first, last):
            machine.replay(entry, body)
            interval_bytes += len(body) or COMMAND_BYTES
            actors = machine.state.actors_count
            interval_commands = max(INTERVAL_COMMANDS, actors) if interval is None else interval
            is_due = interval_bytes >= interval_commands * COMMAND_BYTES
            # The first entry is checked too: the condition may have held all along.
            if is_due or entry.index in (first, last):
                if holds(machine):
                    return interval_first, entry.index, interval_bytes // COMMAND_BYTES, actors
                interval_first, interval_bytes = entry.index + 1, 0
                advance(entry.index - first)
    machine.warn()
    return None
