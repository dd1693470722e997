"""What `leftfold run` shows: each event of the supervisor as a line, a progress bar on a terminal,
or a JSON object for a program.

The "Ready on" line goes to stdout, and everything else to stderr. Each line has a timestamp.
"""

import contextlib
import json as json_module
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from attrs import Factory, define, field, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.config import MIB
from ...runtime.supervisor.stalls import message_name
from ...runtime.supervisor.supervisor import read_status
from ..terminal.log_lines import ERROR, INFO, NOTICE, WARNING, LogLines, time_text
from ..terminal.progress_bar import Bar

if TYPE_CHECKING:
    from ..terminal.console import PlainConsole

PLAIN_PROGRESS_S = 1.0
LOGGING_LEVELS = {"WARNING": WARNING, "ERROR": ERROR, "CRITICAL": ERROR}


@frozen
class ProgressKind:
    """A kind of progress event, and how it is worded."""

    label: str
    done: str
    of: str
    unit: str
    size: int = 1

    def describe(self, done: int, of: int, rate: float, left_s: float | None) -> str:
        """The progress, rate and remaining time, as far as they are known."""
        size = self.size
        if 0 < of < size:  # It would read "0 of 0".
            return f"{self.label}."
        total = f" of {of / size:.0f}" if of else ""
        speed = f", {rate / size:.0f} {self.unit}/s" if rate else ""
        remaining = "" if left_s is None else f", {left_s:.0f} s left"
        return f"{self.label}: {done / size:.0f}{total} {self.unit}{speed}{remaining}."


PROGRESS = {
    "restoring": ProgressKind("Restoring the snapshot", "bytes", "of", "MiB", MIB),
    "replaying": ProgressKind("Replaying", "applied", "last", "entries"),
    "snapshotting": ProgressKind("Writing the last snapshot", "bytes", "of", "MiB", MIB),
}


def _origin(record: dict[str, Any]) -> str:
    """Where a handler's log record comes from, as in `(at 12.0, Account 'ann', for bob)`."""
    parts = [f"at {record['position']}"]
    if record["key"] is not None:
        parts.append(f"{record['actor']} {record['key']!r}")
    if record["caller"]:
        parts.append(f"for {record['caller']}")
    return f"({', '.join(parts)})"


def _terminal() -> "PlainConsole | None":
    """A console if stderr is a terminal. A service starts sooner without importing rich."""
    if not sys.stderr.isatty():
        return None
    from ..terminal.console import PlainConsole

    return PlainConsole(stderr=True, soft_wrap=True)


@define
class Display:
    """Shows a replica's events in human-readable form."""

    directory: Path
    errors: "PlainConsole | None" = field(factory=_terminal)
    lines: LogLines = field(factory=lambda: LogLines.to(sys.stderr))
    stdout: LogLines = field(factory=lambda: LogLines.to(sys.stdout))
    at_s: float = field(default=0.0, init=False)
    """The time of the event being shown."""
    bar: Bar = field(default=Factory(lambda self: Bar(self.errors), takes_self=True), init=False)
    shown: str = field(default="", init=False)
    """The kind of event that the progress bar is showing."""
    recovery_began_s: float | None = field(default=None, init=False)
    last_plain_s: float = field(default=0.0, init=False)
    quiet_until_s: float = field(default=0.0, init=False)
    """Until then, neither progress nor the duration of a recovery is shown."""

    def print_json(self, event: str, fields: dict[str, Any], at_s: float) -> None:
        """Print one event of the supervisor as a JSON object."""
        record = {"event": event, "time": time_text(at_s), **fields}
        text = json_module.dumps(record, separators=(",", ":"), default=str)
        self.stdout.write_plain(f"{text}\n")
        if event == "failed":
            self.lines.write(f"leftfold: {fields['error']}", ERROR, at_s)

    def observe(self, event: str, fields: dict[str, Any], at_s: float) -> None:
        """Show one event of the supervisor."""
        self.at_s = at_s
        if event in PROGRESS:
            self._progress(event, fields)
            return
        self.bar.remove()
        match event:
            case "starting":
                self.recovery_began_s = None
                if fields["generation"] > 1:
                    self._print(f"Starting, generation {fields['generation']}.")
            case "ready":
                self._ready(fields)
            case "died":
                self._died(fields["process"], fields["status"])
            case "overrun":
                self._overrun(fields)
            case "draining":
                self._print(
                    "Stopping: finishing the commands that were accepted. Press Ctrl-C again to "
                    "stop immediately."
                )
            case "snapshot":
                size, seconds = fields["bytes"] / MIB, fields["seconds"]
                self._print(
                    f"Snapshot of entry {fields['index']}: {size:.1f} MiB in {seconds:.1f} s."
                )
            case "stopped":
                self._print("Stopped.")
            case "warning":
                self._print(fields["sentence"], WARNING)
            case "notice":
                self._print(fields["sentence"], NOTICE)
            case "output" if "position" in fields:
                level = LOGGING_LEVELS.get(fields["level"], INFO)
                self._print(f"{fields['process']}: {fields['line']} {_origin(fields)}", level)
            case "output":
                self._print(f"{fields['process']}: {fields['line']}")
            case "lost":
                self._print(
                    f"{fields['events']} messages were dropped: nobody was reading the output.",
                    WARNING,
                )
            case "role":
                leader = f"replica {fields['leader']} leads" if fields["leader"] else "no leader"
                self._print(f"{fields['role'].capitalize()} in term {fields['term']}; {leader}.")
            case "handler_failed":
                from ...runtime.logic.failure_reports import traceback_text

                self._print(traceback_text(fields, self.directory), WARNING)
            case "quarantined":
                self._quarantined(fields)
            case "parked":
                self._print(fields["error"], ERROR)
            case "failed":
                self._print(f"leftfold: {fields['error']}", ERROR)
            case _:
                self._print(f"{event} {json_module.dumps(fields, default=str)}")

    def _print(self, message: str, level: int = INFO) -> None:
        if self.errors is None or not self.errors.is_terminal:
            self.lines.write(message, level, self.at_s)
            return
        for line in self.lines.stamped(message, level, self.at_s):
            self.errors.print(line)

    def _ready(self, fields: dict[str, Any]) -> None:
        host, port = fields["address"]
        record: dict[str, Any] = {}
        with contextlib.suppress(OperatorError):
            record = read_status(self.directory)
        pids = ", ".join(f"{name} {pid}" for name, pid in record.get("pids", {}).items())
        port_for_redis = record.get("resp_port")
        resp = f", for clients of Redis on port {port_for_redis}" if port_for_redis else ""
        replayed = ""
        now_s, began_s, self.recovery_began_s = time.monotonic(), self.recovery_began_s, None
        if began_s is not None and now_s >= self.quiet_until_s:
            replayed = f", after {now_s - began_s:.1f} s of recovery"
        level = f"<{INFO}>" if self.stdout.journal else ""
        self.stdout.write_plain(
            f"{level}Ready on {host}:{port}{resp}, data in {self.directory}, "
            f"at index {fields['index']}{replayed} ({time_text(self.at_s)}; {pids}).\n"
        )

    def _died(self, process: str, status: int) -> None:
        how = f"was killed by signal {-status}" if status < 0 else f"exited with code {status}"
        self._print(f"The {process} process {how}; all four are restarting from the log.", WARNING)

    def _overrun(self, fields: dict[str, Any]) -> None:
        what = (
            "A query"
            if fields.get("query")
            else f"The handler at {fields['index']}.{fields['ordinal']}"
        )
        self._print(
            f"{what} ({message_name(fields)}) "
            f"has been running for more than {fields['budget_ms']} ms. Its "
            f"stack:\n{fields['stack'].rstrip()}",
            WARNING,
        )
        if fields["replaying"]:
            self._print(
                "The log is being replayed, and no client is served until that finishes. If it "
                "never does, stop the replica and start with --skip "
                f"{fields['index']}.{fields['ordinal']} to skip the command.",
                WARNING,
            )

    def _quarantined(self, fields: dict[str, Any]) -> None:
        from ...runtime.logic.quarantine_reports import quarantine_lines

        for message in quarantine_lines(fields, new=True):
            self._print(message, WARNING)
        if not fields["new"]:
            self._print("Quarantined actors are back in service.", NOTICE)
            return
        newest = fields["newest"][0]
        self._print(
            "They refuse commands and keep their state; all other actors continue. To "
            f"investigate: leftfold replay {self.directory} --to "
            f"{newest['index']}.{newest['ordinal']} --pdb"
        )

    def _progress(self, event: str, fields: dict[str, Any]) -> None:
        """Show a bar on a terminal, and otherwise an occasional line."""
        now_s = time.monotonic()
        kind = PROGRESS[event]
        if event != "snapshotting" and self.recovery_began_s is None:
            self.recovery_began_s = now_s
        done, of, rate = fields[kind.done], fields.get(kind.of, 0), fields.get("rate", 0.0)
        if now_s < self.quiet_until_s:
            return
        left_s = fields.get("left_s")
        if self.errors is None or not self.errors.is_terminal:
            if self.shown != event or now_s - self.last_plain_s >= PLAIN_PROGRESS_S:
                self.last_plain_s, self.shown = now_s, event
                self._print(kind.describe(done, of, rate, left_s))
            return
        if self.shown != event:
            self.shown = event
            self.bar.remove()
        self.bar.show(kind.describe(done, of, rate, left_s), done, of)
