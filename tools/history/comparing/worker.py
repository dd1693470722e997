"""Runs part of a replay in a separate process, a *worker*, since two versions of one module cannot
be imported into one process.

The worker has the replica's hash seed, time zone and locale, without which a replay could give
other results. It imports the app from the given sources, and writes no compiled files there.

A worker that runs several replays loads the state once, and then *forks* for each. The process that
has started the worker, the *reader*, talks to each fork directly through pipes that it has opened
in advance. The pipes of one fork are its *channel*.

- The reader uses `start` or `start_forks`, and sees each fork as a `Fork`.
- The worker uses a `Forker` to start the forks, and to report their exit codes.
- A fork, or a worker that has none, writes its result with `serve`.
"""

import os
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Self, TypeVar

from attrs import define, field

from ....runtime.errors import OperatorError
from ....runtime.replica.identity import Identity
from ....runtime.replica.out_of_memory import ending_of
from ....runtime.supervisor.forked_process import ForkedProcess
from ....shm import die_with_parent
from ..fold import environment_of

PROGRAM = """
from leftfold.runtime.start_time import shorten_start
shorten_start()
from leftfold.tools.{}.{} import main
from leftfold.runtime.trackers.outlets import muted_outlets
import gc
gc.freeze()
with muted_outlets():
    raise SystemExit(main())
"""
"""What a worker's interpreter runs, once a folder and a module are filled in."""
T = TypeVar("T")
_kept: list[object] = []


def command_for(module: str, folder: str = "history.comparing") -> list[str]:
    """Return the command that runs `main` of a module in one of the folders of tools/."""
    return [sys.executable, "-P", "-c", PROGRAM.format(folder, module)]


def start(
    module: str,
    identity: Identity,
    sources: Path,
    errors: int,
    *arguments: str,
    stdin: int = subprocess.DEVNULL,
    inherited: Sequence[int] = (),
    folder: str = "history.comparing",
) -> subprocess.Popen[bytes]:
    """Start a module in a folder of tools/ as a program, in the directory of the sources.

    `errors` is a file descriptor, or subprocess.PIPE.
    """
    return subprocess.Popen(
        [*command_for(module, folder), *arguments],
        env=environment_of(identity) | {"PYTHONDONTWRITEBYTECODE": "1"},
        cwd=sources,
        stdin=stdin,
        stdout=subprocess.PIPE,
        stderr=errors,
        pass_fds=inherited,
    )


@define
class Fork:
    """A fork of a worker, with the parts of a `Popen` that its reader needs."""

    worker: subprocess.Popen[bytes] | ForkedProcess
    stdin: BinaryIO
    stdout: BinaryIO
    status: BinaryIO
    """The worker writes the fork's exit code to this pipe."""
    returncode: int | None = None

    def wait(self) -> int:
        """Wait for the fork's exit code, or return the worker's if the worker has ended first."""
        if self.returncode is None:
            with self.status:
                self.returncode = int(self.status.read() or self.worker.wait() or 1)
        return self.returncode

    def kill(self) -> None:
        """End the worker, and with it all of its forks."""
        self.worker.kill()


def fork(run: Callable[[], int]) -> ForkedProcess:
    """Start a fork that exits with the code that `run` returns. It is killed if this process ends
    first."""
    parent = os.getpid()
    if pid := os.fork():
        return ForkedProcess(pid)
    code = 1
    try:
        die_with_parent(parent)
        take_stdin.cache_clear()  # The cached stream belongs to the parent process.
        code = run()
    except BaseException:  # noqa: BLE001 (as the interpreter would)
        traceback.print_exc()
    finally:
        os._exit(code)


@define
class Channels:
    """The pipes to the forks of a worker. A *channel* is the descriptors that one fork gets: its
    streams, and its status."""

    theirs: list[list[int]]
    """The forks' ends of each channel: stdin, stdout, stderr and the status."""
    ours: list[list[int]]
    """The reader's ends of each channel: stdin, stdout and the status."""

    @classmethod
    def open(cls, errors: Sequence[int]) -> Self:
        """Open one channel for each of these files, which will take the errors of its fork."""
        channels = cls([], [])
        for file in errors:
            stdin_read, stdin_write = os.pipe()
            stdout_read, stdout_write = os.pipe()
            status_read, status_write = os.pipe()
            channels.theirs.append([stdin_read, stdout_write, os.dup(file), status_write])
            channels.ours.append([stdin_write, stdout_read, status_read])
        return channels

    def forks_of(self, worker: subprocess.Popen[bytes] | ForkedProcess) -> list[Fork]:
        """Close the forks' ends, which this worker has inherited, and return the reader's view of
        each fork."""
        for descriptor in chain(*self.theirs):
            os.close(descriptor)
        return [
            Fork(worker, os.fdopen(stdin, "wb"), os.fdopen(stdout, "rb"), os.fdopen(status, "rb"))
            for stdin, stdout, status in self.ours
        ]


def start_forks(
    module: str, identity: Identity, sources: Path, arguments: Sequence[str], errors: Sequence[int]
) -> list[Fork]:
    """Start a worker that has a fork for each of the files in `errors`, and that writes its own
    errors to the first file. The descriptors of each channel are passed as one more argument."""
    channels = Channels.open(errors)
    inherited = [*chain(*channels.theirs)]
    channel_arguments = [",".join(map(str, descriptors)) for descriptors in channels.theirs]
    process = start(
        module, identity, sources, errors[0], *arguments, *channel_arguments, inherited=inherited
    )
    assert process.stdout is not None
    process.stdout.close()  # Only its forks have results.
    return channels.forks_of(process)


def start_own_forks(main: Callable[[Forker], int], errors: Sequence[int]) -> list[Fork]:
    """Start forks as `start_forks` does, but with a fork of this process as the worker. This
    process must be a worker itself."""
    channels = Channels.open(errors)

    def run() -> int:
        for descriptor in chain(*channels.ours):
            os.close(descriptor)
        os.dup2(errors[0], sys.stderr.fileno())
        return main(Forker(dict(enumerate(channels.theirs))))

    return channels.forks_of(fork(run))


@define
class Forker:
    """Starts, within the worker, the forks that `start_forks` expects."""

    _channels: dict[int, list[int]]
    """The descriptors of each channel that has no fork yet: stdin, stdout, stderr and status."""
    _statuses: dict[int, int] = field(factory=dict[int, int], init=False)
    """Where the exit code of each running fork goes, by pid."""

    @classmethod
    def of(cls, arguments: Sequence[str]) -> Self:
        """Create the forker from the arguments that `start_forks` has added to the command line."""
        return cls({at: [*map(int, text.split(","))] for at, text in enumerate(arguments)})

    def fork(self, channel: int, chunks: Iterator[bytes]) -> None:
        """Start a fork that writes these chunks to a channel, with `serve`. The iterator must be
        lazy, so that its work is done in the fork."""
        *streams, status = self._channels.pop(channel)

        def run() -> int:
            for standard, descriptor in enumerate(streams):
                os.dup2(descriptor, standard)
            # A pipe only ends for its reader once all copies of it are closed. So the fork keeps
            # nothing but its standard streams.
            for descriptor in chain(
                streams, [status], self._statuses.values(), *self._channels.values()
            ):
                os.close(descriptor)
            return serve(chunks)

        self._statuses[fork(run).pid] = status
        for descriptor in streams:
            os.close(descriptor)

    def wait(self) -> None:
        """Wait for all forks, and write the exit code of each to its status pipe."""
        while self._statuses:
            pid, ending = os.wait()
            if (status := self._statuses.pop(pid, None)) is not None:
                with suppress(BrokenPipeError), open(status, "w") as pipe:
                    pipe.write(str(os.waitstatus_to_exitcode(ending)))


def serve(chunks: Iterator[bytes]) -> int:
    """Write the worker's chunks to stdout, and flush at each empty one. On failure, print the error
    and return 1."""
    result = take_stdout()
    take_stdin()
    try:
        for chunk in chunks:
            result.write(chunk)
            if not chunk:  # The worker is about to wait for the reader.
                result.flush()
        result.flush()
    except OperatorError as error:
        print(error, file=sys.stderr)
        with suppress(BrokenPipeError):
            result.flush()  # What came before the error counts, and Python may drop it at exit.
        return 1
    except BrokenPipeError:
        os._exit(0)  # The reader has seen enough, and nothing can be flushed.
    return 0


def never_freed(value: T) -> T:
    """Keep a state alive in a fork, which exits without a clean-up. Freeing each of its actors
    would take as long as converting it."""
    _kept.append(value)
    return value


def take_stdout() -> BinaryIO:
    """Return the stream for the worker's result. What the app prints from now on is dropped."""
    result = open(os.dup(sys.stdout.fileno()), "wb")  # noqa: SIM115 - it lives as long as the process.
    with open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), sys.stdout.fileno())
    return result


@cache
def take_stdin() -> BinaryIO:
    """Return the stream from the worker's parent. The app reads nothing from it."""
    stream = open(os.dup(sys.stdin.fileno()), "rb")  # noqa: SIM115 - as above.
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), sys.stdin.fileno())
    return stream


def error_text(process: subprocess.Popen[bytes] | Fork, errors: bytes) -> str:
    """Return why the process has failed: what it has printed, or else how it has ended."""
    return errors.decode(errors="replace").strip() or f"it {ending_of(process.returncode or 0)}"
