"""Runs a `leftfold` command that draws a full screen, such as `top`, in a pseudo-terminal."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
from pathlib import Path

from processes.replica import wait_until

ROWS, COLUMNS = 70, 160
ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


class Terminal:
    """A command in a pseudo-terminal, and the screen that it draws."""

    def __init__(self, *arguments: str, cwd: Path | None = None) -> None:
        self.master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        self.process = subprocess.Popen(
            [sys.executable, "-m", "leftfold.tools", *arguments],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            cwd=cwd,
            env=os.environ | {"TERM": "xterm-256color", "COLUMNS": "", "LINES": ""},
            start_new_session=True,
        )
        os.close(slave)
        self.received = ""

    def read(self) -> None:
        """Read all available output."""
        while select.select([self.master], [], [], 0.05)[0]:
            try:
                piece = os.read(self.master, 65536)
            except OSError:  # The other side is closed.
                return
            if not piece:
                return
            self.received += piece.decode(errors="replace")

    def frame(self) -> str:
        """The last complete frame, without colors. Each frame begins at the top left corner."""
        self.read()
        frames = self.received.split("\x1b[H")
        return ESCAPE.sub("", frames[-2] if len(frames) > 2 else "")

    def press(self, key: bytes) -> None:
        """Press a key."""
        os.write(self.master, key)

    def end(self) -> int:
        """Wait for the command to exit, and return its exit code."""

        def ended() -> bool:
            self.read()
            return self.process.poll() is not None

        wait_until(ended, "the command exits")
        os.close(self.master)
        return self.process.returncode
