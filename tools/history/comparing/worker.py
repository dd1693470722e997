"""Runs part of a replay in a separate process, since two versions of one module cannot be imported
into one process.

The process has the replica's hash seed, time zone and locale (I7), imports the app from the given
sources, and writes no compiled files there.
"""

import os
import subprocess
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Self, TypeVar

from attrs import define, field

from ....runtime.errors import OperatorError
from ....runtime.replica.identity import Identity
from ....shm import die_with_parent
from ..fold import environment_of

PROGRAM = """
from leftfold.runtime.start_time import shorten_start
shorten_start()
from leftfold.tools.{}.{} import main
import gc
gc.freeze()
raise SystemExit(main())
"""
T = TypeVar("T")
_kept: list[object] = []


def command_for(module: str, folder: str = "history.comparing") -> list[str]:
    """The command that runs `main` of a module in one of the folders of tools/."""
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
) -> "subprocess.Popen[bytes]":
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
    """A fork of a worker, with those parts of a `Popen` that its reader needs."""

    worker: "subprocess.Popen[bytes]"
    stdin: BinaryIO
    stdout: BinaryIO
    status: BinaryIO
    """The worker writes the fork's exit code to this pipe."""
    returncode: int | None = None

    def wait(self) -> int:
        """Its exit code; the worker's, if that has ended first."""
        if self.returncode is None:
            with self.status:
                self.returncode = int(self.status.read() or self.worker.wait() or 1)
        return self.returncode

    def kill(self) -> None:
        """End the worker, and with it all of its forks."""
        self.worker.kill()


def start_forks(
    module: str, identity: Identity, sources: Path, errors: Sequence[int], *arguments: str
) -> list[Fork]:
    """Start a worker that has a fork for each of these files, and writes its own errors to the
    first. Each adds an argument, its *channel*: the descriptors for its streams and its status."""
    pipes = [(os.pipe(), os.pipe(), os.pipe()) for _ in errors]
    channels = [
        (stdin[0], stdout[1], os.dup(file), status[1])
        for (stdin, stdout, status), file in zip(pipes, errors, strict=True)
    ]
    theirs, texts = [*chain(*channels)], (",".join(map(str, each)) for each in channels)
    process = start(module, identity, sources, errors[0], *arguments, *texts, inherited=theirs)
    for descriptor in theirs:
        os.close(descriptor)
    return [
        Fork(process, os.fdopen(stdin, "wb"), os.fdopen(stdout, "rb"), os.fdopen(status, "rb"))
        for (_, stdin), (stdout, _), (status, _) in pipes
    ]


@define
class Forker:
    """In the worker: starts the forks that `start_forks` expects."""

    _channels: dict[int, list[int]]
    _statuses: dict[int, int] = field(factory=dict[int, int], init=False)
    """Where the exit code of each running fork goes, by pid."""

    @classmethod
    def of(cls, arguments: Sequence[str]) -> Self:
        """The forker for these channels."""
        return cls({at: [*map(int, text.split(","))] for at, text in enumerate(arguments)})

    def fork(self, channel: int, chunks: Iterator[bytes]) -> None:
        """Have a fork `serve` these chunks."""
        *streams, status = self._channels.pop(channel)
        parent = os.getpid()
        if pid := os.fork():
            self._statuses[pid] = status
            for descriptor in streams:
                os.close(descriptor)
            return
        code = 1
        try:
            die_with_parent(parent)
            for standard, descriptor in enumerate(streams):
                os.dup2(descriptor, standard)
            for descriptor in chain(
                streams, [status], self._statuses.values(), *self._channels.values()
            ):
                os.close(descriptor)
            code = serve(chunks)
        except BaseException:  # noqa: BLE001 (as the interpreter would)
            traceback.print_exc()
        finally:
            os._exit(code)

    def wait(self) -> None:
        """Report the end of each fork."""
        while self._statuses:
            pid, ending = os.wait()
            if (status := self._statuses.pop(pid, None)) is not None:
                with suppress(BrokenPipeError), open(status, "w") as pipe:
                    pipe.write(str(os.waitstatus_to_exitcode(ending)))


def serve(chunks: Iterator[bytes]) -> int:
    """In the worker: write these to stdout, and flush it for an empty one. On failure, print the
    error and return 1."""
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
    """In a fork, which exits without a clean-up: keep a state. Freeing each of its actors would take
    as long as converting it."""
    _kept.append(value)
    return value


def take_stdout() -> BinaryIO:
    """In the worker: the stream for its result. What the app prints from now on is dropped."""
    result = open(os.dup(sys.stdout.fileno()), "wb")  # noqa: SIM115 - it lives as long as the process.
    with open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), sys.stdout.fileno())
    return result


@cache
def take_stdin() -> BinaryIO:
    """In the worker: the stream from its parent. The app reads nothing from it."""
    stream = open(os.dup(sys.stdin.fileno()), "rb")  # noqa: SIM115 - as above.
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), sys.stdin.fileno())
    return stream


def error_text(process: "subprocess.Popen[bytes] | Fork", errors: bytes) -> str:
    """Why the process failed."""
    return errors.decode(errors="replace").strip() or f"it exited with code {process.returncode}"
