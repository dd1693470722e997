"""The app of diverging.py, with forks that a test can delay as a large state would.

While the file `hold` is in a replica's directory, a fork of its logic creates `held` and waits. The
file `delays` lists how many seconds each of the next forks waits.
"""

import os
import time

from diverging import app, replica_directory

__all__ = ["app"]


def _wait() -> None:
    directory, parent = replica_directory(), os.getppid()
    delays = directory / "delays"
    if delays.exists() and (seconds := delays.read_text().split()):
        delays.write_text(" ".join(seconds[1:]))
        time.sleep(float(seconds[0]))
    while (directory / "hold").exists() and os.getppid() == parent:
        (directory / "held").touch()
        time.sleep(0.01)


os.register_at_fork(after_in_child=_wait)
