"""Narrows down where a condition over the whole state became true, without checking after each command.

A check costs about as much as replaying one command per actor. So the log is replayed at full speed
and checked at intervals that grow with the state; the first interval that ends with the condition
true is searched again with shorter ones. A condition that becomes true and false again between two
checks is missed, so a log is narrowed only on request, and a short one not at all.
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
INTERVAL_COMMANDS = 500
EXACT_WORK = 5_000_000
"""Commands times actors that are worth checking one by one."""
FAN_OUT = 32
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
    """The entries (first, last) in which to check every command; None if no check found it true."""
    first = max(first, (history.earliest or 0) + 1)
    size = 0
    for run in history.runs(first, last):
        if (size := size + len(run)) > EXACT_COMMANDS * COMMAND_BYTES:
            break
    else:
        return first, last
    if exact:
        print(f"leftfold: {SLOW}", file=sys.stderr)
        return first, last
    start, interval = first, None
    while hit := _first_interval(history, app, holds, first, last, load, interval):
        is_narrower = hit[:2] != (first, last)
        first, last, commands, actors = hit
        if commands * actors <= EXACT_WORK or not is_narrower:
            if first > start:
                print(
                    f"leftfold: Entries before {first} were checked at intervals.", file=sys.stderr
                )
            return first, last
        interval = commands // FAN_OUT
    return None


def _first_interval(
    history: History,
    app: App,
    holds: Callable[[Machine], bool],
    first: int,
    last: int,
    load: LoadBuild | None,
    interval: int | None,
) -> tuple[int, int, int, int] | None:
    """The first and last entry of an interval, its commands, and the actors at its end."""
    machine = fold(history, app, first - 1, load=load)
    start, size = first, 0
    with progress("narrowing", last - first + 1, "entries") as advance:
        for entry, body in history.entries(first, last):
            machine.replay(entry, body)
            size += len(body) or COMMAND_BYTES
            actors = machine.state.actors_count
            due = max(INTERVAL_COMMANDS, actors) if interval is None else interval
            # The first entry is checked too: the condition may have held all along.
            if size >= due * COMMAND_BYTES or entry.index in (first, last):
                if holds(machine):
                    return start, entry.index, size // COMMAND_BYTES, actors
                start, size = entry.index + 1, 0
                advance(entry.index - first)
    machine.warn()
    return None
