"""Passes on the reports of the four processes: to the observer, `replica.json` and the logs.

The supervisor itself handles the reports that change how it runs the processes.

A *report* is a line of JSON that one of the replica's processes sends the supervisor. The
*observer* is the function that shows events to the operator.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from attrs import define, field

from ..metrics.slow_events import SlowEvent
from ..replica.environment import environment_warnings
from ..replica.member_key_file import save_member_keys
from .audit_log import erase_keys, write_audit
from .child import Child
from .progress_rate import ProgressRate
from .slow_log import SlowLog
from .status_record import StatusRecord

Observer = Callable[[str, dict[str, Any]], None]
"""A function that the supervisor calls with (event, fields). The events are starting, restoring,
replaying, ready, role, snapshot, warning, notice, handler_failed, quarantined, died, overrun,
breakpoint, draining, snapshotting, output, parked and stopped. It must not block.
"""


@define
class Reports:
    """Knows where each kind of report goes."""

    directory: Path
    observer: Observer
    status: StatusRecord
    slow_log: SlowLog
    snapshotting: int = field(default=0, init=False)
    """The index of the snapshot that is being written, or 0."""
    _progress_rate: ProgressRate = field(factory=ProgressRate, init=False)

    def take(self, child: Child, report: dict[str, Any]) -> None:
        """Pass on one report."""
        match report:
            case {"replayed": applied, "of": last}:
                pace = self._pace("replaying", applied, last)
                self.observer("replaying", {"applied": applied, "last": last, **pace})
            case {"restored": done, "of": of, "index": index}:
                pace = self._pace("restoring", done, of)
                self.observer("restoring", {"index": index, "bytes": done, "of": of, **pace})
            case {"snapshotting": index}:
                self.snapshotting = index
            case {"snapshot": index, "bytes": size, "seconds": seconds}:
                self.snapshotting = 0
                fields = {"index": index, "bytes": size, "seconds": round(seconds, 3)}
                self.observer("snapshot", fields)
            case {"role": fields}:
                self.observer("role", fields)
            case {"jobs": fields}:
                self.status.jobs = fields
                self.status.write()
            case {"backlogs": fields}:
                self.status.backlogs = fields
                self.status.write()
            case {"failures": fields}:
                self.status.failures = fields
                self.status.write()
            case {"handler_failed": fields}:
                self.observer("handler_failed", fields)
            case {"breakpoint": fields}:
                self.observer("breakpoint", fields)
            case {"quarantined": fields}:
                self.status.quarantined = fields
                self.status.write()
                self.observer("quarantined", fields)
            case {"warning": message}:
                self._warn(message)
            case {"notice": message}:
                self.observer("notice", {"sentence": message})
            case {"audit": records}:
                for level, message in write_audit(self.directory, records):
                    self.observer(level, {"sentence": message})
            case {"member_keys": encoded}:
                save_member_keys(self.directory, bytes.fromhex(encoded))
            case {"expired_ns": time_ns}:
                self._expire(time_ns)
            case {"slow": fields}:
                self.slow_log.add(SlowEvent(**fields))
            case {"ids": ids, "handlers": handlers}:
                self.status.ids = ids
                self.status.handlers |= handlers
                self.status.write()
            case {"variables": reads}:
                for message in environment_warnings(reads):
                    self._warn(message)
            case _:
                raise AssertionError(f"{child.name} reported {report}")

    def _expire(self, time_ns: int) -> None:
        """Erase the keys of actors from the audit log and the slow log, up to this time."""
        for message in erase_keys(self.directory, time_ns):
            self._warn(message)
        self.slow_log.expire(time_ns)
        self.status.write()
        self.observer("expired", {})

    def _pace(self, state: str, done: int, of: int) -> dict[str, Any]:
        if self.status.state != state:
            self.status.state = state
            self._progress_rate = ProgressRate()
        return self._progress_rate.details(done, of)

    def _warn(self, sentence: str) -> None:
        self.observer("warning", {"sentence": sentence})
