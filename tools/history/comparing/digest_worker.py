"""Replays a replica's log, and prints digests and counts as JSON, to compare two replays.

The replay needs the replica's hash seed from the start of the interpreter, so it runs in its own
process:

    python -P -m leftfold.tools.history.comparing.digest_worker DIRECTORY [INDEX]

A handler that does not return ends the process, so that a backup or a restore does not wait forever.
"""

import json
import mmap
import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import Any

from attrs import frozen

from ....actors.machine.machine import Outputs
from ....actors.post import POST
from ....actors.protocol.slot_layout import EntryKind, SlotType
from ....runtime.errors import OperatorError
from ....runtime.protocol.slots import EntryHeader, slots_of
from ....runtime.replica.out_of_memory import ending_of, has_lacked_memory
from ..builds import builds_of
from ..fold import apply, begin, entries_between, environment_of
from ..log_reader import open_history
from .worker import command_for, take_stdout

STUCK_S = 30
"""How long the handlers of one entry may run."""
WATCH_VARIABLE = "LEFTFOLD_REPLAY_WATCH"
"""The environment variable that gives the worker that limit, and the descriptor of a file in which
it notes what is running."""
POSITION = Struct("QQQ")
"""The content of that file: the index, the ordinal and the message id of what is running."""


class ReplayStuck(OperatorError):
    """A handler has not returned."""


class ReplayOutOfMemory(OperatorError):
    """The kernel has killed the replay."""


@frozen(kw_only=True)
class LogDigest:
    """The digests and counts after replaying a log up to an index."""

    index: int
    state_digest: str
    outputs_digest: str
    commands: int
    events: dict[str, int]
    difference: str
    """Where the replay differs from what clients received, or "" (`Replay.difference`)."""


def digest_log(directory: Path, index: int | None = None) -> LogDigest:
    """Replay a directory's log in a separate process, up to an index or to its end."""
    identity = open_history(directory).identity
    arguments = [*command_for("digest_worker"), str(directory)]
    with tempfile.TemporaryFile() as position:
        position.truncate(POSITION.size)
        result = subprocess.run(
            [*arguments, *([] if index is None else [str(index)])],
            env=environment_of(identity) | {WATCH_VARIABLE: f"{STUCK_S} {position.fileno()}"},
            pass_fds=[position.fileno()],
            cwd=directory if _is_working_directory_gone() else None,
            capture_output=True,
            check=False,
        )
        entry, ordinal, _ = POSITION.unpack(os.pread(position.fileno(), POSITION.size, 0))
    if result.returncode == -signal.SIGALRM:
        raise ReplayStuck(
            f"In a replay, the handler at {entry}.{ordinal} has not returned within {STUCK_S} s. "
            f"If it never does, start the replica with --skip {entry}.{ordinal}."
        )
    if has_lacked_memory(result.returncode):
        raise ReplayOutOfMemory(
            "The replay of the log was killed, probably for lack of memory: it needs room for a "
            "copy of the state."
        )
    if result.returncode:
        reason = result.stderr.decode().strip() or f"the replay {ending_of(result.returncode)}."
        raise OperatorError(f"The log cannot be replayed: {reason}")
    return LogDigest(**json.loads(result.stdout))


def _is_working_directory_gone() -> bool:
    """Return whether the working directory was deleted. A schedule of backups may outlive the
    folder of its release. The replay then needs another directory to run in, and takes the app from
    the log."""
    try:
        Path.cwd()
    except FileNotFoundError:
        return True
    return False


def main() -> int:
    """Replay in this process, and print the result."""
    directory = Path(sys.argv[1])
    try:
        with take_stdout() as result:
            digest = _fold(directory, [int(index) for index in sys.argv[2:]])
            result.write(json.dumps(digest).encode())
    except OperatorError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


@contextmanager
def time_limit(entry: EntryHeader, limit_s: int) -> Generator[None]:
    """End this process by SIGALRM if the block takes too long to apply the entry."""
    # The signal has no handler, so it also ends a process that is stuck in compiled code. An
    # upgrade has no limit, since it may rightly take long.
    signal.alarm(limit_s if entry.kind in (EntryKind.COMMANDS, EntryKind.TIME) else 0)
    try:
        yield
    finally:
        signal.alarm(0)


def _fold(directory: Path, wanted: list[int]) -> dict[str, Any]:
    """Replay the log, and return the fields of a `LogDigest`. `wanted` holds the index at which to
    stop, or is empty for the log's end."""
    history = open_history(directory)
    builds = builds_of(history)
    # Without the variable, there is no time limit, and the memory below belongs to no file.
    limit_s, descriptor = map(int, os.environ.pop(WATCH_VARIABLE, "0 -1").split())
    # The machine notes here what it is running, so that the parent can read it after a kill.
    position = memoryview(mmap.mmap(descriptor, POSITION.size)).cast("Q")
    # Replay the whole log, or what is left of it after the oldest snapshot.
    start = 0 if history.first == 1 else min(history.snapshots, default=0)
    machine = begin(history, builds.app, start, position, load=builds.load)
    last = wanted[0] if wanted else history.last
    outputs = Outputs()
    events: Counter[str] = Counter()
    commands = 0
    for entry, body in entries_between(history, machine.state.index + 1, last):
        with time_limit(entry, limit_s):
            apply(machine, entry, body, outputs)
        if entry.kind == EntryKind.COMMANDS:
            commands += sum(kind == SlotType.COMMAND for kind, _, _ in slots_of(body))
        for kind, tag, _ in slots_of(memoryview(bytes(outputs.egress))):
            # The tag is the event's message id. A post to another cluster travels as an event too.
            if kind == SlotType.EVENT and tag != POST:
                events[machine.app.messages[tag].__name__] += 1
        outputs.egress.clear()
    return {
        "index": machine.state.index,
        "state_digest": machine.state_digest().hex(),
        "outputs_digest": f"{machine.digest:08x}",
        "commands": commands,
        "events": dict(events),
        "difference": machine.difference(),
    }


if __name__ == "__main__":
    sys.exit(main())
