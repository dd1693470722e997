"""What the tools that read the log cost after many releases, next to their cost after few."""

import json
from collections.abc import Iterator
from pathlib import Path

from .console_start import console_cost
from .costs import Cost, Row, leftfold
from .release_log import write_releases


def measure(scratch: Path, releases: int) -> Iterator[Row]:
    """The last command is compared with one release, and the whole log with a tenth of them."""
    tenth = max(1, releases // 10)
    projects = {count: scratch / f"releases-{count}" for count in (1, tenth, releases)}
    for count, project in projects.items():
        write_releases(project, count)
    for costs_in, few in (_last_command, 1), (_whole_log, tenth):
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
    return {
        "log": leftfold(project, "log data"),
        "replay --until": leftfold(project, """replay data --until 'key == "last"'"""),
        "sql": leftfold(project, "sql --dir data 'select count(*) from commands'"),
        "the console": console_cost(project),
    }
