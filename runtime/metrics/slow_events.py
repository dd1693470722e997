"""The records of the slow log, and their wording. None of this is replicated.

The *slow log* lists what has held up a replica for longer than --slow-ms. A *burst* is a series of
calls that are slow together, although none is by itself. *Logic*, the process that runs the app's
handlers, makes the records for its own thread (runtime/logic/slow_calls.py), and the supervisor
makes the others and keeps them all (runtime/supervisor/slow_log.py).
"""

import time
from collections.abc import Mapping
from typing import Any

import msgspec

from ...actors.protocol.plain_text import one_line
from ..replica.config import KIB

CORE_WAIT = "wait for a core"
REQUEST = "request"
LARGE_ANSWER_BYTES = 256 * KIB


class SlowEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that has held up a process for longer than the threshold."""

    began_s: float
    """When the event began, by the wall clock."""
    process: str
    kind: str
    """The kind of work, such as "command", "live query", "sync" or "garbage collection"."""
    took_ms: float
    cpu_ms: float | None = None
    method: str | None = None
    key: str | None = None
    """The actor's key, as Python writes it."""
    caller: str | None = None
    position: str | None = None
    """Where the call is in the log: INDEX.ORDINAL, the index of its entry and its number within
    that entry. For a query, it is the index of the last entry before it."""
    burst_calls: int = 0
    """How often the costliest method ran, if no single call was slow. The key, the caller and the
    position then come from one of its calls."""
    burst_calls_ms: float = 0.0
    """The time that those calls took together."""
    omitted: int = 0
    """How many events before this one were left out, to limit the rate."""
    is_ongoing: bool = False
    """Whether this burst had not ended yet."""
    is_starved: bool = False
    """Whether this call was slow only for lack of a core."""
    answer_bytes: int = 0
    scanned: int = 0
    """How many actors the large lookups of a query have examined."""
    scan_advice: str = ""
    causes: tuple[str, ...] = ()
    """The work that leftfold has done for the call beyond what the call touches, in words."""
    disk_ms: float = 0.0
    logic_ms: float = 0.0
    """About how long the disk and logic were busy during a slow request."""
    is_during_snapshot: bool = False

    @property
    def ended_s(self) -> float:
        """When the event ended, by the wall clock."""
        return self.began_s + self.took_ms / 1000

    @property
    def is_replayable(self) -> bool:
        """Whether the log has this call. It lacks queries, whose position has no ordinal."""
        return "." in (self.position or "")

    def remedy(self, directory: object) -> str:
        """Return the shell command that finds the slow code, or "" if there is none."""
        if self.is_starved:
            return ""
        if self.is_replayable:
            return f"leftfold replay {directory} --to {self.position} --profile"
        return f"leftfold profile {directory}" if self.method else ""

    def line(self) -> str:
        """Format the event as a line of the log: its time and its sentence."""
        began = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(self.began_s))
        return f"{began} UTC {self.sentence()}"

    def sentence(self) -> str:
        """Say what took how long."""
        took = f"{self.took_ms:,.0f} ms"
        if self.cpu_ms is not None:
            took += f" (CPU {self.cpu_ms:,.0f} ms)"
        if self.kind == CORE_WAIT:
            text = f"{self.process} waited {took} for a core"
        elif self.kind == REQUEST:
            when = " during a snapshot" if self.is_during_snapshot else ""
            text = (
                f"requests took up to {took}{when}; meanwhile the disk was busy for "
                f"{self.disk_ms:,.0f} ms, and logic for {self.logic_ms:,.0f} ms"
            )
        elif self.burst_calls:
            calls = "call" if self.burst_calls == 1 else "calls"
            what = f"{self.burst_calls:,} {calls} of {self.method}" if self.method else self.kind
            burst = "an ongoing burst has" if self.is_ongoing else "a burst"
            text = f"{burst} kept logic busy for {took}, {self.burst_calls_ms:,.0f} ms in {what}"
            if self.method:
                text += f", such as the {self.kind} {self._call()}"
        elif self.method:
            text = f"{self.kind} {self.method} took {took} {self._call()}"
        else:
            text = f"{self.kind} took {took} in {self.process}"
        if self.omitted:
            lines = "line" if self.omitted == 1 else "lines"
            text += f" ({self.omitted:,} earlier {lines} omitted)"
        return one_line(text)

    def _call(self) -> str:
        parts = [f"at {self.position}" if self.is_replayable else f"after entry {self.position}"]
        if self.key is not None:
            parts.append(f"key {self.key}")
        if self.caller:
            parts.append(f"caller {self.caller!r}")
        if self.is_starved:
            parts.append("while logic lacked a core")
        if self.answer_bytes >= LARGE_ANSWER_BYTES:
            parts.append(f"with a large reply of {self.answer_bytes / KIB:,.0f} KiB")
        if self.scanned:
            parts.append(f"scanning {self.scanned:,} actors ({self.scan_advice})")
        return ", ".join([*parts, *self.causes])


def slow_events(status: Mapping[str, Any]) -> list[SlowEvent]:
    """Return the latest events in a replica's status, the oldest first."""
    return msgspec.convert(status.get("slow") or (), list[SlowEvent])


def latest_events(status: Mapping[str, Any], count: int) -> list[SlowEvent]:
    """Return the latest slow events for a short display.

    On a busy machine, slow requests and waits for a core would hide all else. So of these two
    kinds, only each process's last event is included. A burst appears only with its latest report.
    """
    events = slow_events(status)
    last_of_kind = {(event.kind, event.process): event for event in events}
    bursts = [event for event in events if event.burst_calls]
    # Bursts never overlap, so the next report of a burst supersedes that of an ongoing one.
    outdated = {id(event) for event in bursts[:-1] if event.is_ongoing}
    shown: list[SlowEvent] = []
    for event in events:
        is_frequent = event.kind in (CORE_WAIT, REQUEST)
        if is_frequent and event is not last_of_kind[event.kind, event.process]:
            continue
        if id(event) not in outdated:
            shown.append(event)
    return shown[max(0, len(shown) - count) :]
