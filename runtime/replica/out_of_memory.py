"""Whom the kernel kills when memory runs out, and whether it has done so.

Left to itself, the kernel kills the largest process, which is *logic*, the one that holds the
state. So every process that holds a second copy of the state is *expendable*: it is killed first,
and only its own work is lost.
"""

import contextlib
from pathlib import Path

from .cgroups import CGROUPS, oom_kills, own_membership

FIRST_TO_GO = "1000"
"""The highest `oom_score_adj`, which makes a process the kernel's first choice."""
KILLED = -9
"""The exit code of a process that SIGKILL has ended."""
_KILLS_AT_START = oom_kills(own_membership(), CGROUPS)


def make_expendable(pid: int | str = "self") -> None:
    """Have the kernel kill a process, and its future children, before any other."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(FIRST_TO_GO)


def is_expendable(pid: int | str) -> bool:
    """Return whether a process is marked as the first to go when memory runs out. Raises OSError if
    the process is gone."""
    with open(f"/proc/{pid}/oom_score_adj", "rb", buffering=0) as file:
        return int(file.read()) == int(FIRST_TO_GO)


def has_lacked_memory(code: int) -> bool:
    """Return whether a child with this exit code was probably killed for lack of memory. The kernel
    only counts such kills, and does not say whom they hit."""
    return code == KILLED and oom_kills(own_membership(), CGROUPS) > _KILLS_AT_START


def ending_of(code: int) -> str:
    """Return how a child has ended, such as "exited with code 1"."""
    if code >= 0:
        return f"exited with code {code}"
    cause = ", probably for lack of memory" if has_lacked_memory(code) else ""
    return f"was killed by signal {-code}{cause}"
