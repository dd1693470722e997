"""Log lines, each with a timestamp in UTC.

journald adds its own timestamps, so there each line begins with its level instead, as in `<4>`,
which `journalctl -p warning` filters on (sd-daemon(3)).

Output to a file follows log rotation without a signal: to a new file of the same name (logrotate's
`create`), or to the start of the truncated one (`copytruncate`). When to rotate and how many files
to keep is left to logrotate.
"""

import contextlib
import os
import stat
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO

from attrs import frozen

from ...actors.protocol.plain_text import one_line

ERROR, WARNING, NOTICE, INFO = 3, 4, 5, 6
"""Levels as in syslog(3)."""


def is_journal(stream: TextIO) -> bool:
    """Whether this stream is the journald socket that systemd named in the environment."""
    expected = os.environ.get("JOURNAL_STREAM", "")
    try:
        info = os.fstat(stream.fileno())
    except OSError, ValueError:
        return False
    return expected == f"{info.st_dev}:{info.st_ino}"


def _file_of(stream: TextIO) -> Path | None:
    """The name of the regular file that this stream writes to, if it does."""
    with contextlib.suppress(OSError, ValueError):
        if stat.S_ISREG(os.fstat(stream.fileno()).st_mode):
            return Path(f"/proc/self/fd/{stream.fileno()}").readlink()
    return None


def _follow_rotation(descriptor: int, file: Path) -> None:
    """Seek to the end of the file that now has this name. Until there is one, keep the old file."""
    with contextlib.suppress(OSError):
        current = file.lstat()
        if stat.S_ISREG(current.st_mode) and not os.path.samestat(current, os.fstat(descriptor)):
            new = os.open(file, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW)
            os.dup2(new, descriptor)
            os.close(new)
        os.lseek(descriptor, 0, os.SEEK_END)  # A shell's `>` does not append.


def time_text(at_s: float) -> str:
    """A time, as in 2027-01-31T12:00:00.125Z."""
    return datetime.fromtimestamp(at_s, UTC).isoformat(timespec="milliseconds")[:-6] + "Z"


@frozen
class LogLines:
    """A writer of log lines to one stream. It is unbuffered, so that a failed write leaves nothing
    behind to fail again.
    """

    stream: TextIO
    journal: bool
    file: Path | None = None

    @classmethod
    def to(cls, stream: TextIO) -> LogLines:
        """Write to this stream."""
        return cls(stream, is_journal(stream), _file_of(stream))

    def stamped(self, text: str, level: int, at_s: float) -> Iterator[str]:
        """The lines of a message, each with its level or its time."""
        prefix = f"<{level}>" if self.journal else f"{time_text(at_s)} "
        for line in text.rstrip("\n").split("\n"):
            yield prefix + one_line(line)

    def write(self, text: str, level: int, at_s: float) -> None:
        """Write a message of one or more lines. Raises OSError."""
        self.write_plain("".join(f"{line}\n" for line in self.stamped(text, level, at_s)))

    def write_plain(self, text: str) -> None:
        """Write a string unchanged. Raises OSError."""
        try:
            descriptor = self.stream.fileno()
        except OSError, ValueError:  # Not a real file, as in tests.
            self.stream.write(text)
            return
        errors = self.stream.errors or "strict"
        errors = "backslashreplace" if errors == "strict" else errors
        unwritten = text.encode(self.stream.encoding or "utf-8", errors)
        if self.file is not None:
            _follow_rotation(descriptor, self.file)
        while unwritten:
            unwritten = unwritten[os.write(descriptor, unwritten) :]
