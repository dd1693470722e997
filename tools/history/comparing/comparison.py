"""Starts and reads the two sides of a comparison. Each side is a log, an app and its sources, and
is replayed in a worker process of its own (fold_worker.py).

`Side.trace` starts a worker for one operation. The resulting `WorkerOutput` reads the worker's
stdout, and answers on its stdin. `differing_actors` holds that dialogue with two workers, to find
the actors that differ. To *describe* an actor is to write it as a line of JSON.
"""

import json
import os
import subprocess
import tempfile
from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

import msgspec
from attrs import define, field, frozen

from ....runtime.errors import OperatorError
from ..decoding import Line
from ..log_reader import History
from . import actor_digests, worker
from .actor_digests import Digests, differing
from .fold_worker import FROM_LOG, MARK
from .pair_lists import PAIR_PATHS, mark_pairs

Mark = tuple[int, int, int]
"""An index, the checksum of its entry, and the digest of all outputs up to that entry."""
StartForks = Callable[[Sequence[int]], list[worker.Fork]]
"""A function that starts a worker, given one file for the errors of each of its forks."""
READ_BYTES = 1 << 20


@frozen
class Side:
    """One of the two sides."""

    label: str
    history: History
    app: str
    sources: Path
    is_from_log: bool = False
    """Whether to replay with the log's builds instead of the app in `sources`."""

    @contextmanager
    def trace(self, verb: str, *numbers: int | None) -> Generator[WorkerOutput]:
        """Start a worker for this side, and yield its output. `verb` and `numbers` are an operation
        of fold_worker.py and its arguments. The worker is stopped when the block exits."""
        arguments = [str(number) for number in numbers if number is not None]
        directory = str(self.history.directory.resolve())
        with tempfile.TemporaryFile() as errors:
            process = worker.start(
                "fold_worker",
                self.history.identity,
                self.sources,
                errors.fileno(),
                # The worker's command line: OPERATION DIRECTORY APP SOURCES REACH, and the numbers.
                # REACH says how far back the history must go, so that the worker opens the same
                # older files as this process. It is empty if none were looked for.
                verb,
                directory,
                FROM_LOG if self.is_from_log else self.app,
                str(self.sources),
                str(self.history.reach or ""),
                *arguments,
                stdin=subprocess.PIPE,
            )
            trace = WorkerOutput(self, process, errors)
            try:
                yield trace
            finally:
                trace.close()

    def start_forks(self, module: str, *numbers: int) -> StartForks:
        """Return a function for `trace_forks` that starts this side's worker in a new
        interpreter."""
        directory, identity = str(self.history.directory.resolve()), self.history.identity
        arguments = directory, self.app, str(self.sources), *map(str, numbers)
        return partial(worker.start_forks, module, identity, self.sources, arguments)

    @contextmanager
    def trace_forks(self, start: StartForks, count: int) -> Generator[list[WorkerOutput]]:
        """Start a worker that has several forks, and yield their outputs as `trace` does for
        one."""
        with ExitStack() as stack:
            files = [stack.enter_context(tempfile.TemporaryFile()) for _ in range(count)]
            forks = start([file.fileno() for file in files])
            stack.callback(forks[0].worker.wait)
            yield [
                stack.enter_context(closing(WorkerOutput(self, fork, errors)))
                for fork, errors in zip(forks, files, strict=True)
            ]

    def commands(self, index: int) -> dict[int, Line]:
        """Return the commands of one entry by ordinal, with their outputs and the effects and
        timers that they start."""
        return self.checked_commands(index, with_later=True)[0]

    def checked_commands(
        self, index: int, *, with_later: bool = False
    ) -> tuple[dict[int, Line], str]:
        """Return the commands of one entry, and a text that says where the replay up to there
        differs from what clients received. `with_later` adds the effects and timers that each
        command starts to its outputs."""
        with self.trace("entry", index, int(with_later)) as trace:
            *lines, verdict = map(decode, trace.lines())
        return {line["ordinal"]: line for line in lines}, verdict["difference"]


@define
class WorkerOutput:
    """The output of a side's worker. Reading it raises OperatorError if the worker fails."""

    side: Side
    process: subprocess.Popen[bytes] | worker.Fork
    errors: BinaryIO
    _finished: bool = field(default=False, init=False)

    def marks(self) -> Iterator[Mark]:
        """Yield the marks that the operation `outputs` writes."""
        assert self.process.stdout is not None
        rest = b""
        while chunk := os.read(self.process.stdout.fileno(), READ_BYTES):
            chunk = rest + chunk
            complete = len(chunk) - len(chunk) % MARK.size
            yield from MARK.iter_unpack(chunk[:complete])
            rest = chunk[complete:]
        self._finish()

    def lines(self) -> Iterator[bytes]:
        """Yield the lines that any other operation writes."""
        assert self.process.stdout is not None
        # A caller may stop early and call this again: closing this iterator leaves the pipe open.
        yield from iter(self.process.stdout.readline, b"")
        self._finish()

    def changed(self) -> set[actor_digests.Actor] | None:
        """Read which actors this side has changed. None means that any actor may differ."""
        line = b64decode(next(self.lines()))
        return msgspec.msgpack.decode(line, type=set[actor_digests.Actor] | None)

    def narrow_to(self, actors: set[actor_digests.Actor] | None) -> None:
        """Tell the worker, after `changed`, of which actors it should make digests. None means
        all."""
        assert self.process.stdin is not None
        with suppress(BrokenPipeError):  # `lines` says why it ended.
            self.process.stdin.write(b64encode(msgspec.msgpack.encode(actors)) + b"\n")
            self.process.stdin.flush()

    def digests(self) -> dict[str, Digests]:
        """Read the digests that a worker writes before it describes any actor."""
        line = next(self.lines(), b"")
        return msgspec.msgpack.decode(b64decode(line), type=dict[str, Digests]) if line else {}

    def ask_for(
        self, keys: Mapping[str, Collection[bytes]] | Sequence[list[actor_digests.Actor]]
    ) -> None:
        """Tell the worker which actors to describe, and close its stdin. After `digests`, the
        keys are given by the name of their type. An upgrade check also uses this class, to talk
        to the processes that its worker forks, and those take lists of actors instead."""
        assert self.process.stdin is not None
        with suppress(BrokenPipeError), self.process.stdin as stdin:  # `lines` says why it ended.
            stdin.write(msgspec.msgpack.encode(keys))

    def _finish(self) -> None:
        self._finished = True
        if self.process.wait():
            self.errors.seek(0)
            reason = worker.error_text(self.process, self.errors.read())
            raise OperatorError(f"{self.side.label} cannot be replayed: {reason}")

    def close(self) -> None:
        """Stop the worker, whatever it is doing."""
        for pipe in filter(None, (self.process.stdout, self.process.stdin)):
            with suppress(BrokenPipeError):
                pipe.close()
        if not self._finished:
            self.process.kill()
        self.process.wait()


def decode(line: bytes) -> Line:
    """Decode one JSON line of a worker."""
    decoded: Line = json.loads(line)
    # A declared dict may be written in JSON as a list of [key, value] pairs. The line says where
    # those lists are, and `mark_pairs` gives them the class `Pairs`, to tell them from real lists.
    mark_pairs(decoded.get("state"), decoded.pop(PAIR_PATHS, ()))
    return decoded


Actor = tuple[str, str]
"""An actor as the workers' lines identify it: the name or the id of its type, and its key in
hex. Both sides are sorted by these. (`actor_digests.Actor` is the binary form: an id and the
key's bytes.)"""


def differing_actors(a: WorkerOutput, b: WorkerOutput) -> Iterator[tuple[Line | None, Line | None]]:
    """Return `pairs` of the actors that differ between two workers, which have reached their final
    states.

    The candidates are narrowed in three rounds. Each worker names the actors that it has changed.
    Both then make digests of all of those. Finally both describe the actors whose digests differ.
    """
    changed_by_a, changed_by_b = a.changed(), b.changed()
    for output in a, b:
        output.narrow_to(
            None if changed_by_a is None or changed_by_b is None else changed_by_a | changed_by_b
        )
    keys = differing(a.digests(), b.digests())
    a.ask_for(keys)
    b.ask_for(keys)
    return pairs(a.lines(), b.lines())


def pairs(a: Iterable[bytes], b: Iterable[bytes]) -> Iterator[tuple[Line | None, Line | None]]:
    """Merge two sorted streams of described actors, and yield the pairs that differ. A side that
    does not have the actor is None."""
    lines_a, lines_b = iter(a), iter(b)
    # A head is a side's next actor: [0] is its type and key, by which the streams are sorted, and
    # [1] is its description. The head is None once that side has ended.
    head_a, head_b = _next(lines_a), _next(lines_b)
    while head_a is not None or head_b is not None:
        if head_b is None or (head_a is not None and head_a[0] < head_b[0]):
            assert head_a is not None
            yield decode(head_a[1]), None
            head_a = _next(lines_a)
        elif head_a is None or head_b[0] < head_a[0]:
            yield None, decode(head_b[1])
            head_b = _next(lines_b)
        else:
            if head_a[1] != head_b[1]:
                yield decode(head_a[1]), decode(head_b[1])
            head_a, head_b = _next(lines_a), _next(lines_b)


def _next(lines: Iterator[bytes]) -> tuple[Actor, bytes] | None:
    line = next(lines, None)
    if line is None:
        return None
    name, key, described = line.split(b"\t", 2)
    return (name.decode(), key.decode()), described
