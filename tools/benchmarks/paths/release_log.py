"""Writes the data directory of an app that has been released many times, and keeps its whole history.

The app has ten classes and 100 methods, and each release changes a constant. Restarting a replica for
each would take minutes, so the entries are written directly. A real replica then replays them, takes
the only snapshot, and applies the last command.
"""

import multiprocessing
import os
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from ....actors.limits import Limits
from ....actors.message import message_version
from ....actors.protocol.assigned_ids import assign
from ....actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, padded
from ....runtime.builds.build_loader import BuildLoader
from ....runtime.builds.load_app import load_app
from ...replicas.admin_client import AdminClient
from ...replicas.child_process import Child
from ...replicas.snapshot_request import take_snapshot
from ...simulation.data_directory import write_directory
from ..millions import wait_out_snapshot
from .costs import leftfold

APP = "released:app"
CLASSES = METHODS = 10
COMMANDS_PER_RELEASE = 10
SESSION = bytes(range(16))
PATIENCE_S = 900
HEAD = "from leftfold import Actor, App, Rejected, command\n\nFEE = {fee}\n"
CLASS = (
    "\nclass Account{number}(Actor[str]):\n    cents: int = 0\n    notes: dict[str, int] = {{}}\n"
)
METHOD = """
    @command
    def deposit{number}(self, cents: int, note: str = "") -> int:
        if cents <= 0:
            raise Rejected("the amount must be positive")
        self.cents += cents - FEE
        self.notes[note] = cents
        return self.cents
"""


def source_of(release: int) -> str:
    """Return the source of the app's module in this release."""
    methods = "".join(METHOD.format(number=number) for number in range(METHODS))
    classes = "".join(CLASS.format(number=number) + methods for number in range(CLASSES))
    names = ", ".join(f"Account{number}" for number in range(CLASSES))
    return (
        f"{HEAD.format(fee=release)}{classes}\napp = App(actors=[{names}], strict_releases=True)\n"
    )


def write_releases(project: Path, count: int) -> None:
    """Fill a new directory with the newest code, and with `data`."""
    project.mkdir()
    releases = [_release_in_fork(project, number) for number in range(count)]
    began_ns = time.time_ns() - 10**9
    entries = ((began_ns + at, *entry) for at, entry in enumerate(_entries(releases)))
    write_directory(project / "data", APP, Limits(), 1, entries)
    replica = Child(APP, project / "data", PATIENCE_S, environment={"PYTHONPATH": str(project)})
    replica.start()
    try:
        with AdminClient(("127.0.0.1", replica.port)) as client:
            wait_out_snapshot(client)
            take_snapshot(client, replica.directory)
        leftfold(project, "call Account0 last deposit0 1000 --dir data")
    finally:
        replica.stop()


def _entries(releases: list[tuple[bytes, bytes]]) -> Iterator[tuple[int, bytes]]:
    for number, (build, commands) in enumerate(releases):
        yield EntryKind.UPGRADE if number else EntryKind.TERM_START, build
        if not number:
            opening = COMMAND.pack(COMMAND.size, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)
            yield EntryKind.COMMANDS, opening
        yield EntryKind.COMMANDS, commands


def _release_in_fork(project: Path, number: int) -> tuple[bytes, bytes]:
    """Make a release in a fork, since each needs a process that has imported no other."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as executor:
        return executor.submit(_release, project, number).result()


def _release(project: Path, number: int) -> tuple[bytes, bytes]:
    """Write the source of a release. Returns its encoded build record, and its encoded commands."""
    os.chdir(project)
    Path("released.py").write_text(source_of(number))
    written = load_app(APP, project)
    build = BuildLoader.of(written, APP, project, tried=False).offered.encode()
    app = written.numbered(assign({}, written.claims, []))
    commands = b""
    for at, route in zip(range(COMMANDS_PER_RELEASE), app.commands.values(), strict=False):
        message_id, body = app.encode(route.message(1000))
        key = f"account-{at}".encode()
        request = number * COMMANDS_PER_RELEASE + at + 1
        length, version = COMMAND.size + len(key) + len(body), message_version(route.message)
        head = COMMAND.pack(
            length, SlotType.COMMAND, message_id, SESSION, request, request, len(key), version
        )
        commands += padded(head + key + body)
    return build, commands
