"""What the tools that read the log cost after many releases, next to their cost after few."""

import json
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from ...history.log_reader import open_history
from .console_start import console_cost
from .costs import Cost, Row, best_of_each, leftfold
from .release_log import write_releases

LAST_COMMAND = {"log --from": "log data --from {}", "trace": "trace data {}.0"}
WHOLE_LOG = {
    "log": "log data",
    "replay --until": """replay data --until 'key == "last"'""",
    "sql": "sql --dir data 'select count(*) from commands'",
}


def prepare(logs: Path, releases: int) -> dict[int, Path]:
    """Return the projects in `logs` by their number of releases, and write any that are missing."""
    logs.mkdir(parents=True, exist_ok=True)
    projects = {count: logs / f"releases-{count}" for count in (1, _tenth(releases), releases)}
    for count, project in projects.items():
        if not project.exists():
            with TemporaryDirectory(dir=logs) as unfinished:
                write_releases(Path(unfinished, "project"), count)
                Path(unfinished, "project").rename(project)
    return projects


def _tenth(releases: int) -> int:
    return max(1, releases // 10)


def measure_last(logs: Path, releases: int) -> Iterator[Row]:
    """Measure the tools that show the last command, next to their cost after one release."""
    projects = prepare(logs, releases)
    many, one = projects[releases], projects[1]
    indexes = {project: _last_command(project) for project in (many, one)}
    for name, words in LAST_COMMAND.items():
        runs = (partial(leftfold, each, words.format(indexes[each])) for each in (many, one))
        cost, floor = best_of_each(*runs)
        yield from _rows(f"{name}, after {releases} releases", cost, "after 1", floor)


def measure(logs: Path, releases: int) -> Iterator[Row]:
    """Measure the tools that read the whole log, next to their cost after a tenth as many."""
    projects, few = prepare(logs, releases), _tenth(releases)
    floors = _whole_log(projects[few])
    for name, cost in _whole_log(projects[releases]).items():
        yield from _rows(f"{name}, after {releases} releases", cost, f"after {few}", floors[name])


def _rows(path: str, cost: Cost, floor_name: str, floor: Cost) -> Iterator[Row]:
    yield Row(path, cost.cpu_s, "s", floor_name, floor.cpu_s)
    yield Row(path, cost.peak_mib, "MiB", floor_name, floor.peak_mib)


def _last_command(project: Path) -> int:
    """Return the index of the last command's entry. The search begins at the snapshot, since an
    earlier start would import every build."""
    first = min(open_history(project / "data").snapshots) + 1
    leftfold(project, f"log data --from {first} --type Account0.deposit0", "last.jsonl")
    return json.loads((project / "last.jsonl").read_text().splitlines()[-1])["index"]


def _whole_log(project: Path) -> dict[str, Cost]:
    """Measure the tools that read the whole log. Each imports every build, which takes long, so one
    runs on each core."""
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        costs = {name: pool.submit(leftfold, project, words) for name, words in WHOLE_LOG.items()}
        costs["the console"] = pool.submit(console_cost, project)
    return {name: cost.result() for name, cost in costs.items()}
