"""Replays a replica's log, and prints digests and counts as JSON, to compare two replays.

The replay needs the replica's hash seed from the start of the interpreter, so it runs in its own
process:

    python -P -m leftfold.tools.history.digest_worker DIRECTORY [INDEX]
"""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from attrs import frozen

from ...actors.machine.machine import Outputs
from ...actors.post import POST
from ...actors.protocol.slot_layout import EntryKind, SlotType
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import slots_of
from .builds import builds_of
from .fold import apply, begin, entries_between, environment_of
from .log_reader import open_history
from .worker import command_for, take_stdout


@frozen(kw_only=True)
class LogDigest:
    """The digests and counts after replaying a log up to an index."""

    index: int
    state_digest: str
    outputs_digest: str
    commands: int
    events: dict[str, int]
    difference: str
    """See `Replay.difference`."""


def digest_log(directory: Path, index: int | None = None) -> LogDigest:
    """Replay a directory's log in a separate process, up to an index or to its end."""
    identity = open_history(directory).identity
    arguments = [*command_for("digest_worker"), str(directory)]
    result = subprocess.run(
        [*arguments, *([] if index is None else [str(index)])],
        env=environment_of(identity),
        capture_output=True,
        check=False,
    )
    if result.returncode:
        raise OperatorError(f"The log cannot be replayed: {result.stderr.decode().strip()}")
    return LogDigest(**json.loads(result.stdout))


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


def _fold(directory: Path, wanted: list[int]) -> dict[str, Any]:
    history = open_history(directory)
    builds = builds_of(history)
    # The whole log, or what is left of it after the oldest snapshot.
    start = 0 if history.first == 1 else min(history.snapshots, default=0)
    machine = begin(history, builds.app, start, load=builds.load)
    last = wanted[0] if wanted else history.last
    outputs = Outputs()
    events: Counter[str] = Counter()
    commands = 0
    for entry, body in entries_between(history, machine.state.index + 1, last):
        apply(machine, entry, body, outputs)
        if entry.kind == EntryKind.COMMANDS:
            commands += sum(kind == SlotType.COMMAND for kind, _, _ in slots_of(body))
        for kind, tag, _ in slots_of(memoryview(bytes(outputs.egress))):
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
