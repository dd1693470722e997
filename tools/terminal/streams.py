"""Makes the standard streams safe to write to, whoever started this program.

A closed one is opened on /dev/null; otherwise the next file to be opened would get its descriptor,
and the output with it. Characters that the terminal's encoding lacks are written as JSON escapes,
such as `\\u20ac`, so that JSON stays valid.
"""

import codecs
import os
import sys
from typing import Any, TextIO

ESCAPED = "leftfold-escaped"


def escape(error: UnicodeError) -> tuple[str, int]:
    """A `codecs` error handler that writes each unencodable character as \\uXXXX."""
    assert isinstance(error, UnicodeEncodeError)
    units = error.object[error.start : error.end].encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4)), error.end


def discard_stdout() -> None:
    """Point stdout at /dev/null, so that no later write or flush fails."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


class DispensableStdout:
    """Stands in for stdout, and discards the text once its reader has gone."""

    def __init__(self, stdout: TextIO) -> None:
        self._stdout = stdout

    def write(self, text: str) -> int:
        """Write the text, if anyone still reads it."""
        try:
            return self._stdout.write(text)
        except BrokenPipeError:
            discard_stdout()
            return len(text)

    def flush(self) -> None:
        """Flush the text, if anyone still reads it."""
        try:
            self._stdout.flush()
        except BrokenPipeError:
            discard_stdout()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stdout, name)


def prepare_streams() -> None:
    """Prepare stdin, stdout and stderr. Call this before anything opens a file."""
    codecs.register_error(ESCAPED, escape)
    for descriptor, name in enumerate(("stdin", "stdout", "stderr")):
        try:
            os.fstat(descriptor)
        except OSError:
            # The new file takes the lowest free number, which is the closed descriptor's.
            os.open(os.devnull, os.O_RDWR)
        if getattr(sys, name) is None:
            setattr(sys, name, open(descriptor, "w" if descriptor else "r", closefd=False))  # noqa: SIM115
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            reconfigure(errors=ESCAPED)
