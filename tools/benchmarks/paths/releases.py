"""What the tools that read the log cost after many releases, next to their cost after few."""

import json
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from .console_start import console_cost
from .costs import Cost, Row, leftfold
from .release_log import write_releases

WHOLE_LOG = {
    "log": "log data",
    "replay --until": """replay data --until 'key == "last"'""",
    "sql": "sql --dir data 'select count(*) from commands'",
}


def prepare(logs: Path, releases: int) -> dict[int, Path]:
    """The projects in `logs`, by their number of releases. Those that are missing are written."""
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


def measure(logs: Path, releases: int) -> Iterator[Row]:
    """The last command is compared with one release, and the whole log with a tenth of them."""
    projects = prepare(logs, releases)
    for costs_in, few in (_last_command, 1), (_whole_log, _tenth(releases)):
        floors, floor = costs_in(projects[few]), f"after {few}"
        for name, cost in costs_in(projects[releases]).items():
            path = f"{name}, after {releases} releases"
            yield Row(path, cost.cpu_s, "s", floor, floors[name].cpu_s)
            yield Row(path, cost.peak_mib, "MiB", floor, floors[name].peak_mib)


def _last_command(project: Path) -> dict[str, Cost]:
    leftfold(project, "log stat data --json", "stat.json")
    end = json.loads((project / "stat.json").read_text())["last"]
    leftfold(project, f"log data --from {max(1, end - 5)} --type Account0.deposit0", "last.jsonl")
    index = json.loads((project / "last.jsonl").read_text().splitlines()[-1])["index"]
    return {
        "log --from": leftfold(project, f"log data --from {index}"),
        "trace": leftfold(project, f"trace data {index}.0"),
    }


def _whole_log(project: Path) -> dict[str, Cost]:
    """Each tool imports every build, which takes long, so there is one on each core."""
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        costs = {name: pool.submit(leftfold, project, words) for name, words in WHOLE_LOG.items()}
        costs["the console"] = pool.submit(console_cost, project)
    return {name: cost.result() for name, cost in costs.items()}
