"""The metrics of a window as terminal tables, for `stat` and `top`.

A `Window` is the difference between two readings of a replica's metrics (sample.py). With
`wide=False`, a table has fewer columns, so that no number is truncated in a terminal of 80
characters.
"""

import time
from collections.abc import Sequence

from rich.table import Table
from rich.text import Text

from ...actors.protocol.plain_text import one_line
from ...runtime.logic.failure_reports import failure_lines
from ...runtime.metrics.server_metrics import OUTCOMES, REQUEST_NS
from ...runtime.metrics.slow_events import latest_events
from ...runtime.replica.config import KIB, TransportLimits
from ...runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, PROCESSES, RINGS
from ...shm import HistogramSnapshot
from ..replicas.backlog_lines import effect_lines
from ..replicas.event_text import quarantine_lines
from ..replicas.health import lag_line, memory_line, overload_line
from ..replicas.job_lines import job_lines
from ..replicas.status_file import ring_used_bytes
from .diagnosis import UNSEEN, diagnosis, longest_seen_ns
from .durations import format_ns, highlighted, style_of
from .handler_times import measure_logic
from .late_timers import LateTimers
from .sample import END_TO_END, HOPS, Window

RATES = (
    ("commands", CONSENSUS, "commands"),
    ("entries", CONSENSUS, "entries"),
    ("syncs", JOURNAL, "syncs"),
    ("frames in", GATEWAY, "frames_in"),
    ("frames out", GATEWAY, "frames_out"),
)
"""The counters that are shown as rates."""
ONLY_WIDE = ("sequenced to durable", "sequenced to applied", "write")
"""The rows that a narrow table of hops leaves out, since such a terminal is usually short too."""
NAME_CHARACTERS = 28
"""The maximum length of a name in a narrow table."""


def headline(window: Window) -> Text:
    """Return the lines above the tables: the replica's state, its problems, its rates, and a
    diagnosis.
    """
    after = window.after
    status = after.status
    lines = [f"{status['app']} in {after.directory}: {after.state}"]
    consensus = after.roles[CONSENSUS].counters if CONSENSUS in after.roles else dict[str, int]()
    if after.alive:
        lines[0] = "; ".join(filter(None, (lines[0], memory_line(consensus))))
        lines.extend(filter(None, [overload_line(consensus), lag_line(consensus)]))
        lines.extend(LateTimers.of(window).lines())
    else:
        lines[0] += "; these are its metrics since its last start"
    if status.get("error"):
        lines.append(str(status["error"]))
    lines.extend(failure_lines(status.get("failures")))
    lines.extend(job_lines(status.get("jobs")))
    if after.alive:
        lines.extend(effect_lines(status.get("backlogs"), time.time()))
    lines.extend(quarantine_lines(status.get("quarantined")))
    rates = [f"{window.rate(process, name):,.0f} {label}/s" for label, process, name in RATES]
    if window.seconds:
        lines.append("  ".join(rates))
    style = "bold" if after.alive else "bold red"
    text = Text("\n".join(map(one_line, lines)), style=style)
    text.append(f"\n{one_line(diagnosis(window))}", style_of(longest_seen_ns(window)))
    text.append(f"\n{UNSEEN}", "not bold dim")
    return text


def processes_table(window: Window, *, wide: bool = True) -> Table:
    """Tabulate each process's CPU time, waits for a core, time awake, wake-ups and garbage
    collections."""
    awake_for = ("awake for p50", "p99") if wide else ()
    table = _table(
        "process", "pid", numeric=("CPU", "no core", "awake", "wakes/s", *awake_for, "gc", "gc max")
    )
    for name in PROCESSES:
        awake = window.histogram(name, "awake_ns")
        collections = window.histogram(name, "gc_ns")
        pid = window.after.status["pids"].get(name)
        if name in window.after.cpu_ns:  # Only a process that is alive has a CPU time.
            pid_text = f"{pid}"
        else:
            pid_text = f"{pid} (gone)" if pid else "-"
        table.add_row(
            name,
            pid_text,
            _percent(window.cpu_percent(name)),
            _percent(window.core_wait_percent(name)),
            _percent(window.awake_percent(name)),
            f"{window.wakes_per_s(name):,.0f}" if window.seconds else "-",
            *((_time(awake, 50), _time(awake, 99)) if wide else ()),
            f"{collections.count:,}",
            highlighted(collections.max) if collections.count else "-",
        )
    return table


def servers_table(window: Window, *, wide: bool = True) -> Table:
    """Tabulate the CPU time, the outcomes and the request times of each web process and the FIX
    acceptor."""
    outcomes = OUTCOMES if wide else ("ok", "not ok")
    times = ("p50", "p99", "max") if wide else ("p99", "max")
    names = ("server", "pid") if wide else ("server",)
    table = _table(*names, numeric=("CPU", "no core", "restarts", *outcomes, *times))
    after = window.after
    for name in after.servers:
        gone = "" if name in after.cpu_ns else " (gone)"
        labels = (name, f"{after.counter(name, 'pid')}{gone}") if wide else (f"{name}{gone}",)
        ok, *not_ok = (window.count(name, outcome) for outcome in OUTCOMES)
        counts = (ok, *not_ok) if wide else (ok, sum(not_ok))
        p50, p99, _, longest = _percentile_cells(window.histogram(name, REQUEST_NS))
        table.add_row(
            *labels,
            _percent(window.cpu_percent(name)),
            _percent(window.core_wait_percent(name)),
            f"{after.counter(name, 'restarts'):,}",
            *(f"{count:,}" for count in counts),
            *((p50, p99, longest) if wide else (p99, longest)),
        )
    return table


def hops_table(window: Window, *, wide: bool = True) -> Table:
    """Tabulate a command's path through the processes: how long it waited for each (a *hop*), how
    long that process took, and the times across several hops.
    """
    if wide:
        waiting = ("wait p50", "p99", "p99.9", "max")
        serving = ("service p50", "p99", "p99.9", "max")
        table = _table("hop", "process", numeric=("count", *waiting, *serving))
    else:
        table = _table("hop", numeric=("wait p99", "max", "service p50", "p99", "max"))
    rows = [(hop.name, hop.process, hop.wait_histogram, hop.service_histogram) for hop in HOPS]
    spans = (*END_TO_END, ("write", JOURNAL, "write_ns"), ("fsync", JOURNAL, "fsync_ns"))
    rows += [(name, process, None, metric) for name, process, metric in spans]
    for name, process, wait_metric, service_metric in rows:
        service = window.histogram(process, service_metric)
        waits = _percentile_cells(window.histogram(process, wait_metric))
        # A time across several hops has no wait, so those cells are blank. The first hop has none
        # either, since no ring precedes it, but it keeps its dashes.
        if wait_metric is None and name != HOPS[0].name:
            waits = [Text()] * len(waits)
        p50, p99, p999, longest = _percentile_cells(service)
        if wide:
            table.add_row(name, process, f"{service.count:,}", *waits, p50, p99, p999, longest)
        elif name not in ONLY_WIDE:
            _, wait_p99, _, longest_wait = waits
            table.add_row(name, wait_p99, longest_wait, p50, p99, longest)
    return table


def rings_table(window: Window, *, wide: bool = True) -> Table:
    """Tabulate the fill level and the batch sizes of each ring that was used."""
    if wide:
        numeric = ("now", "fill p50", "p99", "max", "batch p50", "p99", "max")
        table = _table("ring", "from → to", numeric=numeric)
    else:
        table = _table("ring", numeric=("now", "fill p99", "max", "batch p99", "max"))
    # `_sizes` gives (p50, p99, max), and a narrow table leaves out the first.
    columns = slice(None) if wide else slice(1, None)
    limits = TransportLimits()
    for ring in RINGS:
        fill = window.histogram(ring.consumer, f"{ring.name}_fill_bytes")
        batch = window.histogram(ring.consumer, f"{ring.name}_batch_bytes")
        if not window.after.histogram(ring.consumer, f"{ring.name}_fill_bytes").count:
            continue
        capacity = ring.capacity_bytes(limits)
        used = ring_used_bytes(window.after.roles, ring.name)
        table.add_row(
            ring.name,
            *([f"{ring.producer} → {ring.consumer}"] if wide else []),
            *(f"{100 * size / capacity:.1f} %" for size in (used, *_sizes(fill)[columns])),
            *(_bytes(size) for size in _sizes(batch)[columns]),
        )
    return table


def handlers_table(window: Window, limit: int | None = None, *, wide: bool = True) -> Table:
    """Logic's time by method and other activity, the largest share first."""
    times = measure_logic(window)[:limit]
    share = "of the time" if window.seconds else "of all work"
    has_messages = wide and any(time.handler not in (time.message, "-") for time in times)
    rates = ["calls/s", "slow"] if wide else []
    names = ["handler", "message"] if has_messages else ["handler"]
    table = _table(*names, numeric=("calls", *rates, "each", "max ever", share))
    for handler in times:
        rate = "-" if handler.calls_per_s is None else f"{handler.calls_per_s:,.0f}"
        table.add_row(
            Text(handler.label if wide else _shortened(handler.label)),
            *(["" if handler.is_activity else handler.message] if has_messages else []),
            f"{handler.calls:,}",
            *([rate, f"{handler.slow_calls:,}"] if wide else []),
            "-" if handler.each_ns is None else highlighted(handler.each_ns),
            highlighted(handler.max_ns) if handler.max_ns else "-",
            f"{handler.share:.1%}",
        )
    return table


def slow_table(window: Window, limit: int, *, wide: bool = True) -> Table:
    """The latest lines of the slow log, the newest first."""
    table = _table("slow log", numeric=())
    for event in latest_events(window.after.status, limit)[::-1]:
        clock = time.strftime("%H:%M:%S", time.gmtime(event.began_s))
        table.add_row(Text(event.line() if wide else f"{clock} {event.sentence()}"))
    return table


def _table(*headings: str, numeric: Sequence[str]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in headings:
        table.add_column(heading, no_wrap=True)
    for heading in numeric:
        table.add_column(heading, justify="right", no_wrap=True)
    return table


def _shortened(name: str) -> str:
    """A name, shortened to its more informative end."""
    return name if len(name) <= NAME_CHARACTERS else f"…{name[1 - NAME_CHARACTERS :]}"


def _sizes(histogram: HistogramSnapshot) -> tuple[int, int, int]:
    return histogram.p50, histogram.p99, histogram.max


def _percentile_cells(histogram: HistogramSnapshot) -> list[Text]:
    if not histogram.count:
        return [Text("-")] * 4
    values = (histogram.p50, histogram.p99, histogram.p999, histogram.max)
    return [highlighted(value) for value in values]


def _time(histogram: HistogramSnapshot, percent: float) -> str:
    return format_ns(histogram.percentile(percent)) if histogram.count else "-"


def _bytes(value: float) -> str:
    return f"{value:.0f} B" if value < 10 * KIB else f"{value / KIB:.0f} KiB"


def _percent(value: float | None) -> str:
    return "-" if value is None else f"{value:.0f} %"
