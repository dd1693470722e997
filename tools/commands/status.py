"""`leftfold status`: what a replica is doing, or what it did last.

Almost everything comes from two files in the replica's directory: `replica.json`, which the
supervisor replaces, and the memory-mapped `counters`, which the processes write. So it costs the
replica nothing, and works even after a kill -9. A running replica is also asked which build is
active, whether its clock is right and what its peers run, and its leader is asked about pending
effects and streams.

`make_report` collects everything in a dict, which is what --json prints, and `_summary` words that
dict. Most of its topics have a module in tools/replicas/, which supplies the data (`*_status`) and
the sentences (`*_lines`).

Some terms in the report:

- A replica *offers* the build, the version of the app's code, that it was started with. That build
  need not be the active one.
- A *role* is one of the replica's processes, such as consensus or journal.
- A *reading* is a copy of the counters at one moment. Rates come from two readings.
- The *hops* are each process's histograms, such as the time that commands spend in it.
- The *rings* are the queues in shared memory between the processes.
- A *hold* keeps events in the cluster until an exporter has written them.
"""

import json as json_module
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from attrs import asdict
from rich.console import Group
from rich.text import Text
lazy from rich.live import Live
lazy from rich.table import Table

from ...actors.system_messages.system_requests import ReadOverview
from ...runtime.errors import OperatorError
from ...runtime.logic.failure_reports import failure_lines
from ...runtime.protocol.release import Release
from ...runtime.protocol.slots import CONTROL_MEMBERS, CONTROL_STATUS
from ...runtime.replica.certificate_records import certificate_ends
from ...runtime.replica.config import KIB, MIB, TransportLimits
from ...runtime.replica.host_address import address_text
from ...runtime.replica.topology import RINGS
from ...runtime.supervisor.status_record import read_status
from ...shm import HistogramSnapshot
from ..history.history_status import history_status, past_lines
from ..metrics.late_timers import LateTimers
from ..metrics.sample import Reading, Window, take_reading
from ..replicas.admin_client import AdminClient, address_of, is_running, recorded_address
from ..replicas.backlog_lines import certificate_lines, effect_lines, hold_lines, token_lines
from ..replicas.backup_record import backup_lines, backup_status
from ..replicas.event_text import quarantine_lines, slow_lines
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import damaged_batch
from ..replicas.fix_record import fix_lines, fix_status
from ..replicas.health import DISK_STALLED, health_for_clients, lag_line, memory_line, overload_line
from ..replicas.job_lines import job_lines
from ..replicas.kept_record import kept_status
from ..replicas.member_address import advertised
from ..replicas.member_releases import release_lines
from ..replicas.mirror_record import mirror_lines, mirror_status
from ..replicas.oldest_copies import forgetting_lines
from ..replicas.overview_text import overview_fields, overview_lines
from ..replicas.own_credentials import use_credentials_of
from ..replicas.servers import listening_servers, server_lines
from ..replicas.status_file import FINAL_STATES, is_leftfold, ring_used_bytes
from ..terminal.console import stdout_console
from ..terminal.plurals import counted

REPLY_TIMEOUT_S = 1.0
RATE_S = 0.5
"""How long the metrics are observed to measure the rates."""
WATCH_S = 1.0
RATES = (
    ("consensus", "commands", "commands"),
    ("consensus", "entries", "entries"),
    ("gateway", "frames_in", "frames in"),
    ("journal", "syncs", "syncs"),
)
"""For each rate that is shown: the process, its counter, and the label."""
INDICES = (
    ("journal", "durable_index", "durable"),
    ("consensus", "commit_index", "committed"),
    ("logic", "applied_index", "applied"),
)
"""For each log index that is shown: the process, its counter, and the label."""


EXIT_NOT_RUNNING, EXIT_NOT_SERVING = 3, 4


def status(
    directory: Path | None = None,
    /,
    *,
    json: bool = False,
    watch: bool = False,
    verbose: bool = False,
) -> int:
    """Show what a replica is doing, or what a stopped one did last.

    Exit codes: 0, clients are served; 3, the replica is not running; 4, it is running but not
    serving, because it is starting, stopping, stuck, far behind or without a leader, or its
    certificate has expired; 1, there is no replica.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    json
        Print one JSON object, or with --watch, one line of JSON per second.
    watch
        Refresh every second, until Ctrl-C.
    verbose
        Also show every histogram, and how full each ring is. --json always includes both.
    """
    directory = find_cluster(directory).replica()
    if is_running(directory):
        report = _observe(directory, RATE_S)
    else:
        last = take_reading(directory)
        report = make_report(directory, last, last)
    if not watch:
        if json:
            print(json_module.dumps(report, indent=2))
        else:
            console = stdout_console()
            console.print(_summary(report), soft_wrap=True)
            if verbose:
                console.print(_hops(report), _rings(report))
        health = health_for_clients(directory)
        if health.is_serving:
            return 0
        return EXIT_NOT_SERVING if health.is_running else EXIT_NOT_RUNNING
    _watch(directory, report, as_json=json, verbose=verbose)
    return 0


def _observe(directory: Path, seconds: float) -> dict[str, Any]:
    """Report on the replica's metrics over this many seconds. The replica is asked only afterwards,
    so that the rates leave out our own requests."""
    before = take_reading(directory)
    time.sleep(seconds)
    return make_report(directory, before, take_reading(directory))


def _watch(directory: Path, report: dict[str, Any], *, as_json: bool, verbose: bool) -> None:
    console = stdout_console()
    live = Live(show(report, verbose=verbose), console=console, auto_refresh=False)
    with live:
        while True:
            if as_json:
                print(json_module.dumps(report), flush=True)
            elif console.is_terminal:
                live.update(show(report, verbose=verbose), refresh=True)
            else:
                console.print(show(report, verbose=verbose))
            report = _observe(directory, WATCH_S)


def make_report(directory: Path, before: Reading, after: Reading) -> dict[str, Any]:
    """Everything that is shown, as plain values. Raises OperatorError if there is no replica."""
    record = read_status(directory)
    pids: dict[str, int] = record.get("pids", {})
    alive = {name: is_leftfold(pid) for name, pid in pids.items()}
    limits = TransportLimits()
    is_alive = alive.get("supervisor", False)
    is_ready = is_alive and record["state"] == "ready"
    is_leaderless = _counter(after, "consensus", "leader") == 0
    return {
        "directory": str(directory),
        "state": record["state"],
        "alive": is_alive,
        "app": record.get("app"),
        "release": record.get("release"),
        "python": record.get("python"),
        "address": record.get("address"),
        "port": record.get("port"),
        "generation": record["generation"],
        "error": record.get("error"),
        "failures": record.get("failures"),
        "slow": record.get("slow", []),
        "jobs": record.get("jobs"),
        "timers": asdict(LateTimers.of(Window(before, after))),
        "backlogs": record.get("backlogs") if is_alive else None,
        "quarantined": record.get("quarantined"),
        "stuck": record.get("stuck") if is_alive else None,
        "migration": _migration(record) if is_alive else None,
        **ask_replica(directory),
        **_ask_cluster(directory),
        "damaged_batch": _damaged_batch(directory) if is_leaderless else None,
        "backup": backup_status(directory, time.time()),
        "kept": kept_status(directory),
        "history": history_status(directory),
        "servers": listening_servers(directory) if is_ready else {},
        "fix": fix_status(directory, time.time()),
        "mirrors": mirror_status(directory, time.time()),
        "certificate_end_s": _counter(after, "gateway", "certificate_end_s") or None,
        "server_certificates_end_s": certificate_ends(directory, time.time()),
        "processes": {name: {"pid": pid, "alive": alive[name]} for name, pid in pids.items()},
        "indices": {label: _counter(after, role, name) for role, name, label in INDICES},
        "log": _log(after),
        "memory": {
            name: _counter(after, "consensus", f"memory_{name}")
            for name in ("in_use_bytes", "limit_bytes")
        },
        "rates_per_s": _rates(before, after),
        "hops": {
            role: {name: _percentiles(histogram) for name, histogram in snapshot.histograms.items()}
            for role, snapshot in after.roles.items()
        },
        "counters": {role: dict(snapshot.counters) for role, snapshot in after.roles.items()},
        "rings": [
            {
                "name": row.name,
                "from": row.producer,
                "to": row.consumer,
                "used_bytes": ring_used_bytes(after.roles, row.name) if after.roles else None,
                "capacity_bytes": row.capacity_bytes(limits),
            }
            for row in RINGS
        ],
    }


def other_offer(reply: dict[str, Any]) -> str | None:
    """The build that this replica offers, unless it is the active one."""
    return None if reply["offers"] == reply["build"] else reply["offers"]


def ask_replica(directory: Path) -> dict[str, Any]:
    """Ask for the active and offered builds, the cluster version, clock problems and refusals.

    The values are None if the replica does not answer. If it is running, `unanswered` says why.
    """
    names = ("build", "offers", "rules", "clock", "refusing", "forgetting", "unanswered")
    address = address_of(directory)
    if address is None:
        return dict.fromkeys(names)
    use_credentials_of(directory)
    try:
        with AdminClient(address, REPLY_TIMEOUT_S) as client:
            reply: dict[str, Any] = json_module.loads(client.control(CONTROL_STATUS).body)
    except OperatorError as error:
        return {**dict.fromkeys(names), "unanswered": str(error)}
    return {name: reply.get(name) for name in names}


def _damaged_batch(directory: Path) -> str | None:
    """Return a sentence on which replicas the cluster waits for because a batch of the journal is
    damaged, or None. A replica that starts during such a wait does not become ready. So this asks
    at its recorded address, and not at `address_of`, which only a ready replica has."""
    if is_running(directory) and (address := recorded_address(directory)):
        with suppress(OperatorError), AdminClient(address, REPLY_TIMEOUT_S) as client:
            return damaged_batch(json_module.loads(client.control(CONTROL_MEMBERS).body)) or None
    return None


def _ask_cluster(directory: Path) -> dict[str, Any]:
    """Ask the replica which leftfold and Python each member runs, and ask its leader about effects,
    holds and the sources of imports. The values are None if there is no answer."""
    fields: dict[str, Any] = dict.fromkeys(("members", "effects", "holds", "sources"))
    address = address_of(directory)
    if address is not None:
        with suppress(OperatorError):
            with AdminClient(address, REPLY_TIMEOUT_S) as client:
                members = json_module.loads(client.control(CONTROL_MEMBERS).body)
            fields["members"] = [
                {name: member[name] for name in ("id", "release", "python")}
                for member in members["members"]
            ]
            if members["leader"] != members["id"]:
                address = advertised(members, members["leader"])
            with AdminClient(address, REPLY_TIMEOUT_S) as client:
                fields |= overview_fields(client.query(ReadOverview()))
    return fields


def _counter(reading: Reading, role: str, name: str) -> int | None:
    snapshot = reading.roles.get(role)
    return None if snapshot is None else snapshot.counters.get(name)


def _log(reading: Reading) -> dict[str, int] | None:
    """The newest snapshot, the entries after it, the start of the log, and their size on disk."""
    snapshot = _counter(reading, "consensus", "snapshot_index")
    if snapshot is None:
        return None
    committed = _counter(reading, "consensus", "commit_index") or 0
    return {
        "snapshot_index": snapshot,
        "snapshot_age_entries": max(0, committed - snapshot),
        "restart_estimate_ms": _counter(reading, "consensus", "restart_estimate_ms") or 0,
        "first_index": _counter(reading, "consensus", "log_first_index") or 0,
        "disk_bytes": _counter(reading, "journal", "disk_bytes") or 0,
        "refused": _counter(reading, "consensus", "refused") or 0,
    }


def _rates(before: Reading, after: Reading) -> dict[str, float]:
    seconds = Window(before, after).seconds
    rates: dict[str, float] = {}
    for role, name, label in RATES:
        count_before = _counter(before, role, name)
        count_after = _counter(after, role, name)
        if count_before is not None and count_after is not None and seconds > 0:
            rates[label] = round(max(0, count_after - count_before) / seconds, 1)
    return rates


def _percentiles(histogram: HistogramSnapshot) -> dict[str, float]:
    return {
        "count": histogram.count,
        "p50": histogram.p50,
        "p99": histogram.p99,
        "p999": histogram.p999,
        "max": histogram.max,
        "mean": round(histogram.mean, 1),
    }


def show(report: dict[str, Any], *, verbose: bool = False) -> Group:
    """The report in human-readable form."""
    tables = (_hops(report), _rings(report)) if verbose else ()
    return Group(_summary(report), *tables)


def _migration(record: dict[str, Any]) -> dict[str, Any] | None:
    """Describe the migration that is running, if any, from the supervisor's record."""
    if not (running := record.get("migration")):
        return None
    elapsed_s = round(max(0.0, time.time() - running["started_s"]), 1)
    return {name: running[name] for name in ("name", "index", "remedy")} | {"elapsed_s": elapsed_s}


def _summary(report: dict[str, Any]) -> Text:
    """Word the report: everything except the tables of --verbose."""
    state = report["state"]
    if not report["alive"] and state not in FINAL_STATES:
        state = f"dead (it was {state})"
    lines = [
        f"{report['app']} in {report['directory']}: {state}, generation {report['generation']}"
    ]
    if report["error"]:
        lines.append(report["error"])
    if migration := report.get("migration"):
        lines.append(
            f"The migration {migration['name']} has run for {migration['elapsed_s']:.0f} s, and "
            f"clients wait for it. To give up, {migration['remedy']}."
        )
    elif report.get("stuck"):
        lines.append(report["stuck"]["sentence"])
    lines.extend(failure_lines(report["failures"]))
    lines.extend(job_lines(report.get("jobs")))
    lines.extend(quarantine_lines(report["quarantined"]))
    if report["alive"] and report["port"]:
        lines.append(f"listens on {address_text((report['address'], report['port']))}")
    if len(report["members"] or ()) > 1:
        lines.extend(release_lines(report["members"]))
    elif report["release"]:
        verb = "runs" if report["alive"] else "ran"
        lines.append(f"{verb} {Release(report['release'], report['python'])}")
    lines.extend(_build_lines(report))
    lines.extend(certificate_lines(report, time.time()))
    lines.extend(token_lines(report))
    if report["unanswered"]:
        lines.append(f"its build, disk and clock are unknown: {report['unanswered']}")
    if leaderless := _leaderless_line(report, state):
        lines.append(leaderless)
    # The counters outlive the replica, but only a live one can be overloaded, behind or stalled.
    consensus: dict[str, int] = report["counters"].get("consensus", {}) if report["alive"] else {}
    lines.extend(filter(None, [overload_line(consensus), lag_line(consensus)]))
    lines.extend(LateTimers(**report.get("timers", {})).lines())
    if consensus.get("disk_stalled"):
        lines.append(f"{DISK_STALLED}: check the disk, and `dmesg`")
    lines.extend(server_lines(report.get("servers", {})))
    if report["refusing"]:
        lines.append(f"commands are refused: {report['refusing']}")
    if report["clock"]:
        lines.extend(report["clock"]["notes"])
    lines.append(_processes_line(report["processes"]))
    indices = [f"{name} {index}" for name, index in report["indices"].items() if index is not None]
    if indices:
        lines.append("indices: " + ", ".join(indices))
    lines.extend(overview_lines(report))
    lines.extend(hold_lines(report.get("backlogs"), time.time()))
    lines.extend(effect_lines(report.get("backlogs"), time.time()))
    lines.extend(forgetting_lines(report.get("forgetting")))
    lines.extend(past_lines(report.get("history"), report.get("kept", [])))
    lines.extend(backup_lines(report["backup"]))
    lines.extend(fix_lines(report["fix"]))
    lines.extend(mirror_lines(report.get("mirrors", [])))
    lines.extend(_log_lines(report))
    if memory := memory_line(report["counters"].get("consensus", {})):
        lines.append(memory)
    if report["rates_per_s"]:
        lines.append(
            "rates: "
            + ", ".join(f"{rate:.0f} {name}/s" for name, rate in report["rates_per_s"].items())
        )
    return Text("\n".join([*lines, *slow_lines(report, report["directory"])]))


def _log_lines(report: dict[str, Any]) -> list[str]:
    """Word what is retained on disk, how long a restart would take, and the refused requests."""
    log = report["log"]
    if not log:
        return []
    lines = [_retention_line(log)]
    if report["alive"] and (estimate_ms := log.get("restart_estimate_ms")):
        lines.append(f"a restart after a crash would take about {estimate_ms / 1000:.0f} s")
    if refused := log["refused"]:
        reason = "this replica was full, not ready or not the leader"
        lines.append(f"refused: {counted(refused, 'request')}, because {reason}")
    return lines


def _build_lines(report: dict[str, Any]) -> list[str]:
    lines: list[str] = []
    if report["build"]:
        offered = other_offer(report)
        offers = f"; this replica offers build {offered}" if offered else ""
        lines.append(f"build {report['build']} of the app is active{offers}")
    if at_ms := report["counters"].get("logic", {}).get("build_activated_ms"):
        activated = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(at_ms / 1000))
        lines.append(f"last release: {activated} UTC")
    return lines


def _processes_line(processes: dict[str, Any]) -> str:
    return "processes: " + ", ".join(
        f"{name} {process['pid']}{'' if process['alive'] else ' (gone)'}"
        for name, process in processes.items()
    )


def _leaderless_line(report: dict[str, Any], state: str) -> str:
    """Say why the replica has no leader, or return "" if there is nothing to say."""
    if waiting := report.get("damaged_batch"):
        return waiting
    if state == "ready" and report["counters"].get("consensus", {}).get("leader") == 0:
        return "no leader is known: a majority of the replicas must run and reach each other"
    return ""


def _retention_line(log: dict[str, int]) -> str:
    index, age = log["snapshot_index"], log["snapshot_age_entries"]
    snapshot = (
        f"snapshot of entry {index}, {counted(age, 'entry', 'entries')} ago"
        if index
        else "no snapshot yet"
    )
    size = f"{log['disk_bytes'] / MIB:.1f} MiB on disk, with preallocated space"
    return f"retained: {snapshot}; journal from entry {log['first_index']}, {size}"


def _hops(report: dict[str, Any]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("process")
    table.add_column("what")
    for heading in ("count", "p50", "p99", "p99.9", "max"):
        table.add_column(heading, justify="right")
    for role, histograms in report["hops"].items():
        for name, summary in histograms.items():
            if not summary["count"]:
                continue
            cells = [_with_unit(name, summary[part]) for part in ("p50", "p99", "p999", "max")]
            table.add_row(
                role, name.removesuffix("_ns").removesuffix("_bytes"), f"{summary['count']}", *cells
            )
    return table


def _with_unit(name: str, value: float) -> str:
    if name.endswith("_ns"):
        return f"{value / 1e3:.0f} µs" if value < 1e7 else f"{value / 1e6:.0f} ms"
    if name.endswith("_bytes"):
        return f"{value:.0f} B" if value < 10 * KIB else f"{value / KIB:.0f} KiB"
    return f"{value:.0f}"


def _rings(report: dict[str, Any]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("ring")
    table.add_column("from → to")
    table.add_column("in use", justify="right")
    for ring in report["rings"]:
        used = ring["used_bytes"]
        if used is None:
            continue
        share = 100 * used / ring["capacity_bytes"]
        table.add_row(ring["name"], f"{ring['from']} → {ring['to']}", f"{share:.1f} %")
    return table
