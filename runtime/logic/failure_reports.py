"""Tells operators which handlers fail, and how many timers and results are parked. It also passes
on the warnings to the app's author.

A broken handler may fail thousands of times a second (I10). So logic reports at most once a second,
and sends a handler's traceback at most once a minute. The counts are exact. They restart with the
logic process, and exclude replayed entries. `replica.json` holds the last report.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from traceback import format_list
from typing import TYPE_CHECKING, Any

from attrs import define, field

from ...actors.app_warnings import Listener
from ...actors.codec.json_values import STATE, to_plain
from ...actors.protocol.plain_text import one_line
from ...shm import monotonic_ns
from ..replica.reporting import reporting

if TYPE_CHECKING:
    from ...actors.machine.failures import Failure
    from ...actors.machine.machine import Machine

REPORT_NS = 1_000_000_000
TRACEBACK_NS = 60 * REPORT_NS
NAMED_MAX = 5
"""The most handlers shown with their last failure, and the most tracebacks sent at once."""
FRAMES_HEADER = "The handler's stack (most recent call last):\n"
"""Not Python's usual header, so that a search of the output for that finds only real crashes."""

Fields = dict[str, Any]


@define(eq=False)
class FailureReports:
    """Logic's side of the reports."""

    report: Callable[[Fields], None]
    clock_ns: Callable[[], int] = monotonic_ns
    _counts: Counter[str] = field(factory=Counter[str], init=False)
    _last: dict[str, Fields] = field(factory=dict[str, Fields], init=False)
    """By handler, the most recent one last."""
    _unreported: set[str] = field(factory=set[str], init=False)
    _traceback_due_ns: dict[str, int] = field(factory=dict[str, int], init=False)
    _has_expired: bool = field(default=False, init=False)
    _parked: int = field(default=0, init=False)
    _due_ns: int = field(default=0, init=False)

    def is_pending(self, machine: "Machine") -> bool:
        """Whether a report is pending."""
        has_failed = bool(machine.failures.unreported or self._unreported)
        return has_failed or self._has_expired or len(machine.state.timers.parked) != self._parked

    def ignore(self, machine: "Machine") -> None:
        """Drop the failures of a replayed entry: they were reported when they happened."""
        if machine.failures.unreported:
            machine.failures.unreported.clear()
            machine.failures.counts.clear()

    def expire(self, index: int) -> None:
        """Forget the keys and messages of the failures up to this entry. The counts stay."""
        for handler in [name for name, last in self._last.items() if last["index"] <= index]:
            del self._last[handler]
            self._unreported.discard(handler)
            self._has_expired = True

    def collect(self, machine: "Machine") -> None:
        """Take over the machine's failures, which a restore would lose."""
        failures = machine.failures
        self._counts.update(failures.counts)
        for failure in sorted(failures.unreported.values(), key=lambda f: (f.index, f.ordinal)):
            with reporting(f"The report of a failure of {failure.handler}"):
                fields = _fields_of(failure, machine)
                self._last.pop(failure.handler, None)
                self._last[failure.handler] = fields
                self._unreported.add(failure.handler)
        self.ignore(machine)

    def poll(self, machine: "Machine") -> None:
        """Report what has failed since the last report, unless that was a moment ago."""
        if (listener := Listener.current) is not None and listener.notes:
            with reporting("A warning about the app"):
                for warning in listener.take():
                    self.report({"warning": str(warning)})
        if not self.is_pending(machine) or (now_ns := self.clock_ns()) < self._due_ns:
            return
        self._due_ns = now_ns + REPORT_NS
        with reporting("The report of failed handlers"):
            self._send(machine, now_ns)

    def _send(self, machine: "Machine", now_ns: int) -> None:
        self.collect(machine)
        parked = len(machine.state.timers.parked)
        if parked > self._parked and not self._unreported:  # After a start or a restore.
            self.report({"warning": f"{parked_line(parked)}."})
        self._parked, self._has_expired = parked, False
        last = [*reversed(self._last.values())]
        newest = [
            {n: value for n, value in failure.items() if n != "stack"}
            for failure in last[:NAMED_MAX]
        ]
        self.report({"failures": {"counts": {**self._counts}, "newest": newest, "parked": parked}})
        due = [
            handler
            for handler in self._last
            if handler in self._unreported and now_ns >= self._traceback_due_ns.get(handler, 0)
        ]
        self._unreported = set(due[NAMED_MAX:])
        for handler in due[:NAMED_MAX]:
            self._traceback_due_ns[handler] = now_ns + TRACEBACK_NS
            self.report({"handler_failed": self._last[handler] | {"count": self._counts[handler]}})


def _fields_of(failure: "Failure", machine: "Machine") -> Fields:
    error = f"{failure.error}: {failure.message}" if failure.message else failure.error
    return {
        "handler": failure.handler,
        "actor": failure.actor,
        "key": to_plain(failure.key, STATE),
        "index": failure.index,
        "ordinal": failure.ordinal,
        "code": str(failure.code),
        "error": error + machine.refused_line(failure.index, failure.ordinal),
        "is_parked": failure.is_parked,
        "stack": failure.stack,
    }


def parked_line(count: int) -> str:
    """How many timers, results and returned posts are parked, and where to see them."""
    what = "1 timer or result is" if count == 1 else f"{count:,} timers or results are"
    return f"{what} parked after a failure: see `leftfold parked`"


def failure_lines(report: Fields | None) -> Iterator[str]:
    """A report as lines for `status` and `top`, the most recent failure first."""
    if report is None:
        return
    counts: dict[str, int] = report["counts"]
    for failure in report["newest"]:
        count = counts[failure["handler"]]
        times = "once, at" if count == 1 else f"{count:,} times, last at"
        where = f"{failure['index']}.{failure['ordinal']}"
        yield f"{failure['handler']} failed {times} {where}: {one_line(failure['error'])} ({failure['code']})"
    if len(counts) > len(report["newest"]):
        yield f"{len(counts) - len(report['newest'])} more handlers have failed: see --json"
    if report["parked"]:
        yield parked_line(report["parked"])


def traceback_text(failure: Fields, directory: object) -> str:
    """What the replica prints for a `handler_failed` event."""
    where = f"{failure['index']}.{failure['ordinal']}"
    outcome = (
        "rolled back and parked (`leftfold parked`)" if failure["is_parked"] else "rolled back"
    )
    count = f"; it has failed {failure['count']:,} times" if failure["count"] > 1 else ""
    # A function without a key has no actor to name.
    actor = f", for {failure['actor']} {failure['key']!r}," if "." in failure["handler"] else ""
    frames = format_list([(file, line, name, None) for file, line, name in failure["stack"]])
    return (
        f"{failure['handler']} failed at {where}{actor} and was "
        f"{outcome}{count}.\n"
        + "".join([FRAMES_HEADER, *frames] if frames else [])
        + f"{one_line(failure['error'])} ({failure['code']})\n"
        f"To debug it: leftfold replay {directory} --to {where} --pdb"
    )
