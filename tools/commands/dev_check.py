"""Checks one save for `leftfold dev`, in a process that has imported leftfold before the save.

The process answers two requests, each with a line of JSON:

1. The verdict: it imports the saved code, and activates it on its own copy of the state. The replica
   is not restarted until that has succeeded.
2. The report of `leftfold upgrade --check`, on the log as it was at the verdict. This takes much
   longer, so it is requested once the saved code serves.
"""

import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import msgspec

from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.replica import acknowledged
from ...runtime.replica.identity import IDENTITY_NAME, load_identity
from ...shm import die_with_parent
from ..history.builds import builds_of
from ..history.comparing import worker
from ..history.comparing.check_worker import try_build
from ..history.comparing.upgrade_check import check_upgrade
from ..history.fold import environment_of, fold
from ..history.log_reader import History, open_history
from ..replicas.temporary_directory import temporary_directory


class Check:
    """The process, as `leftfold dev` sees it."""

    def __init__(self, app: str, directory: Path, last: int) -> None:
        """Start it. Raises OperatorError if the directory holds no replica."""
        environment = environment_of(load_identity(directory)) | {"PYTHONDONTWRITEBYTECODE": "1"}
        with ExitStack() as stack:
            scratch = stack.enter_context(temporary_directory("leftfold-dev"))
            self._errors = stack.enter_context(tempfile.TemporaryFile())
            arguments = map(str, (app, directory, last, scratch, os.getpid()))
            self._process = subprocess.Popen(
                [*worker.command_for("dev_check", "commands"), *arguments],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                process_group=0,  # So that `close` ends its replays too.
            )
            stack.enter_context(self._process)
            self._resources = stack.pop_all()

    def refusal(self) -> str:
        """Why the saved code cannot continue the log; empty if it can. Raises OperatorError if it
        cannot be imported."""
        self._request()
        return self._answer()

    def request_report(self) -> None:
        """Begin the comparison, after a verdict without a refusal."""
        self._request()

    def report(self) -> dict[str, Any] | None:
        """The report, once it has arrived. Raises OperatorError."""
        assert self._process.stdout is not None
        poll = select.poll()
        poll.register(self._process.stdout, select.POLLIN)
        return self._answer() if poll.poll(0) else None

    def close(self) -> None:
        """End the process, whatever it is doing."""
        if self._process.returncode is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        self._resources.close()

    def _request(self) -> None:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # `_answer` says why it has ended.
            os.write(self._process.stdin.fileno(), b"\n")

    def _answer(self) -> Any:
        assert self._process.stdout is not None
        if (line := self._process.stdout.readline()).endswith(b"\n"):
            return msgspec.json.decode(line)
        code = self._process.wait()
        self._errors.seek(0)
        printed = self._errors.read().decode(errors="replace").strip()
        raise OperatorError(printed or f"The check of the saved code exited with code {code}.")


def main() -> int:
    """The process itself."""
    app, directory, last, scratch, parent = sys.argv[1:]
    die_with_parent(int(parent))
    return worker.serve(_answers(app, Path(directory), int(last), Path(scratch)))


def _answers(app: str, directory: Path, last: int, scratch: Path) -> Iterator[bytes]:
    requests, flush = worker.take_stdin(), b""
    requests.readline()
    load_app(app)
    history = open_history(directory)
    history.directory = _link_open_files(history, scratch / "replica")
    yield msgspec.json.encode(_refusal(history, app)) + b"\n"
    yield flush

    requests.readline()
    yield msgspec.json.encode(check_upgrade(history, app, Path.cwd(), last).to_dict()) + b"\n"


def _refusal(history: History, app: str) -> str:
    try:
        builds = builds_of(history, local_name=app)
        machine = fold(history, builds.app, history.last, load=builds.load)
        if builds.load is None:  # The log names no build, so the saved code has replayed it.
            return ""
        return try_build(machine, builds.local_record)
    except OperatorError as error:
        return str(error)


def _link_open_files(history: History, target: Path) -> Path:
    """A directory in which the report's replays find this history. A restart takes snapshots, after
    which the replica may remove the files with the commands to compare."""
    for file in (*history.segments.values(), *history.snapshots.values()):
        link = target / file.path.relative_to(history.directory)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(f"/proc/{os.getpid()}/fd/{file.descriptor}")
    shutil.copy(history.directory / IDENTITY_NAME, target)
    with suppress(FileNotFoundError):
        shutil.copy(history.directory / acknowledged.NAME, target)
    return target
