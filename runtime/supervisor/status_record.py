"""Writes and reads `replica.json`, in which a replica publishes its status for the command-line
tools.

The file is replaced atomically, unless the disk is full.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import attrs
from attrs import define, field

from ..errors import OperatorError
from ..protocol.release import Release
from ..replica.durable_files import NO_SPACE
from ..replica.identity import (
    IDENTITY_NAME,
)
from ..replica.reporting import reporting


@define
class StatusRecord:
    """The content of the file. Change its fields, then call `write`."""

    directory: Path
    app: str
    describe_processes: Callable[[], dict[str, Any]]
    is_displaced: Callable[[], bool]
    """Whether the directory was moved or replaced."""
    warn: Callable[[str], None]
    state: str = field(default="starting", init=False)
    generation: int = field(default=0, init=False)
    """Counts the starts of the replica's four processes."""
    address: tuple[str, int] | None = field(default=None, init=False)
    resp_port: int | None = field(default=None, init=False)
    jobs: dict[str, Any] | None = field(default=None, init=False)
    """The last report on jobs (runtime/logic/jobs.py)."""
    backlogs: dict[str, Any] | None = field(default=None, init=False)
    """The last report on waiting effects and events (runtime/logic/backlogs.py)."""
    failures: dict[str, Any] | None = field(default=None, init=False)
    """The last report on failed handlers (runtime/logic/failure_reports.py)."""
    quarantined: dict[str, Any] | None = field(default=None, init=False)
    """The last report on quarantined actors (runtime/logic/quarantine_reports.py)."""
    ids: dict[str, int] = field(factory=dict[str, int], init=False)
    """The ids that the log has assigned to the active build, by which the metrics count calls."""
    handlers: dict[str, Any] = field(factory=dict[str, Any], init=False)
    """The names of the handlers behind `ids` (handler_names.py). Earlier builds' names remain, as
    their counters do."""
    details: dict[str, Any] = field(factory=dict[str, Any], init=False)
    """The details that were published with the state."""

    def begin_generation(self) -> None:
        """Forget what the previous processes have counted. `quarantined` stays, since quarantines
        are part of the replicated state, which outlives those processes."""
        self.generation += 1
        self.failures = self.jobs = self.backlogs = None

    def write(self) -> None:
        """Write the file. A failure only causes a warning."""
        # The directory was moved or replaced, so the file at this path may be another replica's.
        if self.is_displaced():
            return
        record = {
            "state": self.state,
            "generation": self.generation,
            "app": self.app,
            **attrs.asdict(Release.running()),
            "address": self.address[0] if self.address else None,
            "port": self.address[1] if self.address else None,
            "resp_port": self.resp_port,
            **self.describe_processes(),
            "failures": self.failures,
            "jobs": self.jobs,
            "backlogs": self.backlogs,
            "quarantined": self.quarantined,
            "ids": self.ids,
            "handlers": self.handlers,
            **self.details,
        }
        path = self.directory / "replica.json"
        with reporting(f"An update of {path}", self.warn):
            try:
                _write_status(path, json.dumps(record).encode())
            # Do not raise: even on a full disk, the supervisor must go on to end its children.
            except OSError as error:
                self.warn(f"Cannot write {path}: {error.strerror}.")

    def last_generation(self) -> int:
        """Return the generation that the file names, or 0 if it cannot be read."""
        try:
            record = json.loads((self.directory / "replica.json").read_text())
            return int(record["generation"])
        except OSError, ValueError, KeyError:
            return 0


def _write_status(path: Path, content: bytes) -> None:
    """Replace the file atomically, or on a full disk overwrite it. Raises OSError."""
    temporary = path.with_suffix(".new")
    try:
        temporary.write_bytes(content)
        temporary.replace(path)
    except OSError as error:
        if error.errno not in NO_SPACE or not path.exists():
            raise
        with path.open("r+b") as file:
            file.write(content)
            file.truncate()


def read_status(directory: Path) -> dict[str, Any]:
    """Return the replica's last published status. Raises OperatorError if there is none."""
    try:
        record: dict[str, Any] = json.loads((directory / "replica.json").read_text())
    except FileNotFoundError:
        if (directory / IDENTITY_NAME).exists():  # This happens after a restore, for example.
            raise OperatorError(
                f"The replica in {directory} has never run: start it with `leftfold run`."
            ) from None
        nested = sorted(str(path.parent) for path in directory.glob("*/replica.json"))
        where = (
            f"name one of {', '.join(nested)}"
            if nested
            else "start one with `leftfold run module:app`, or name the directory of one"
        )
        raise OperatorError(f"{directory} holds no replica: {where}.") from None
    except (OSError, ValueError) as error:
        raise OperatorError(f"Cannot read {directory}/replica.json: {error}.") from None
    return record
