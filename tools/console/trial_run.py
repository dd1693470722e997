"""Runs a test that reproduction.py has written, and says how it fails.

The test reproduces one step of a log, and is tried in two ways. In this process, it runs against
the build that ran the step. In a new process, it runs as it will under pytest: against the files
that the current directory holds now, with the defaults of their settings.
"""

import subprocess
import sys
import traceback
from contextlib import redirect_stdout
from textwrap import shorten
from typing import Any

from ...actors.protocol.plain_text import one_line
from ...actors.protocol.slot_layout import Status
from ...actors.testing import CommandFailed
from ...runtime.trackers.outlets import muted_outlets

HANDLER_RAISED = "# The handler raised, so this test fails until that is fixed."
PASSED = "the handler no longer raises"
FAILURE_CHARACTERS_MAX = 200
TIMEOUT_S = 60


def failure_here(text: str, name: str) -> str:
    """Run the test function `name` in `text`. Return how it departs from the step, or "" if it does
    not.
    """
    names: dict[str, Any] = {}
    should_raise = f"    {HANDLER_RAISED}" in text.split("\n")
    try:
        exec(text, names)  # noqa: S102 - the application's own code, with its values as literals
        names[name]()
    except BaseException as error:  # noqa: BLE001 - pytest's failures are not Exceptions
        if isinstance(error, ModuleNotFoundError) and error.name == "pytest":
            return ""
        if should_raise and isinstance(error, CommandFailed) and error.status == Status.FAILED:
            return ""
        reason = "".join(traceback.format_exception_only(error))
        return one_line(shorten(reason, FAILURE_CHARACTERS_MAX))
    return PASSED if should_raise else ""


def failure_in_directory(text: str, name: str) -> str:
    """Run the test as `failure_here` does, but with the code in the current directory, which may
    have fixed a handler's bug."""
    command = [sys.executable, "-B", "-m", __name__, name]
    try:
        process = subprocess.run(
            command, input=text.encode(), capture_output=True, timeout=TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return f"it did not finish within {TIMEOUT_S} s"
    # This process ignores SIGCHLD (checkpoints.py), so it gets no exit status. The child marks its
    # result with a NUL instead.
    _, has_ended, ending = process.stdout.rpartition(b"\0")
    failure = ending.decode(errors="replace") if has_ended else "its process crashed"
    return "" if failure == PASSED else failure


def _main() -> None:
    with redirect_stdout(sys.stderr), muted_outlets():  # The app may print, or report.
        failure = failure_here(sys.stdin.buffer.read().decode(), sys.argv[1])
    sys.stdout.buffer.write(b"\0" + failure.encode(errors="replace"))


if __name__ == "__main__":
    _main()
