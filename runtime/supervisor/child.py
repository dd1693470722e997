"""One of a replica's four processes as the supervisor sees it.

The process writes to two pipes: one for *reports*, which are lines of JSON for the supervisor, and
one for whatever it prints.
"""

import contextlib
import os
import selectors
import subprocess
from collections.abc import Iterator
from typing import Any

from attrs import define

from ..protocol import log_line
from .forked_process import ForkedProcess

PRINTED_BYTES_MAX = 16 * 1024
"""The longest line that is passed on in one piece."""


@define
class Child:
    """One of the four processes, with the supervisor's descriptors for it."""

    name: str
    process: ForkedProcess | subprocess.Popen[bytes]
    pidfd: int
    reports: int
    output: int
    """The pipe for what the process prints, on stdout and stderr."""
    buffer: bytes = b""
    """The start of an unfinished report."""
    printed: bytes = b""
    """The start of an unfinished line."""

    def read_reports(self, selector: selectors.BaseSelector) -> Iterator[bytes]:
        """Yield the reports that have arrived, each a line of JSON."""
        for data in _available(self.reports, selector):
            *lines, self.buffer = (self.buffer + data).split(b"\n")
            yield from lines

    def read_output(self, selector: selectors.BaseSelector) -> Iterator[dict[str, Any]]:
        """Yield the fields of each line or log record that the process has printed."""
        for data in _available(self.output, selector):
            *lines, self.printed = (self.printed + data).split(b"\n")
            is_structured = log_line.is_structured(self.printed)
            bytes_max = log_line.LINE_BYTES_MAX if is_structured else PRINTED_BYTES_MAX
            if self.printed and (not data or len(self.printed) > bytes_max):
                lines.append(self.printed)
                self.printed = b""
            for line in lines:
                yield from log_line.unpack(line.decode(errors="backslashreplace"))

    def close(self) -> None:
        """Close the descriptors. The process must have ended."""
        os.close(self.pidfd)
        os.close(self.reports)
        os.close(self.output)


def _available(pipe: int, selector: selectors.BaseSelector) -> Iterator[bytes]:
    """Yield what the pipe holds. At its end, yield b"" and stop watching it."""
    while True:
        try:
            data = os.read(pipe, 65536)
        except BlockingIOError:
            return
        yield data
        if not data:
            with contextlib.suppress(KeyError):
                selector.unregister(pipe)
            return
