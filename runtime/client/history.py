"""Records clients' requests and replies as JSON lines, for consistency checkers.

    {"process":0,"type":"invoke","f":"deposit","key":"alice","value":{"cents":5},"time":81235711}
    {"process":0,"type":"ok","f":"deposit","key":"alice","value":{"cents":105},"time":81377002}

`type` is `invoke`, and then `ok` (answered), `fail` (certainly changed nothing) or `info`
(unknown). As in Jepsen, a *process* is only a number: it has one operation at a time, and none
after an `info`. If the outcome becomes known later, an `ok` or a `fail` follows. `time` is
CLOCK_MONOTONIC in nanoseconds, which is the same for all processes of a machine.

Each line is one write to a file that is open for appending. So several processes can share a file,
and one that is killed has recorded all of its requests.

A function decides what `f` and `value` are, from the message and its reply. By default they are the
lowercase class name, and the fields.
"""

import os
import time
from collections.abc import Callable
from pathlib import Path
from threading import Lock
from typing import Any

from attrs import define, field

from ...actors.codec.json_values import encode_json, to_plain
from ...actors.fields.text_keys import Key

PROCESSES_MAX = 1_000_000
"""How many process numbers a recorder has. They start at this value times its process id."""

Describe = Callable[[Any], tuple[str, Any]]
Outcome = Callable[[Any, Any], Any]


def described(message: Any) -> tuple[str, Any]:
    """Return an operation's default `f` and `value`: the class's name, and the fields."""
    return type(message).__name__.lower(), to_plain(message)


def outcome(message: Any, reply: Any) -> Any:
    """Return a reply's default `value`: its fields."""
    return to_plain(reply)


def _first_process() -> int:
    return os.getpid() * PROCESSES_MAX


@define(eq=False)
class Recording:
    """One operation that was invoked."""

    recorder: Recorder
    process: int
    f: str
    key: Key
    value: Any
    message: Any
    is_unknown: bool = False

    def answered(self, reply: Any) -> None:
        """Record that the operation ended with this reply."""
        self.recorder.write(self, "ok", self.recorder.outcome(self.message, reply))
        self._end()

    def ended(self, error: BaseException) -> None:
        """Record that the operation ended with this error, which may leave its outcome unknown."""
        # Only `applied=False` says that the command has certainly changed nothing.
        if getattr(error, "applied", None) is False:
            self.recorder.write(self, "fail", self.value)
            self._end()
        elif not self.is_unknown:
            self.recorder.write(self, "info", self.value)
            self.is_unknown = True

    def _end(self) -> None:
        if not self.is_unknown:
            self.recorder.release(self.process)


@define(eq=False)
class Recorder:
    """Writes one history; may be shared by the clients and the threads of a process."""

    path: Path = field(converter=Path)
    describe: Describe = described
    outcome: Outcome = outcome
    first_process: int = field(factory=_first_process)
    _fd: int = field(init=False)
    _free: list[int] = field(factory=list[int], init=False)
    _used: int = field(default=0, init=False)
    _lock: Lock = field(factory=Lock, init=False)

    def __attrs_post_init__(self) -> None:
        binary = getattr(os, "O_BINARY", 0)  # Windows would translate line ends.
        self._fd = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | binary, 0o600)

    def invoke(self, key: Key, message: Any) -> Recording:
        """Record that an operation begins, under a process number that is not in use."""
        f, value = self.describe(message)
        with self._lock:
            if self._free:
                process = self._free.pop()
            else:
                process = self.first_process + self._used
                self._used += 1
        recording = Recording(self, process, f, key, value, message)
        self.write(recording, "invoke", value)
        return recording

    def write(self, recording: Recording, type_: str, value: Any) -> None:
        """Append one line."""
        line: dict[str, Any] = {
            "process": recording.process,
            "type": type_,
            "f": recording.f,
            "key": recording.key,
            "value": value,
            "time": time.monotonic_ns(),
        }
        # After `close`, late outcomes are dropped. An operation without one counts as unknown.
        if self._fd >= 0:
            os.write(self._fd, encode_json(line) + b"\n")

    def release(self, process: int) -> None:
        """Make this process number available again."""
        with self._lock:
            self._free.append(process)

    def close(self) -> None:
        """Close the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
