"""Checks one save for `leftfold dev`, in a fork of a process that has imported leftfold.

The fork gives two answers, each as a line of JSON:

1. The verdict: it imports the saved code, and activates it on its own copy of the state. The replica
   is not restarted until that has succeeded. If the log holds a command that has never ended, and
   does not end here either, the verdict names it instead.
2. The report of `leftfold upgrade --check`, on the log as it was at the verdict. This takes much
   longer, so it is requested once the saved code serves.

The verdict involves three processes. `leftfold dev` holds a `Check`, which reads the answers. The
checking fork runs `_answers`. It forks once more for the replay (`_refusal`), and watches that
replay's position through shared memory (`_watch`), so that it can kill a replay that is stuck.
"""

import mmap
import os
import select
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from ....actors import App
from ....runtime.builds.load_app import load_app
from ....runtime.builds.source_archive import preload_schedules
from ....runtime.errors import OperatorError
from ....runtime.replica.identity import load_identity
from ....runtime.replica.out_of_memory import ending_of
from ....runtime.supervisor.forked_process import ForkedProcess
from ....runtime.supervisor.stalls import STUCK_BUDGETS
from ...history.builds import Builds, builds_for_replay, newest_stored_build
from ...history.comparing import worker
from ...history.comparing.check_worker import try_build
from ...history.comparing.upgrade_check import check_upgrade
from ...history.fold import advance_to, begin, environment_of
from ...history.log_position import parse_command
from ...history.log_reader import History, open_history
from ...history.refused_builds import was_applied
from ...replicas.fork_server import ForkServer, Invocation, next_fork

STUCK_S = float(STUCK_BUDGETS)
"""A replica counts as stuck after this long, with the default budget of a second."""
WATCH_S = 0.25
INDEX, ORDINAL, _, HAS_REPLAYED = range(4)
"""The indexes of the *words* (64-bit integers) that a replay shares with the process that watches
it. The state machine writes the first three, which begin with the position of its current command.
`_refusal` sets the last to 1 once the whole log is replayed."""


class EndlessCommand(Exception):
    """The command at this position, INDEX.ORDINAL, has never ended."""

    def __init__(self, position: str) -> None:
        self.position = position


def unfinished(directory: Path, positions: Sequence[str]) -> list[str]:
    """The positions of the commands that the replica has still not finished."""
    if not positions:
        return []
    history = open_history(directory)
    return [
        position for position in positions if not was_applied(history, parse_command(position)[0])
    ]


def check_server(directory: Path) -> ForkServer:
    """The server of the checks. It raises OperatorError while the directory holds no replica."""
    return ForkServer(
        worker.command_for("dev_check", "commands.parts"),
        lambda: environment_of(load_identity(directory)),
    )


class Check:
    """The fork, as `leftfold dev` sees it."""

    def __init__(
        self, server: ForkServer, app: str, directory: Path, last: int, skips: Sequence[str] = ()
    ) -> None:
        """Start the check, which does not run the commands in `skips`. Raises OperatorError."""
        server.prepare()
        arguments = [app, str(directory), str(last), *skips]
        environment = {**server.environment(), "PYTHONDONTWRITEBYTECODE": "1"}
        with ExitStack() as stack:
            # The fork reads our requests from its stdin, and writes its answers to its stdout.
            stdin, requests = os.pipe()
            answers, stdout = os.pipe()
            self._requests = stack.enter_context(open(requests, "wb", buffering=0))
            self._answers = stack.enter_context(open(answers, "rb"))
            self._errors = stack.enter_context(tempfile.TemporaryFile())
            streams = {0: stdin, 1: stdout, 2: self._errors.fileno()}
            try:
                self._process = server.fork(arguments, environment, streams)
            except OSError as error:
                raise OperatorError(f"The check cannot start: {error.strerror}.") from None
            finally:
                os.close(stdin)
                os.close(stdout)
            self._resources = stack.pop_all()

    def refusal(self) -> str:
        """Why the saved code cannot continue the log; empty if it can. Raises OperatorError if it
        cannot be imported, and EndlessCommand."""
        verdict = self._answer()
        if not isinstance(verdict, str):
            raise EndlessCommand(verdict["endless"])
        return verdict

    def request_report(self) -> None:
        """Begin the comparison, after a verdict without a refusal."""
        with suppress(BrokenPipeError):  # `report` says why it has ended.
            self._requests.write(b"\n")

    def report(self) -> dict[str, Any] | None:
        """The report, once it has arrived. Raises OperatorError."""
        return self._answer() if self.has_answered() else None

    def has_answered(self) -> bool:
        """Whether the next answer has arrived, or the process has ended."""
        poll = select.poll()
        poll.register(self._answers, select.POLLIN)
        return bool(poll.poll(0))

    def close(self) -> None:
        """End the process and its replays, whatever they are doing."""
        self._process.kill()
        self._process.wait()
        self._resources.close()

    def _answer(self) -> Any:
        """Read the next answer. If the process has ended instead, raise OperatorError with what it
        printed."""
        if (line := self._answers.readline()).endswith(b"\n"):
            return msgspec.json.decode(line)
        code = self._process.wait()
        self._errors.seek(0)
        printed = self._errors.read().decode(errors="replace").strip()
        raise OperatorError(printed or _exit_message(code))


def _exit_message(code: int) -> str:
    return f"The check of the saved code {ending_of(code)}."


def main() -> int:
    """The server, and in each of its forks one check."""
    preload_schedules()
    Invocation.read(next_fork()).adopt()
    app, directory, last, *skips = sys.argv[1:]
    return worker.serve(_answers(app, Path(directory), int(last), skips))


def _answers(app: str, directory: Path, last: int, skips: list[str]) -> Iterator[bytes]:
    """Yield the checking process's answers as JSON lines. The first is the verdict: why the saved
    code cannot continue the log, or "" if it can. The second is the report on the last commands,
    which is computed only once a line on stdin asks for it."""
    requests = worker.take_stdin()
    load_app(app)
    # Open the log now, and keep its files open for the report. The restart in between takes a
    # snapshot, after which the replica may remove those files.
    history = open_history(directory)
    builds = None
    try:
        builds = builds_for_replay(history, local_name=app)
        # This is the build with which the newest state is loaded. It is imported before the fork,
        # so that the report need not import it again.
        active = builds.app_of(newest_stored_build(history) or builds.start)
    except OperatorError as error:
        refusal = str(error)
    else:
        # The replay runs in a fork, because the app's code may leave values in its modules, which
        # must not reach the report's replays.
        words = memoryview(mmap.mmap(-1, 8 * (HAS_REPLAYED + 1))).cast("Q")
        compute = partial(_refusal, history, builds, active, skips, words)
        try:
            refusal = _in_fork(compute, partial(_watch, history, words))
        except EndlessCommand as endless:
            yield msgspec.json.encode({"endless": endless.position}) + b"\n"
            return
    yield msgspec.json.encode(refusal) + b"\n"
    # An empty chunk makes `worker.serve` flush, so the verdict arrives before the wait below.
    yield b""

    if builds is not None and requests.readline():
        builds.find_activations(history)
        report = check_upgrade(history, app, Path.cwd(), last, builds)
        yield msgspec.json.encode(report.to_dict()) + b"\n"


def _refusal(
    history: History, builds: Builds, active: App, skips: list[str], words: memoryview
) -> str:
    """Replay the log without the commands in `skips`, and try the saved code on the resulting
    state. Return why that fails, or an empty string if it works."""
    try:
        machine = begin(history, active, history.last, words[:HAS_REPLAYED], load=builds.load)
        for position in skips:
            machine.skip(*parse_command(position))
        advance_to(machine, history, history.last)
        words[HAS_REPLAYED] = 1
        if builds.load is None:  # The log names no build, so the saved code has replayed it.
            return ""
        return try_build(machine, builds.local_record)
    except OperatorError as error:
        return str(error)


def _watch(history: History, words: memoryview, replay: ForkedProcess) -> int:
    """Wait for the replay's exit code. Raises EndlessCommand if the replay is stuck in a command,
    unless the replica has finished that command, which is then only slow."""
    previous_position = (0, 0)
    stalled_looks = 0  # How many looks in a row have found the replay at the same position.
    while True:
        with suppress(subprocess.TimeoutExpired):
            return replay.wait(WATCH_S)
        index, ordinal = words[INDEX], words[ORDINAL]
        if (index, ordinal) == previous_position:
            stalled_looks += 1
        else:
            previous_position = index, ordinal
            stalled_looks = 0
        # The position also stands still before the first command, and after the last.
        is_replaying = index != 0 and not words[HAS_REPLAYED]
        is_stuck = is_replaying and stalled_looks * WATCH_S >= STUCK_S
        if is_stuck and not was_applied(history, index):
            replay.kill()
            raise EndlessCommand(f"{index}.{ordinal}")


def _in_fork(compute: Callable[[], str], wait: Callable[[ForkedProcess], int]) -> str:
    """What `compute` returns in a fork of this process. Raises OperatorError if that fails."""
    with tempfile.TemporaryFile() as result:

        def run() -> int:
            result.write(compute().encode(errors="backslashreplace"))
            result.flush()
            return 0

        if code := wait(worker.fork(run)):
            raise OperatorError(_exit_message(code))
        result.seek(0)
        return result.read().decode()
