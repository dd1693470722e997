"""Where a replica's processes spend their time, by function, as sampled by py-spy.

py-spy is optional. If it is missing, or may not read the stacks (it needs ptrace permission), the
reason is shown instead of the graph.
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from attrs import define, frozen

RATE_PER_S = 99
GRACE_S = 30.0
MISSING = "py-spy is not installed: install the extra `leftfold[profile]`, and profile again."
IDLE = "The process was idle the whole time."
FRAME = re.compile(r"(.*?) \((.*)\)")
PACKAGES = Path(__file__).parents[2]
OWN_FOLDERS = tuple(f"{PACKAGES / name}/" for name in ("actors", "raft", "runtime", "shm", "tools"))
BUNDLED_APPS = f"{PACKAGES / 'actors' / 'examples'}/"
LIBRARY_FOLDERS = ("<", sysconfig.get_path("stdlib"), sysconfig.get_path("purelib"))
APP, LIBRARY, LEFTFOLD = "app", "library", "leftfold"


@frozen
class Flame:
    """The stacks of one process as a tree, or the reason why there is none."""

    tree: dict[str, Any] | None
    reason: str = ""


@define
class Flames:
    """The py-spy processes, one for each process that is observed."""

    samplers: dict[str, subprocess.Popen[bytes]]
    directory: Path

    @classmethod
    def start(cls, pids: Mapping[str, int], seconds: float, directory: Path) -> Flames:
        """Sample each process for `seconds`, writing the results to files in `directory`."""
        program = find()
        if program is None:
            return cls({}, directory)
        return cls(
            {
                name: subprocess.Popen(
                    [
                        *(program, "record", "--pid", str(pid), "--format", "raw", "--function"),
                        *("--rate", str(RATE_PER_S), "--duration", str(max(1, round(seconds)))),
                        *("--output", str(directory / name), "--nonblocking", "--full-filenames"),
                    ],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.PIPE,
                )
                for name, pid in pids.items()
            },
            directory,
        )

    def collect(self) -> dict[str, Flame]:
        """Wait until all have finished."""
        return {name: self._wait_for(name, process) for name, process in self.samplers.items()}

    def _wait_for(self, name: str, process: subprocess.Popen[bytes]) -> Flame:
        try:
            _, errors = process.communicate(timeout=GRACE_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.communicate()
            return Flame(
                None, f"py-spy did not finish within {GRACE_S:.0f} s after the time it was given."
            )
        try:
            text = (self.directory / name).read_text()
        except OSError:
            text = ""
        if process.returncode or not text.strip():
            return Flame(None, _failure_reason(errors.decode(errors="replace"), process.returncode))
        return Flame(tree_of(text))


def find() -> str | None:
    """Where py-spy is installed: next to this Python, or on the PATH."""
    sibling = Path(sys.executable).with_name("py-spy")
    return str(sibling) if sibling.exists() else shutil.which("py-spy")


def tree_of(text: str) -> dict[str, Any]:
    """Build a tree from lines of `frame;frame;frame count`.

    A node has a name, an owner, children, and a value: its own samples plus those of its descendants.
    """
    root: dict[str, Any] = {"name": "all", "value": 0, "children": {}}
    for line in text.splitlines():
        stack, _, count = line.rpartition(" ")
        if not stack or not count.isdecimal():
            continue
        node = root
        node["value"] += int(count)
        for name, owner in _frames_of(stack):
            new: dict[str, Any] = {"name": name, "owner": owner, "value": 0, "children": {}}
            node = node["children"].setdefault(name, new)
            node["value"] += int(count)
    return _with_sorted_children(root)


def _frames_of(stack: str) -> list[tuple[str, str]]:
    """The names and owners of a stack's frames, without those that only start the process. Where
    leftfold calls the app, the last of its frames stands for all."""
    frames = stack.split(";")
    start = max((at for at, frame in enumerate(frames) if "child_main.py" in frame), default=0)
    named = [_name_and_owner(frame) for frame in frames[start:]]
    first = next((at for at, (_, owner) in enumerate(named) if owner == APP), 0)
    return named[max(0, first - 1) :]


def _name_and_owner(frame: str) -> tuple[str, str]:
    if not (match := FRAME.fullmatch(frame)):
        return frame, LIBRARY
    function, place = match.groups()
    name = f"{function} ({Path(place).name})"
    if place.startswith(OWN_FOLDERS):
        return name, APP if place.startswith(BUNDLED_APPS) else LEFTFOLD
    return name, LIBRARY if place.startswith(LIBRARY_FOLDERS) else APP


def _with_sorted_children(node: dict[str, Any]) -> dict[str, Any]:
    children = sorted(node["children"].values(), key=lambda child: (-child["value"], child["name"]))
    return node | {"children": [_with_sorted_children(child) for child in children]}


def _failure_reason(errors: str, code: int) -> str:
    if "permission denied" in errors.lower() or "not permitted" in errors.lower():
        return (
            "py-spy is not allowed to read the processes: profile as root, or allow ptrace (in a "
            "container --cap-add SYS_PTRACE, else kernel.yama.ptrace_scope)."
        )
    detail = " ".join(errors.split())[-300:]
    return f"py-spy found no stacks (code {code}): {detail}" if detail or code else IDLE
