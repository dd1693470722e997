"""The memory of a process.

The proportional set size (PSS) divides each shared page among the processes that share it, so the
page counts once in their sum. The kernel walks all page tables to compute the PSS, so read it at
most a few times a second.
"""

from pathlib import Path


def pss_bytes(pid: int) -> int:
    """Return the PSS of one process, or 0 if it is gone."""
    try:
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    except OSError:
        return 0
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))


def resident_bytes(process: str) -> int:
    """Return the anonymous resident memory of a process, given its pid or "self"."""
    return 1024 * int(Path(f"/proc/{process}/status").read_text().split("RssAnon:")[1].split()[0])
