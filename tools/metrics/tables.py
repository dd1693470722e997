"""The metrics of a window as terminal tables, for `stat` and `top`.

Each table has a narrow form with fewer columns, so that 80 columns truncate no number.
"""

import time
from collections.abc import Sequence

from rich.table import Table
from rich.text import Text

from ...actors.protocol.plain_text import one_line
from ...runtime.logic.failure_reports import failure_lines
from ...runtime.logic.jobs import job_lines
from ...runtime.replica.config import KIB, TransportLimits
from ...runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, PROCESSES, RINGS
from ...shm import HistogramSnapshot
from ..replicas.backlog_lines import effect_lines
from ..replicas.event_text import quarantine_lines
from ..replicas.health import lag_line, memory_line
from .handler_times import HandlerTime, measure_handlers
from .sample import END_TO_END, HOPS, Window

RATES = (
    ("commands", CONSENSUS, "commands"),
    ("entries", CONSENSUS, "entries"),
    ("syncs", JOURNAL, "syncs"),
    ("frames in", GATEWAY, "frames_in"),
    ("frames out", GATEWAY, "frames_out"),
)
"""The counters that are shown as rates."""
NAME_CHARACTERS = 30
"""The maximum length of a name in a narrow table."""


def headline(window: Window) -> Text:
    """The replica, its state, and its rates."""
    after = window.after
    status = after.status
    lines = [f"{status['app']} in {after.directory}: {after.state}"]
    consensus = after.roles[CONSENSUS].counters if CONSENSUS in after.roles else dict[str, int]()
    if after.alive:
        lines[0] = "; ".join(filter(None, (lines[0], memory_line(consensus))))
        lines.extend(filter(None, [lag_line(consensus)]))
    else:
        lines[0] += "; these are its metrics since its last start"
    if status.get("error"):
        lines.append(str(status["error"]))
    lines.extend(failure_lines(status.get("failures")))
    lines.extend(job_lines(status.get("jobs")))
    lines.extend(effect_lines(status.get("backlogs"), time.time()))
    lines.extend(quarantine_lines(status.get("quarantined")))
    rates = [f"{window.rate(process, name):,.0f} {label}/s" for label, process, name in RATES]
    if window.seconds:
        lines.append("  ".join(rates))
    style = "bold" if after.alive else "bold red"
    return Text("\n".join(map(one_line, lines)), style=style)


def processes_table(window: Window, *, wide: bool = True) -> Table:
    """Each process: CPU time, time awake, wake-ups, garbage collections."""
    awake_for = ("awake for p50", "p99") if wide else ()
    table = _table(
        "process", "pid", numeric=("CPU", "awake", "wakes/s", *awake_for, "gc", "gc max")
    )
    for name in PROCESSES:
        awake = window.histogram(name, "awake_ns")
        collections = window.histogram(name, "gc_ns")
        pid = window.after.status["pids"].get(name)
        table.add_row(
            name,
            f"{pid}" if name in window.after.cpu_ns else f"{pid} (gone)" if pid else "-",
            _percent(window.cpu_percent(name)),
            _percent(window.awake_percent(name)),
            f"{window.wakes_per_s(name):,.0f}" if window.seconds else "-",
            *((_time(awake, 50), _time(awake, 99)) if wide else ()),
            f"{collections.count:,}",
            format_ns(collections.max) if collections.count else "-",
        )
    return table


def hops_table(window: Window, *, wide: bool = True) -> Table:
    """A command's path: the wait and service time of each hop, and times across several hops."""
    if wide:
        waiting, serving = (
            ("wait p50", "p99", "p99.9", "max"),
            ("service p50", "p99", "p99.9", "max"),
        )
        table = _table("hop", "process", numeric=("batches", *waiting, *serving))
    else:
        table = _table("hop", numeric=("batches", "wait p50", "p99", "service p50", "p99"))
    columns = slice(None) if wide else slice(2)
    for hop in HOPS:
        wait_cells = _percentile_cells(window.histogram(hop.process, hop.wait_histogram))[columns]
        service = window.histogram(hop.process, hop.service_histogram)
        process_cell = [hop.process] if wide else []
        table.add_row(
            hop.name,
            *process_cell,
            f"{service.count:,}",
            *wait_cells,
            *_percentile_cells(service)[columns],
        )
    for name, process, metric in (
        *END_TO_END,
        ("write", JOURNAL, "write_ns"),
        ("fsync", JOURNAL, "fsync_ns"),
    ):
        histogram = window.histogram(process, metric)
        process_cell, wait_cells = ([process], [""] * 4) if wide else ([], [""] * 2)
        table.add_row(
            name,
            *process_cell,
            f"{histogram.count:,}",
            *wait_cells,
            *_percentile_cells(histogram)[columns],
        )
    return table


def rings_table(window: Window, *, wide: bool = True) -> Table:
    """Each ring that was used: its fill level when polled, and its batch sizes."""
    if wide:
        numeric = ("now", "fill p50", "p99", "max", "batch p50", "p99", "max")
        table = _table("ring", "from → to", numeric=numeric)
    else:
        table = _table("ring", numeric=("now", "fill p99", "max", "batch p99", "max"))
    columns = slice(None) if wide else slice(1, None)
    limits = TransportLimits()
    for row in RINGS:
        fill = window.histogram(row.consumer, f"{row.name}_fill_bytes")
        batch = window.histogram(row.consumer, f"{row.name}_batch_bytes")
        if not window.after.histogram(row.consumer, f"{row.name}_fill_bytes").count:
            continue
        capacity = row.capacity_bytes(limits)
        used = window.after.counter(row.consumer, f"{row.name}_used_bytes")
        table.add_row(
            row.name,
            *([f"{row.producer} → {row.consumer}"] if wide else []),
            *(f"{100 * size / capacity:.1f} %" for size in (used, *_sizes(fill)[columns])),
            *(_bytes(size) for size in _sizes(batch)[columns]),
        )
    return table


def handlers_table(window: Window, limit: int | None = None, *, wide: bool = True) -> Table:
    """Each handler that was called; those that take the most time first."""
    share = "of the time" if window.seconds else "of all handlers"
    message = ["message"] if wide else []
    table = _table("handler", *message, numeric=("calls", "calls/s", "each", share))
    for handler in measure_handlers(window)[:limit]:
        table.add_row(
            *((handler.handler, handler.message) if wide else (_shortened(handler),)),
            f"{handler.calls:,}",
            "-" if handler.calls_per_s is None else f"{handler.calls_per_s:,.0f}",
            "-" if handler.each_ns is None else format_ns(handler.each_ns),
            f"{handler.share:.1%}",
        )
    return table


def _table(*headings: str, numeric: Sequence[str]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in headings:
        table.add_column(heading, no_wrap=True)
    for heading in numeric:
        table.add_column(heading, justify="right", no_wrap=True)
    return table


def _shortened(handler: HandlerTime) -> str:
    """The handler's name, or else the message's, shortened to its more informative end."""
    name = handler.message if handler.handler == "-" else handler.handler
    return name if len(name) <= NAME_CHARACTERS else f"…{name[1 - NAME_CHARACTERS :]}"


def _sizes(histogram: HistogramSnapshot) -> tuple[int, int, int]:
    return histogram.p50, histogram.p99, histogram.max


def _percentile_cells(histogram: HistogramSnapshot) -> list[str]:
    if not histogram.count:
        return ["-"] * 4
    values = (histogram.p50, histogram.p99, histogram.p999, histogram.max)
    return [format_ns(value) for value in values]


def _time(histogram: HistogramSnapshot, percent: float) -> str:
    return format_ns(histogram.percentile(percent)) if histogram.count else "-"


def format_ns(value: float) -> str:
    """A time with about three digits."""
    for factor, unit in ((1e9, "s"), (1e6, "ms"), (1e3, "µs")):
        if value >= factor:
            return (
                f"{value / factor:.3g} {unit}"
                if value < 1e3 * factor
                else f"{value / factor:.0f} {unit}"
            )
    return f"{value:.0f} ns"


def _bytes(value: float) -> str:
    return f"{value:.0f} B" if value < 10 * KIB else f"{value / KIB:.0f} KiB"


def _percent(value: float | None) -> str:
    return "-" if value is None else f"{value:.0f} %"
