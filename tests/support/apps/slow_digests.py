"""The app of diverging.py, with forks that a test can delay as a large state would.

While the file `hold` is in a replica's directory, a fork of its logic creates `held` and waits. The
file `delay` makes it wait for that many seconds.
"""

import os
import time
from pathlib import Path

from diverging import app

__all__ = ["app"]


def _wait() -> None:
    title = Path("/proc/self/cmdline").read_bytes().rstrip(b"\0").decode()
    directory, parent = Path(title.rpartition(" ")[2]), os.getppid()
    if (directory / "delay").exists():
        time.sleep(float((directory / "delay").read_text()))
    while (directory / "hold").exists() and os.getppid() == parent:
        (directory / "held").touch()
        time.sleep(0.01)


os.register_at_fork(after_in_child=_wait)
