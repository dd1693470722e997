"""Replays a replica's log in this process, to any position; no client is answered.

The state is a fold over the log: the same code, seeds and environment give the same state. Python
is therefore restarted if the environment differs in a way that could affect a replay: the hash
seed, the time zone, the locale. `load` gives the code of each build that the log names (builds.py);
without it, `app` replays everything. A tool that shows results must also show the machine's
`warning` (checked_replay.py).

Two parameters are passed on to the machine. `watch` is called with the ordinal of each command just
before it runs. `position` is a buffer in which the machine notes the command that it is running.
"""

import os
import sys
from collections.abc import Iterable, Iterator
from typing import NoReturn

from attrs import astuple

from ...actors import App
from ...actors.limits import Limits
from ...actors.machine.machine import Machine, Outputs
from ...actors.machine.recording.observers import Watch
from ...actors.protocol.slot_layout import EntryKind
from ...actors.snapshot.reader import LoadBuild
from ...actors.snapshot.writer import empty
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import EntryHeader, padded, slots_of
from ...runtime.replica.identity import Identity
from ...runtime.replica.out_of_memory import make_expendable
from ..terminal.progress_bar import progress
from .checked_replay import CutEntry, Replay
from .log_reader import TOO_OLD, History
from .start_point import restore_nearest

Entry = tuple[EntryHeader, memoryview]
CHANGING_RESULTS = ("PYTHONOPTIMIZE", "PYTHONWARNINGS", "PYTHONINTMAXSTRDIGITS", "PYTHONTZPATH")
"""The environment variables that a replica does not inherit. They remove assertions, make warnings
raise, and the like."""


def environment_of(identity: Identity) -> dict[str, str]:
    """Return this process's environment, adjusted to match the replica's processes."""
    inherited = {name: value for name, value in os.environ.items() if name not in CHANGING_RESULTS}
    return inherited | {
        "PYTHONHASHSEED": str(identity.hash_seed),
        "TZ": "UTC",
        "LC_ALL": "C.UTF-8",
    }


def restart_in_environment_of(identity: Identity, words: list[str] | None = None) -> None:
    """Start this command again in the replica's environment, unless it has that environment
    already. `words` replace its command line."""
    if environment_of(identity) != os.environ or sys.flags.optimize:
        restart_in(identity, words)


def restart_in(identity: Identity, words: list[str] | None = None) -> NoReturn:
    """Replace this process with a new run of its command, in the replica's environment."""
    sys.stdout.flush()
    arguments = [sys.executable, "-P", "-m", "leftfold.tools", *(words or sys.argv[1:])]
    os.execve(sys.executable, arguments, environment_of(identity))


def check_index(history: History, index: int) -> None:
    """Raise OperatorError if the state at this index cannot be reconstructed."""
    earliest = history.earliest
    if earliest is None:
        raise OperatorError(_nothing_before(history))
    if not max(1, earliest) <= index <= history.last:
        first = history.kept_from
        remedy = f" {TOO_OLD}" if 0 < index < first else ""
        raise OperatorError(
            f"Entry {index} cannot be reached: the retained log goes from {first} to "
            f"{history.last}.{remedy}"
        )


def _nothing_before(history: History) -> str:
    return (
        f"The log begins at {history.first}, and there is no snapshot that it continues from: the "
        "state before it is lost, so nothing can be replayed. Use another replica's directory, or "
        "a backup."
    )


def begin(
    history: History,
    app: App,
    index: int,
    position: memoryview | None = None,
    watch: Watch | None = None,
    load: LoadBuild | None = None,
) -> Replay:
    """Return a machine at `index`, or as close before it as possible.

    It comes from the newest snapshot up to `index`, or is new, at the log's beginning. Raises
    OperatorError if neither is available.
    """
    make_expendable()  # A replica beside this process must outlive it.
    try:
        machine = restore_nearest(
            history.snapshots, history.identity, app, index, position, watch, load
        )
    except OperatorError as error:
        if history.first != 1:
            raise
        print(f"leftfold: {error} Replaying from the log's beginning.", file=sys.stderr)
        machine = None
    if machine is None:
        return new_machine(history, app, position, watch, load)
    machine.follow(history)
    return machine


def new_machine(
    history: History,
    app: App,
    position: memoryview | None = None,
    watch: Watch | None = None,
    load: LoadBuild | None = None,
) -> Replay:
    """Return a machine at the log's beginning. Raises OperatorError if the log does not begin at
    entry 1."""
    if history.first != 1:
        raise OperatorError(_nothing_before(history))
    limits = Limits(**history.identity.limits)
    state = empty(limits)
    # The app has been numbered with the ids that the log has assigned.
    if load is None and app is not app.written:
        state.ids = dict(app.ids)
    machine = Replay(
        app,
        limits,
        history.identity.hash_seed,
        state=state,
        position=position,
        watch=watch,
        load=load,
    )
    machine.follow(history)
    return machine


def with_watch(
    machine: Machine,
    watch: Watch | None,
    skips: Iterable[tuple[int, int]],
    load: LoadBuild | None,
    strict: bool = False,
) -> Replay:
    """Return a machine that takes over the state of `machine`, with another `watch`. `skips` has
    the (index, ordinal) of each command that an operator has skipped, which it must not run."""
    app, limits, seed, state = machine.app, machine.limits, machine.seed, machine.state
    watched = Replay(
        app,
        limits,
        seed,
        strict=strict,
        state=state,
        watch=watch,
        load=load,
        indexes=machine.indexes,
    )
    if isinstance(machine, Replay):
        watched.take_check_of(machine)
    for skipped in skips:
        watched.skip(*skipped)
    return watched


def entries_between(
    history: History, first: int, index: int, ordinal: int | None = None
) -> Iterator[Entry]:
    """Yield the entries from `first` to `index`. If `ordinal` is given, the last entry is cut after
    that command."""
    for entry, body in history.entries(first, index):
        if entry.index == index and ordinal is not None and entry.kind == EntryKind.COMMANDS:
            yield CutEntry(*astuple(entry)), cut(body, ordinal)
        else:
            yield entry, body


def cut(body: memoryview, ordinal: int) -> memoryview:
    """Return the slots of an entry's body, up to and including the command with this ordinal."""
    end = 0
    for at, (_, _, slot) in enumerate(slots_of(body)):
        end += padded(len(slot))
        if at == ordinal:
            return body[:end]
    raise OperatorError(
        f"The entry holds no command {ordinal}: the last one is {body_count(body) - 1}."
    )


def body_count(body: memoryview) -> int:
    """Count the slots in an entry's body."""
    return sum(1 for _ in slots_of(body))


def apply(machine: Machine, entry: EntryHeader, body: memoryview, outputs: Outputs) -> None:
    """Apply one entry; a `Replay` also checks it."""
    if isinstance(machine, Replay):
        outputs.egress += machine.replay(entry, body)
    else:
        machine.apply(entry.index, entry.time_ns, entry.kind, body, outputs=outputs)


def fold(
    history: History,
    app: App,
    index: int,
    ordinal: int | None = None,
    load: LoadBuild | None = None,
) -> Replay:
    """Return the machine at a position of the log: after the entry `index`, or after its command
    `ordinal`."""
    # Snapshots hold whole entries, so a position within an entry needs the state before it.
    machine = begin(history, app, index if ordinal is None else index - 1, load=load)
    advance_to(machine, history, index, ordinal)
    return machine


def advance_to(machine: Machine, history: History, index: int, ordinal: int | None = None) -> None:
    """Continue the replay up to a position."""
    outputs = Outputs()
    start = machine.state.index
    with progress("replaying", index - start, "entries") as advance:
        for entry, body in entries_between(history, start + 1, index, ordinal):
            apply(machine, entry, body, outputs)
            outputs.egress.clear()
            advance(entry.index - start)
