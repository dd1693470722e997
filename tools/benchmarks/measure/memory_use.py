"""The memory of a process.

In the sum of several processes' PSS, a shared page counts once. The kernel walks all page tables to
compute it, so read it at most a few times a second.
"""

from pathlib import Path


def pss_bytes(pid: int) -> int:
    """The PSS of one process; 0 if it is gone."""
    try:
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    except OSError:
        return 0
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))


def resident_bytes(process: str) -> int:
    """The anonymous resident memory of the process with this id, or of `self`."""
    return 1024 * int(Path(f"/proc/{process}/status").read_text().split("RssAnon:")[1].split()[0])
