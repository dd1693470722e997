"""`leftfold trace`: where one command is in the log, how long it took, and its reply.

As long as the log holds the command, it gives the position, the log time, the entry and the disk
batch that contained the command, and, by replaying, the reply. The time until the command was
durable and applied, and its path through the processes (tools/metrics/hops.py), are known only for
the last entries that this replica sequenced as leader.

To *sequence* a command is to give it its place in the log. A *hop* is one part of its path, such as
the write to disk. A replica's *trails* are the times at which its recent entries passed each hop.
The replica whose trails have the latest sequenced entry is taken for the leader.
"""

import json as json_module
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

from attrs import asdict
from rich.table import Table

from ...actors.codec.json_values import encode_json
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from ...runtime.errors import OperatorError
from ...runtime.metrics.entry_times import TRACED_HISTOGRAMS, table_name_of, took_ns
from ...runtime.protocol.slots import EntryHeader, slots_of
from ...runtime.supervisor.status_record import read_status
from ..exit_codes import EXIT_OPERATOR
from ..history.checked_replay import CONSEQUENCE
from ..history.comparing.comparison import Side
from ..history.decoding import Line, decoders_of, lines_of
from ..history.log_position import POSITION, parse_position
from ..history.log_reader import BEGINNING, TOO_OLD, History, open_history
from ..history.outputs import command_text, output_text
from ..metrics.durations import format_ns
from ..metrics.hops import Trails, by_duration, hops_of, read_trails, waterfall
from ..replicas.event_text import slow_lines
from ..replicas.find_cluster import find_cluster
from ..replicas.status_file import read_process
from ..terminal.console import stdout_console
from ..terminal.option_ranges import REQUEST_MAX, between
from ..terminal.plurals import counted

SESSION = re.compile(r"[0-9a-fA-F]{32}")


def trace(
    directory: Path | None = None,
    session: str | None = None,
    request: Annotated[int | None, between(1, REQUEST_MAX)] = None,
    /,
    *,
    app: str | None = None,
    json: bool = False,
) -> int:
    """Show a command's position in the log, its path through the processes, and its reply.

    Parameters
    ----------
    directory
        A replica's data directory, or the parent of all replicas' data directories. The
        replicas may be running. Default: the project's.
    session
        The session's id, 32 hex digits, as `leftfold log` shows it; or the command's position,
        INDEX.ORDINAL. By default, a typical recent command and the slowest one are traced.
    request
        The request's number within the session.
    app
        Use this app, as module:attribute. Default: the build that was active when the command ran.
    json
        Print one JSON object.
    """
    target = find_cluster(directory)
    directory = target.directory
    target.announce(directory)
    directories = _replicas_in(directory)
    trails = read_trails(directories)  # First, since a busy replica soon overwrites them.
    if session is None:
        _show_recent(directory, trails, as_json=json)
        return 0
    # Without a request's number, the argument `session` holds a position instead.
    if request is None and not POSITION.fullmatch(session):
        raise OperatorError(
            "Give the number of the request after the session, or a position such as 1042.3."
        )
    if request is not None and not SESSION.fullmatch(session):
        raise OperatorError(
            f"{session!r} is not a session: give its id of 32 hex digits, as `leftfold log` shows "
            "it."
        )
    leader = max(trails, key=_last_sequenced_ns, default=None)
    replica = directories[0] if leader is None else leader.directory
    if request is None:
        history = open_history(replica, parse_position(session)[0])
        session, request = _request_at(history, session)
    else:
        history = _log_with(replica, bytes.fromhex(session), request)
    report = describe_command(history, bytes.fromhex(session), request, app)
    if report["difference"]:
        print(f"leftfold: {report['difference']} {CONSEQUENCE}", file=sys.stderr)
    index = report["entry"]["index"]
    hops = hops_of(trails, index)
    for trail in trails:  # An earlier leader may have sequenced it.
        report["took_ns"] = report["took_ns"] or timings(trail.directory, index)
    if json:
        _print_json(report | {"hops": [*map(asdict, hops)]})
    else:
        stdout_console().print(_table(report))
        if hops:
            stdout_console().print("", waterfall(hops))
    if report["reply"] is None:
        raise OperatorError(
            "The reply is unknown: replaying the command needs the app, which --app can name, and "
            "the state before it. `leftfold log` shows the command alone."
        )
    # A difference is an error only if the log's own builds have replayed the command.
    return EXIT_OPERATOR if report["difference"] and app is None else 0


def _last_sequenced_ns(trail: Trails) -> int:
    return max(trail.sequenced_ns, default=0)


def _log_with(replica: Path, session: bytes, request: int) -> History:
    """Open the journal alone if that suffices to replay this command, and otherwise the whole
    history that is kept."""
    history = open_history(replica)
    entry, _, _ = next(find_copies(history, session, request), (None, None, None))
    # A replay needs the state before the command. `earliest` is the first state that is available.
    if entry is not None and entry.index > (history.earliest or 0):
        return history
    return open_history(replica, BEGINNING)


def _request_at(history: History, position: str) -> tuple[str, int]:
    """The session and number of the command at a position, or of an entry's first command."""
    index, ordinal = parse_position(position)
    if not history.first <= index <= history.last:
        first = min(history.first, history.kept_from)
        remedy = f" {TOO_OLD}" if 0 < index < first else ""
        raise OperatorError(
            f"Entry {index} is not in the log, which goes from {first} to {history.last}.{remedy}"
        )
    ((entry, body),) = history.entries(index, index)
    for line in lines_of(entry, body, None):
        if line["kind"] == "command" and ordinal in (None, line["ordinal"]):
            return line["session"], line["request"]
    raise OperatorError(
        f"There is no client's command at {position}. For a timer, `leftfold replay "
        f"{history.directory} --to {index}.{ordinal or 0}` shows what ran."
    )


def _replicas_in(directory: Path) -> list[Path]:
    """The data directories directly below this one, unless it is one itself."""
    below = sorted(path.parent for path in directory.glob("*/journal"))
    return below if below and not (directory / "journal").is_dir() else [directory]


def _show_recent(directory: Path, trails: list[Trails], *, as_json: bool) -> None:
    """Show the paths of the median and the slowest of the recent entries, and then the slow log."""
    durations = by_duration(trails)
    if not durations:
        open_history(_replicas_in(directory)[0])  # Raises a better error if the path is wrong.
        raise OperatorError(
            f"{directory} has no command timings: name the leader's directory or the cluster's, "
            "and send a command first. A restart clears the timings."
        )
    report: dict[str, Any] = {"entries": len(durations)}
    for name, at in (("median", len(durations) // 2), ("slowest", -1)):
        took, index = durations[at]
        hops = hops_of(trails, index)
        report[name] = {"index": index, "took_ns": took, "hops": [*map(asdict, hops)]}
        if not as_json:
            title = (
                f"The {name} of {len(durations):,}: entry {index}, {format_ns(took)} from request "
                "to reply"
            )
            stdout_console().print(title, waterfall(hops), "")
    # The slowest entry has often only waited for something else, such as a query or an older entry.
    # The trails record neither, so the slow log is shown too.
    leader = max(trails, key=_last_sequenced_ns).directory
    status = read_status(leader)
    if as_json:
        _print_json(report | {"slow": status.get("slow", [])})
    elif lines := [*slow_lines(status, leader)]:
        print(
            "An entry may only have waited for something else. The latest causes:", *lines, sep="\n"
        )


def _print_json(report: dict[str, Any]) -> None:
    # The round trip replaces NaN and the infinities, which `dumps` would print although JSON lacks them.
    print(json_module.dumps(json_module.loads(encode_json(report)), indent=2))


def describe_command(
    history: History, session: bytes, request: int, name: str | None
) -> dict[str, Any]:
    """Return everything known about a command. Raises OperatorError if the log does not hold it.

    `name` is the app of --app, or None for the log's own builds. The log holds no replies, so a
    worker process replays the command. "difference" says where that replay departs from what
    clients received, if it does.
    """
    occurrences = list(find_copies(history, session, request))
    if not occurrences:
        raise OperatorError(
            f"Request {request} of session {session.hex()} is not in the log, which goes from "
            f"entry {history.first} to {history.last}: it never arrived, was refused, or is older "
            "than the log."
        )
    entry, body, ordinal = occurrences[0]
    decoders = decoders_of(history, name, entry.index, entry.index)
    app = None if decoders is None else decoders.at(entry.index)
    lines = list(lines_of(entry, body, app))
    batch = _batch_of(history, entry.index)
    reply: Line | None = None
    difference = ""
    can_replay = history.earliest is not None and entry.index > history.earliest
    if decoders is not None and app is not None and can_replay:
        decoders.warn_if_not_local(decoders.record_at(entry.index))
        app_name = name or history.identity.app
        side = Side("The log", history, app_name, Path.cwd(), is_from_log=name is None)
        applied, difference = side.checked_commands(entry.index)
        reply = applied[ordinal]["outputs"][-1]  # The command's events come before its reply.
        reply = {key: value for key, value in (reply or {}).items() if key != "raw"}
    return {
        "session": session.hex(),
        "request": request,
        "command": lines[ordinal],
        "entry": {"index": entry.index, "commands": len(lines), "body_bytes": len(body)},
        "batch": batch,
        "sent_again": [f"{again.index}.{at}" for again, _, at in occurrences[1:]],
        "reply": reply,
        "difference": difference or None,
        "took_ns": timings(history.directory, entry.index),
    }


def find_copies(
    history: History, session: bytes, request: int
) -> Iterator[tuple[EntryHeader, memoryview, int]]:
    """Yield (entry, body, ordinal) for each copy of the command. There are several copies if the
    client has sent the command again, and only the first was applied."""
    for entry, body in history.entries(history.first, history.last):
        # Most entries hold nothing of this session and need not be decoded.
        if entry.kind != EntryKind.COMMANDS or session not in bytes(body):
            continue
        for ordinal, (kind, _, slot) in enumerate(slots_of(body)):
            if kind != SlotType.COMMAND:
                continue
            its_session, its_request = COMMAND.unpack_from(slot)[3:5]
            if its_session == session and its_request == request:
                yield entry, body, ordinal


def timings(directory: Path, index: int) -> dict[str, int]:
    """The entry's latencies since it was sequenced, if the replica's metrics still have them."""
    consensus = read_process(directory, "consensus")
    if consensus is None:
        return {}
    words = consensus.words
    latencies = {
        name.removesuffix("_ns"): took_ns(words[table_name_of(name)], index)
        for name in TRACED_HISTOGRAMS
        if table_name_of(name) in words
    }
    return {name: took for name, took in latencies.items() if took is not None}


def _batch_of(history: History, index: int) -> dict[str, int] | None:
    """Return the batch in which the entry was written to disk. If a new leader has overwritten the
    entry, several batches have its index, and the last one counts."""
    batch = None
    for first, last, body_bytes in history.records():
        if first and first <= index <= last:
            batch = {"first": first, "last": last, "bytes": body_bytes}
    return batch


def _table(report: dict[str, Any]) -> Table:
    command, entry, batch = report["command"], report["entry"], report["batch"]
    seconds, rest_ns = divmod(command["time_ns"], 1_000_000_000)
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(seconds))
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_row("command", command_text(command))
    table.add_row("from", f"session {report['session']}, request {report['request']}")
    table.add_row("sequenced", f"{entry['index']}.{command['ordinal']}, term {command['term']}")
    table.add_row("log time", f"{at}.{rest_ns:09} UTC")
    table.add_row(
        "in an entry of", f"{counted(entry['commands'], 'command')}, {entry['body_bytes']} bytes"
    )
    if batch:
        table.add_row(
            "written in a batch of",
            f"entries {batch['first']} to {batch['last']}, {batch['bytes']} bytes",
        )
    for name, took in report["took_ns"].items():
        table.add_row(name.replace("_", " "), format_ns(took))
    if not report["took_ns"]:
        table.add_row(
            "times",
            "not known: this is not one of the last entries that this replica sequenced as leader",
        )
    table.add_row("reply", output_text(report["reply"]) if report["reply"] else "unknown")
    if report["sent_again"]:
        table.add_row("sent again as", ", ".join(report["sent_again"]))
    return table
