"""Where a replica's processes spend their time, as sampled by Python's `profiling.sampling`.

The app's frames are told apart by line, and all others by function. The sampler reads another
process's memory without stopping it. That takes ptrace permission; without it, the reason is shown
instead of the graph.
"""

import io
import sysconfig
from collections import Counter
from collections.abc import Generator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from attrs import frozen

INTERVAL_US = 1_000_000 // 99
"""The interval between samples. 99 a second is an odd rate, which does not keep step with timers.
"""
IDLE = "The process was idle the whole time."
FORBIDDEN = (
    "The profiler may not read the processes: profile as root, or allow ptrace (in a container "
    "--cap-add SYS_PTRACE, else kernel.yama.ptrace_scope)."
)
PACKAGES = Path(__file__).parents[2]
OWN_FOLDERS = tuple(f"{PACKAGES / name}/" for name in ("actors", "raft", "runtime", "shm", "tools"))
BUNDLED_APPS = f"{PACKAGES / 'actors' / 'examples'}/"
# The file of a frame that stands for a garbage collection is "~".
LIBRARY_FOLDERS = ("<", "~", sysconfig.get_path("stdlib"), sysconfig.get_path("purelib"))
APP, LIBRARY, LEFTFOLD = "app", "library", "leftfold"

sampling: Any = import_module("profiling.sampling.sample")  # This module has no type annotations.


class Frame(NamedTuple):
    """A call in a sampled stack."""

    file: str
    line: int
    function: str


Stack = tuple[Frame, ...]
"""The frames of a stack, the outermost call first."""


@frozen
class Flame:
    """The stacks of one process as a tree, or the reason why there is none."""

    tree: dict[str, Any] | None
    reason: str = ""


@contextmanager
def sampled(pids: Mapping[str, int]) -> Generator[dict[str, Flame]]:
    """Sample these processes during the block. Afterwards the dict has the flame of each."""
    flames: dict[str, Flame] = {}
    collectors = {name: sampling.CollapsedStackCollector(INTERVAL_US) for name in pids}
    # Each sampler prints its statistics when it ends.
    with redirect_stdout(io.StringIO()), ThreadPoolExecutor(max(1, len(pids))) as threads:
        results = {name: threads.submit(_sample, pids[name], collectors[name]) for name in pids}
        try:
            yield flames
        finally:
            for collector in collectors.values():
                collector.running = False
    flames.update((name, result.result()) for name, result in results.items())


def _sample(pid: int, collector: Any) -> Flame:
    """Sample a process while it is on a CPU, until the collector is no longer `running`."""
    try:
        sampler = sampling.SampleProfiler(
            pid, INTERVAL_US, all_threads=False, mode=sampling.PROFILING_MODE_CPU
        )
    except PermissionError:
        return Flame(None, FORBIDDEN)
    except (OSError, SystemExit) as error:
        return Flame(
            None,
            f"The profiler cannot read process {pid} ({error}): run `leftfold profile` with the "
            "same Python as the replica.",
        )
    sampler.sample(collector)
    counts = Counter[Stack]()
    for (calls, _thread), count in collector.stack_counter.items():
        counts[tuple(Frame(*call) for call in calls)] += count
    return Flame(tree_of(counts)) if counts else Flame(None, IDLE)


def tree_of(counts: Mapping[Stack, int]) -> dict[str, Any]:
    """Build a tree from the number of samples of each stack.

    A node has a name, an owner, children, and a value: its own samples plus its descendants'.
    """
    root: dict[str, Any] = {"name": "all", "value": 0, "children": {}}
    for stack, count in counts.items():
        node = root
        node["value"] += count
        for frame in _shown_frames(stack):
            name, owner = _name_of(frame), _owner_of(frame)
            new: dict[str, Any] = {"name": name, "owner": owner, "value": 0, "children": {}}
            node = node["children"].setdefault(name, new)
            node["value"] += count
    return _with_sorted_children(root)


def _shown_frames(stack: Stack) -> Sequence[Frame]:
    """Return a stack without the frames that only start the process. If the stack reaches the app's
    code, only the last of leftfold's frames before that is kept.
    """
    starts = (at for at, frame in enumerate(stack) if frame.file.endswith("child_main.py"))
    frames = stack[max(starts, default=0) :]
    first = next((at for at, frame in enumerate(frames) if _owner_of(frame) == APP), 0)
    return frames[max(0, first - 1) :]


def _name_of(frame: Frame) -> str:
    place = Path(frame.file).name
    if _owner_of(frame) == APP:
        place += f":{frame.line}"
    return f"{frame.function} ({place})"


def _owner_of(frame: Frame) -> str:
    if frame.file.startswith(OWN_FOLDERS):
        return APP if frame.file.startswith(BUNDLED_APPS) else LEFTFOLD
    return LIBRARY if frame.file.startswith(LIBRARY_FOLDERS) else APP


def _with_sorted_children(node: dict[str, Any]) -> dict[str, Any]:
    children = sorted(node["children"].values(), key=lambda child: (-child["value"], child["name"]))
    return node | {"children": [_with_sorted_children(child) for child in children]}
