"""The program that replays logs for `simulate`, in a process with another hash seed.

replayers.py starts it, and compares the checksums that it returns, to find nondeterminism. Requests
and answers are pickles on stdin and stdout. The first message is the parent's `sys.path`. Each
later one is (logs, directory): with a directory, the first log is saved there, and without one, all
logs are replayed.
"""

import importlib
import importlib.util
import os
import pickle
import sys
import traceback
from pathlib import Path
from typing import Any
from zlib import crc32

from attrs import evolve, frozen

from ...actors import App
from ...actors.limits import Limits
from ...actors.machine.machine import Machine
from ...actors.protocol.build_record import BuildRecord, dropping_values, may_drop_values
from ...actors.protocol.slot_layout import EntryKind
from ...runtime.trackers.outlets import muted_outlets
lazy from ...runtime.builds.build_loader import BuildLoader
lazy from .data_directory import write_directory

MARKER = "LEFTFOLD_SIMULATION_WORKER"
"""Set in a worker, where importing a script must not start its simulation again."""


@frozen
class AppName:
    """Where an App can be imported from."""

    module: str
    attribute: str
    file: str

    def __str__(self) -> str:
        return f"{self.module}:{self.attribute}"

    def load(self) -> App:
        """Import the App. If its module is not found, load it from its file: pytest can import a
        file under a name that `sys.path` does not lead to.
        """
        try:
            module = importlib.import_module(self.module)
        except ModuleNotFoundError:
            spec = importlib.util.spec_from_file_location(self.module, self.file)
            if spec is None or spec.loader is None:
                raise
            module = sys.modules[self.module] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(module)
        return getattr(module, self.attribute)


@frozen
class Log:
    """The log of a scenario. Each entry is (log time, kind, body). In place of a build's name, its
    build records hold an index into `apps`, which includes the Apps that were refused.
    """

    apps: tuple[AppName, ...]
    limits: Limits
    seed: int
    entries: list[tuple[int, int, bytes]]
    active: int
    """The number of the App that is active at its end."""


@muted_outlets()
def digests(log: Log) -> list[int]:
    """Replay a log, and return a checksum of each entry's outputs, followed by one of the final
    state.
    """
    apps = [name.load() for name in log.apps]
    machine = Machine(apps[0], log.limits, log.seed, load=lambda build: apps[int(build.names or 0)])
    checksums = [
        crc32(machine.apply_entry(index, *entry)) for index, entry in enumerate(log.entries, 1)
    ]
    return [*checksums, crc32(machine.state_digest())]


def save(log: Log, directory: Path) -> None:
    """Write the log as a data directory, with the sources of its builds as a replica keeps them."""
    # Keep each build's sources in one entry. Further entries would move the commands, whose results
    # may depend on their positions.
    records = [
        BuildLoader.of(name.load(), str(name), Path.cwd(), parts_max=1).offered for name in log.apps
    ]

    def with_sources(time_ns: int, kind: int, body: bytes) -> tuple[int, int, bytes]:
        """Replace an entry's build record, which has only the App's index, with the whole record.
        It keeps the entry's rules, and any consent to drop stored values.
        """
        is_build = kind in (EntryKind.TERM_START, EntryKind.UPGRADE)
        record = BuildRecord.read(body) if is_build else None
        if record is None:
            return time_ns, kind, body
        whole = evolve(records[int(record.names or 0)], rules=record.rules).encode()
        return time_ns, kind, dropping_values(whole) if may_drop_values(body) else whole

    entries = [with_sources(*entry) for entry in log.entries]
    write_directory(directory, str(log.apps[log.active]), log.limits, log.seed, entries)


def main() -> None:
    """Answer requests until stdin is closed. An answer is a result, or a traceback as a string."""
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Handlers may print.
    sys.path[:] = pickle.load(sys.stdin.buffer)
    while sys.stdin.buffer.peek(1):  # pyright: ignore[reportAttributeAccessIssue, reportUnknownMemberType]
        logs, directory = pickle.load(sys.stdin.buffer)
        answer: Any
        try:
            answer = save(logs[0], directory) if directory else [digests(log) for log in logs]
        except Exception:  # noqa: BLE001 - the parent reports it
            answer = traceback.format_exc()
        pickle.dump(answer, answers)
        answers.flush()
