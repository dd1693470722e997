"""What `leftfold run` shows: each event of the supervisor as a line, a progress bar on a terminal,
or a JSON object for a program.

The "Ready on" line goes to stdout, and everything else to stderr. Each line has a timestamp.
"""

from __future__ import annotations

import contextlib
import json as json_module
import sys
import time
from pathlib import Path
from typing import Any

from attrs import Factory, define, field, frozen

from ....runtime.errors import OperatorError
from ....runtime.protocol.log_line import json_object
from ....runtime.replica.config import MIB
from ....runtime.replica.host_address import address_text
from ....runtime.supervisor.status_record import read_status
from ...replicas.event_text import messages_of
from ...terminal.log_lines import ERROR, INFO, LogLines, time_text
from ...terminal.progress_bar import Bar
lazy from ...terminal.console import PlainConsole

PLAIN_PROGRESS_S = 1.0


@frozen
class ProgressKind:
    """A kind of progress event, and how it is worded."""

    label: str
    done: str
    of: str
    unit: str
    size: int = 1
    """`done` and `of` name the event's fields with the amount so far and the total. Both amounts
    are divided by `size` to be shown in `unit`."""

    def describe(self, done: int, of: int, rate: float, left_s: float | None) -> str:
        """The progress, rate and remaining time, as far as they are known."""
        size = self.size
        if size > 1 and max(done, of) < size:  # The amount would read "0 MiB".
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


def _terminal() -> PlainConsole | None:
    """A console if stderr is a terminal. A service starts sooner without importing rich."""
    if not sys.stderr.isatty():
        return None
    return PlainConsole(stderr=True, soft_wrap=True)


@define
class Display:
    """Shows a replica's events in human-readable form."""

    directory: Path
    errors: PlainConsole | None = field(factory=_terminal)
    """The console on stderr, or None if that is no terminal."""
    lines: LogLines = field(factory=lambda: LogLines.to(sys.stderr))
    stdout: LogLines = field(factory=lambda: LogLines.to(sys.stdout))
    at_s: float = field(default=0.0, init=False)
    """The time of the event being shown."""
    bar: Bar = field(default=Factory(lambda self: Bar(self.errors), takes_self=True), init=False)
    shown: str = field(default="", init=False)
    """The kind of event that the progress bar is showing."""
    recovery_began_s: float | None = field(default=None, init=False)
    """When this start began to restore or replay; None before that, and once it is ready."""
    last_plain_s: float = field(default=0.0, init=False)
    last_plain: str = field(default="", init=False)
    """Without a terminal, progress is printed as plain lines. This is the last such line, and
    `last_plain_s` is when it was printed."""
    quiet_until_s: float = field(default=0.0, init=False)
    """The time until which neither progress nor the duration of a recovery is shown."""

    def print_json(self, event: str, fields: dict[str, Any], at_s: float) -> None:
        """Print one event of the supervisor as a JSON object."""
        record = {"event": event, "time": time_text(at_s), **fields}
        if event == "output" and (structured := json_object(fields["line"])):
            record["json"] = structured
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
        self.last_plain = ""
        if event == "ready":
            self._ready(fields)
            return
        if event == "starting":
            self.recovery_began_s = None
        for message, level in messages_of(event, fields, self.directory):
            if event == "output" and (structured := json_object(fields["line"])):
                self._print_structured(fields["line"], structured, level)
            else:
                self._print(message, level)

    def _print_structured(self, line: str, structured: dict[str, Any], level: int) -> None:
        """Print an app's JSON without any prefix that a log collector would see."""
        if not (line.startswith("{") and line.isascii() and line.isprintable()):
            line = json_module.dumps(structured)
        # systemd's journal takes a line's level from this prefix, and then removes it.
        prefix = f"<{level}>" if self.lines.journal else ""
        self.lines.write_plain(f"{prefix}{line}\n")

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
        now_s = time.monotonic()
        began_s = self.recovery_began_s
        self.recovery_began_s = None
        if began_s is not None and now_s >= self.quiet_until_s:
            replayed = f", after {now_s - began_s:.1f} s of recovery"
        level = f"<{INFO}>" if self.stdout.journal else ""
        self.stdout.write_plain(
            f"{level}Ready on {address_text((host, port))}{resp}, data in {self.directory}, "
            f"at index {fields['index']}{replayed} ({time_text(self.at_s)}; {pids}).\n"
        )

    def _progress(self, event: str, fields: dict[str, Any]) -> None:
        """Show a bar on a terminal, and otherwise an occasional line."""
        now_s = time.monotonic()
        kind = PROGRESS[event]
        if event != "snapshotting" and self.recovery_began_s is None:
            self.recovery_began_s = now_s
        done = fields[kind.done]
        total = fields.get(kind.of, 0)
        rate = fields.get("rate", 0.0)
        if now_s < self.quiet_until_s:
            return
        text = kind.describe(done, total, rate, fields.get("left_s"))
        if self.errors is None or not self.errors.is_terminal:
            is_due = text != self.last_plain and now_s - self.last_plain_s >= PLAIN_PROGRESS_S
            if self.shown != event or is_due:
                self.last_plain_s = now_s
                self.last_plain = text
                self.shown = event
                self._print(text)
            return
        if self.shown != event:
            self.shown = event
            self.bar.remove()
        self.bar.show(text, done, total)
