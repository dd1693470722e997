"""Keeps a replay from repeating what handlers have logged.

While logic replays entries that were in its log at the start, `logging` is disabled, so that no old
line raises a new alert. Lines that handlers print begin with `[replay]`.
"""

import logging
import sys
from typing import Any, TextIO

from attrs import define, field

MARK = "[replay] "


@define(eq=False)
class MarkedStream:
    """Puts MARK before each line."""

    stream: TextIO
    _within_line: bool = field(default=False, init=False)

    def write(self, text: str) -> int:
        """Write to the stream."""
        for line in text.splitlines(keepends=True):
            self.stream.write(line if self._within_line else MARK + line)
            self._within_line = not line.endswith("\n")
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


@define(eq=False)
class ReplayOutput:
    """Switches the process's output between the replay and normal operation."""

    _before: tuple[int, TextIO, TextIO] | None = field(default=None, init=False)

    def switch(self, replays: bool) -> None:
        """The following entries are replayed, or they are new."""
        if replays and self._before is None:
            self._before = logging.root.manager.disable, sys.stdout, sys.stderr
            logging.disable()
            sys.stdout, sys.stderr = MarkedStream(sys.stdout), MarkedStream(sys.stderr)
        elif not replays and self._before is not None:
            (level, sys.stdout, sys.stderr), self._before = self._before, None
            logging.disable(level)
