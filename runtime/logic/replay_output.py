"""Marks what handlers print while logic replays the entries that were in its log at the start: each
line begins with `[replay]`. What they log or trace then is muted (muting.py).
"""

import sys
from typing import Any, TextIO

from attrs import define, field

from ..protocol.log_line import REPLAY_MARK


@define(eq=False)
class MarkedStream:
    """Puts REPLAY_MARK before each line."""

    stream: TextIO
    _within_line: bool = field(default=False, init=False)

    def write(self, text: str) -> int:
        """Write to the stream."""
        for line in text.splitlines(keepends=True):
            self.stream.write(line if self._within_line else REPLAY_MARK + line)
            self._within_line = not line.endswith("\n")
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


@define(eq=False)
class ReplayOutput:
    """Switches the process's output between the replay and normal operation."""

    _before: tuple[TextIO, TextIO] | None = field(default=None, init=False)

    @property
    def is_replaying(self) -> bool:
        """Whether the last entry that Python began to apply is a replayed one."""
        return self._before is not None

    def switch(self, replays: bool) -> None:
        """Mark the output of the following entries if they are replayed, or stop marking it."""
        if replays and self._before is None:
            self._before = sys.stdout, sys.stderr
            sys.stdout, sys.stderr = MarkedStream(sys.stdout), MarkedStream(sys.stderr)
        elif not replays and self._before is not None:
            (sys.stdout, sys.stderr), self._before = self._before, None
