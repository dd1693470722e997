"""The total memory of a replica's processes.

This is the sum of their PSS: a shared page counts once, so a forked child adds only what it has
copied. The kernel walks all page tables to compute it, so read it at most a few times a second.
"""

from pathlib import Path

from ....runtime.supervisor.supervisor import read_status


def pss_bytes(pid: int) -> int:
    """The PSS of one process; 0 if it is gone."""
    try:
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    except OSError:
        return 0
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))


def children_of(pid: int) -> list[int]:
    """The child processes of its first thread."""
    try:
        listed = Path(f"/proc/{pid}/task/{pid}/children").read_text()
    except OSError:
        return []
    return [int(child) for child in listed.split()]


def footprint(directory: Path) -> int:
    """The supervisor, the four processes, and logic's child if there is one."""
    pids: dict[str, int] = read_status(directory)["pids"]
    return sum(pss_bytes(pid) for pid in [*pids.values(), *children_of(pids["logic"])])


def resident_bytes(process: str) -> int:
    """The anonymous resident memory of the process with this id, or of `self`."""
    return 1024 * int(Path(f"/proc/{process}/status").read_text().split("RssAnon:")[1].split()[0])
