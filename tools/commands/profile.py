"""`leftfold profile`: an HTML page that shows where a running replica spends its time.

The page is a single self-contained file: percentile curves, a command's path through the processes,
throughput over time, the handlers by their share of logic's time, and a flame graph of each
process. Everything but the flame graphs comes from metrics that are always recorded. This file
collects the data, and profile.html draws it.
"""

import json
import os
import platform
import time
from pathlib import Path
from typing import Annotated, Any

from attrs import asdict, define, field
from cyclopts import Parameter

from ...actors.protocol.plain_text import one_line
from ...runtime.errors import OperatorError
from ...runtime.metrics.slow_events import slow_events
from ...runtime.replica.durable_files import open_private
from ...runtime.replica.topology import CONSENSUS, GATEWAY, PROCESSES
from ...shm import HistogramSnapshot
from ..metrics.diagnosis import UNSEEN, diagnosis
from ..metrics.durations import NOTICEABLE_NS, SLOW_NS
from ..metrics.flame_graph import IDLE, Flame, sampled
from ..metrics.handler_times import measure_logic
from ..metrics.sample import END_TO_END, HOPS, Reading, Window, summarize, take_reading
from ..replicas.find_cluster import find_cluster
from ..terminal.option_ranges import between

PAGE = Path(__file__).with_name("parts") / "profile.html"
PLACEHOLDER = '{"data": null}'
"""The text in the page that is replaced by the data."""
STEPS = 80
"""How many points the charts over time have, at most."""
OMITTED = Flame(None, "Omitted because of --no-flames.")


def profile(
    directory: Path | None = None,
    /,
    *,
    seconds: Annotated[float, between(1, 3600)] = 10.0,
    output: Annotated[Path, Parameter(name=["--output", "-o"])] = Path("report.html"),
    no_flames: bool = False,
) -> None:
    """Write an HTML page that shows where a running replica spends its time.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    seconds
        How long to observe the replica.
    output
        The file to write.
    no_flames
        Omit the flame graphs. Sampling them uses some CPU time.
    """
    directory = find_cluster(directory).replica()
    first = take_reading(directory)
    if not first.alive:
        raise OperatorError(
            f"The replica in {directory} is not running: start it, or read its last metrics with "
            "`leftfold stat`."
        )
    data = observe(first, seconds, flames=not no_flames)
    try:
        # The page names actors' keys, so it is private.
        with open(output, "w", encoding="utf-8", opener=open_private) as file:
            file.write(page_of(data))
    except OSError as error:
        raise OperatorError(f"Cannot write {output}: {error.strerror}.") from None
    print(one_line(data["diagnosis"]))
    print(f"{output}: {output.stat().st_size / 1024:.0f} KiB. Open it in a browser.")
    # A "reason" says why a process has no flame graph. Having been idle is no failure.
    failures = {flame["reason"] for flame in data["flames"].values()} - {"", IDLE}
    if failures and not no_flames:
        raise OperatorError(
            f"The page lacks flame graphs. {min(failures)} To do without them, add --no-flames."
        )


def page_of(data: dict[str, Any]) -> str:
    """The page, with the data filled in."""
    text = json.dumps(data, separators=(",", ":")).replace("<", "\\u003c")
    page = PAGE.read_text()
    assert page.count(PLACEHOLDER) == 1
    return page.replace(PLACEHOLDER, text)


@define
class Series:
    """Rates over time."""

    at_s: list[float] = field(factory=list[float])
    commands_per_s: list[float] = field(factory=list[float])
    syncs_per_s: list[float] = field(factory=list[float])
    cpu_percent: dict[str, list[float]] = field(
        factory=lambda: {name: list[float]() for name in PROCESSES}
    )

    def add(self, window: Window, at_s: float) -> None:
        """Add the rates of one step."""
        self.at_s.append(round(at_s, 3))
        self.commands_per_s.append(round(window.rate(CONSENSUS, "commands"), 1))
        self.syncs_per_s.append(round(window.rate("journal", "syncs"), 1))
        for name, percents in self.cpu_percent.items():
            percents.append(round(window.cpu_percent(name) or 0.0, 1))


def observe(first: Reading, seconds: float, *, flames: bool) -> dict[str, Any]:
    """Observe a running replica for `seconds`, and return the data for the page."""
    status = first.status
    pids = {name: status["pids"][name] for name in PROCESSES}
    with sampled(pids if flames else {}) as stacks:
        first, series, last = _watch(take_reading(first.directory), seconds)
    window = Window(first, last)
    return {
        "app": status.get("app"),
        "directory": str(first.directory),
        "machine": f"{platform.processor() or platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}",
        "began": time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(time.time() - seconds)),
        "seconds": round(window.seconds, 2),
        "commands": last.counter(CONSENSUS, "commands") - first.counter(CONSENSUS, "commands"),
        "replies": last.counter(GATEWAY, "frames_out") - first.counter(GATEWAY, "frames_out"),
        "load_average": round(os.getloadavg()[0], 1),
        "processes": [_process(window, name) for name in PROCESSES],
        "hops": [_hop(window, hop) for hop in HOPS],
        "curves": [_curve(window, *item) for item in _curves()],
        "series": asdict(series),
        "handlers": [asdict(item) | {"label": item.label} for item in measure_logic(window)],
        "diagnosis": diagnosis(window),
        "unseen": UNSEEN,
        "highlights": {"slow": SLOW_NS, "noticeable": NOTICEABLE_NS},
        "slow": [
            [event.line(), event.remedy(first.directory)]
            for event in slow_events(last.status)
            if event not in slow_events(first.status)
        ],
        "flames": {name: asdict(stacks.get(name, OMITTED)) for name in PROCESSES},
    }


def _watch(first: Reading, seconds: float) -> tuple[Reading, Series, Reading]:
    """Take readings for `seconds`. Return the first one, the rates between the readings, and the
    last one."""
    series, before = Series(), first
    step_s = max(0.1, seconds / STEPS)
    deadline_s = time.monotonic() + seconds
    while time.monotonic() < deadline_s:
        time.sleep(max(0.0, min(step_s, deadline_s - time.monotonic())))
        after = take_reading(first.directory)
        if not after.alive:
            raise OperatorError(
                "The replica exited while it was being profiled: start it, and profile again."
            )
        series.add(Window(before, after), (after.at_ns - first.at_ns) / 1e9)
        before = after
    return first, series, before


def _process(window: Window, name: str) -> dict[str, Any]:
    return {
        "name": name,
        "pid": window.after.status["pids"].get(name),
        "cpu_percent": window.cpu_percent(name),
        "core_wait_percent": window.core_wait_percent(name),
        "awake_percent": window.awake_percent(name),
        "wakes_per_s": window.wakes_per_s(name),
        "collections": window.histogram(name, "gc_ns").count,
        "collections_ns": window.histogram(name, "gc_ns").sum,
    }


def _hop(window: Window, hop: Any) -> dict[str, Any]:
    """Summarize one step of a command's path: how long commands waited for it, and how long it
    took."""
    return {
        "name": hop.name,
        "process": hop.process,
        "says": hop.description,
        "wait": summarize(window.histogram(hop.process, hop.wait_histogram)),
        "service": summarize(window.histogram(hop.process, hop.service_histogram)),
    }


def _curves() -> list[tuple[str, str, str]]:
    """Return the label, the process and the histogram's name of each percentile curve."""
    curves = [(f"{name}", process, metric) for name, process, metric in END_TO_END]
    curves.append(("fsync", "journal", "fsync_ns"))
    for hop in HOPS:
        if hop.wait_histogram:
            curves.append((f"{hop.name}: wait", hop.process, hop.wait_histogram))
        if hop.service_histogram:
            curves.append((f"{hop.name}: service", hop.process, hop.service_histogram))
    return curves


def _curve(window: Window, name: str, process: str, metric: str) -> dict[str, Any]:
    histogram = window.histogram(process, metric)
    return {
        "name": name,
        "process": process,
        "figures": summarize(histogram),
        "points": _points(histogram),
    }


def _points(histogram: HistogramSnapshot) -> list[tuple[float, int]]:
    """(cumulative fraction, value) for each bucket; the last value is the maximum."""
    points: list[tuple[float, int]] = []
    seen = 0
    for bucket_max, count in histogram.counted():
        seen += count
        points.append((round(seen / histogram.count, 7), min(bucket_max, histogram.max)))
    return points
