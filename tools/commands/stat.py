"""`leftfold stat`: print all metrics of a running or stopped replica, once.

With --json it prints everything, and otherwise the most useful ones. With --hdr it writes the
histograms to a file for the HdrHistogram tools.
"""

import json as json_module
import time
from pathlib import Path
from typing import Annotated

from attrs import asdict
from rich.console import Group
from rich.text import Text

from ...runtime.errors import OperatorError
from ...runtime.replica.topology import PROCESSES
from ..metrics.diagnosis import diagnosis
from ..metrics.handler_times import measure_handlers, measure_logic
from ..metrics.hdr_histogram import Interval, write
from ..metrics.late_timers import LateTimers
from ..metrics.sample import Window, report_of, take_reading
from ..metrics.tables import (
    handlers_table,
    headline,
    hops_table,
    processes_table,
    rings_table,
    servers_table,
)
from ..replicas.event_text import slow_lines
from ..replicas.find_cluster import find_cluster
from ..terminal.console import stdout_console
from ..terminal.option_ranges import between


def stat(
    directory: Path | None = None,
    /,
    *,
    json: bool = False,
    seconds: Annotated[float, between(0.01, 3600)] = 1.0,
    hdr: Path | None = None,
) -> None:
    """Show all metrics of a running or stopped replica, once.

    For a running replica, the tables cover the last second (see --seconds). --json also includes
    the totals since it started.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    json
        Print all metrics as one JSON object.
    seconds
        How long to observe a running replica.
    hdr
        Write the histograms to this file, in HdrHistogram's log format.
    """
    directory = find_cluster(directory).replica()
    window = observe(directory, seconds)
    if hdr is not None:
        _write_hdr(hdr, window)
    if json:
        report = report_of(window) | {
            "handlers": [asdict(handler) for handler in measure_handlers(window)],
            "activities": [asdict(time) for time in measure_logic(window) if time.is_activity],
            "timers": asdict(LateTimers.of(window)),
            "diagnosis": diagnosis(window),
            "slow": window.after.status.get("slow", []),
        }
        print(json_module.dumps(report, indent=2))
        return
    servers = [servers_table(window)] if window.after.servers else []
    stdout_console().print(
        Group(
            headline(window),
            processes_table(window),
            *servers,
            hops_table(window),
            rings_table(window),
            handlers_table(window),
            *map(Text, slow_lines(window.after.status, directory)),
        )
    )


def observe(directory: Path, seconds: float) -> Window:
    """Take two readings of a live replica, `seconds` apart, or one of a dead replica."""
    before = take_reading(directory)
    if not before.alive:
        return Window(before, before)
    time.sleep(seconds)
    return Window(before, take_reading(directory))


def _write_hdr(path: Path, window: Window) -> None:
    intervals = [
        Interval(f"{name}.{metric}", 0.0, window.seconds, window.histogram(name, metric))
        for name in (*PROCESSES, *window.after.servers)
        if name in window.after.roles
        for metric in window.after.roles[name].histograms
    ]
    try:
        with path.open("w") as file:
            write(file, intervals, time.time() - window.seconds)
    except OSError as error:
        raise OperatorError(f"Cannot write {path}: {error.strerror}.") from None
