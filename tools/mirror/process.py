"""The loop of a mirror: catch up with the replica, write a batch or stand by, and report.

A mirror that cannot write says why, in `_mirror` and in its record beside the replica. It then gives
up the lock, so that a standby gets its turn, and tries again. It exits only for what an operator has
to decide.
"""

import gc
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psycopg
from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import load_identity
from ..replicas.mirror_record import MirrorRecord
from .follower import Follower, StateDiffers
from .freshness import Freshness
from .selection import Selection
from .session import Obstacle, Session, error_text
from .target import Target
from .writer import TablesAhead, Writer, check_cluster, note_problem, read_position

BATCH_S, RETRY_S, RECORD_S = 0.5, 2.0, 2.0
YOUNG_OBJECTS_MAX = 100_000
"""The threshold of the garbage collector. A batch makes many objects, and next to no cycles."""
STANDING_BY = "Another mirror writes these tables."
NOT_DETERMINISTIC = (
    "A handler is not deterministic, or the mirror runs with other libraries than the replica."
)
Report = Callable[[str, str], None]
"""Takes a level and a sentence."""


@define(eq=False)
class Mirror:
    """One process's work."""

    directory: Path
    scratch: Path
    target: Target
    selection: Selection
    replace: str
    report: Report
    _record: MirrorRecord = field(init=False)
    _session: Session | None = field(default=None, init=False)
    _has_lock: bool = field(default=False, init=False)
    _told: set[str] = field(factory=set[str], init=False)

    def __attrs_post_init__(self) -> None:
        self._record = MirrorRecord.resume(self.directory, str(self.target), time.time())

    def run_once(self) -> None:
        """Write one batch, and keep no record. Raises OperatorError and StartOver."""
        self._record.difference = ""
        try:
            writer, freshness = self._load(), Freshness(self.directory)
            self._round(writer, freshness)
        finally:
            self._disconnect()
        if not self._record.is_writing:
            raise OperatorError(self._record.problem or STANDING_BY)
        self.report("info", f"{self.target} is at entry {writer.follower.machine.state.index}.")
        for warning in writer.warnings:
            self.report("warning", warning)

    def run(self) -> None:
        """Follow the replica until the process is stopped. Raises OperatorError and StartOver."""
        record = self._record
        try:
            self._save_record()
            self._follow(self._load(), Freshness(self.directory))
        except StateDiffers as difference:
            record.difference = f"The mirror started over: {difference}. {NOT_DETERMINISTIC}"
            raise
        except OperatorError as error:
            record.problem = str(error)
            raise
        except KeyboardInterrupt:
            record.problem = "It was stopped."
            raise
        finally:
            record.is_writing = False
            self._disconnect()
            self._save_record()

    def _load(self) -> Writer:
        # Loading takes long, and a service manager restarts a mirror that was refused.
        with suppress(psycopg.Error):
            position = read_position(self._connected())
            check_cluster(position, load_identity(self.directory), self.replace)
        self._disconnect()
        gc.disable()
        follower = Follower(self.directory, self.scratch)
        gc.freeze()
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        gc.enable()
        return Writer(follower, self.selection, self.replace)

    def _follow(self, writer: Writer, freshness: Freshness) -> None:
        record = self._record
        while True:
            began_s = time.monotonic()
            self._round(writer, freshness)
            has_news = self._tell(writer)
            if has_news or not 0 <= time.time() - record.written_s < RECORD_S:
                self._save_record()
            pause_s = RETRY_S if record.problem else began_s + BATCH_S - time.monotonic()
            time.sleep(max(0.0, pause_s))

    def _round(self, writer: Writer, freshness: Freshness) -> None:
        """Its outcome is in the record."""
        follower, record = writer.follower, self._record
        freshness.observe()
        follower.catch_up()
        complete_at_s = freshness.complete_at_s(follower.machine.state.time_ns)
        if follower.has_checked:
            record.difference = ""
        record.is_writing, record.problem = False, freshness.problem
        if difference := follower.machine.known_difference:
            record.problem = (
                f"{difference} The mirror goes on from the replica's next snapshot, which "
                "`leftfold snapshot` takes now."
            )
        try:
            self._write_or_stand_by(writer, complete_at_s, may_write=not difference)
        except psycopg.Error as error:
            record.problem = record.problem or error_text(error)
            self._disconnect()
        if not record.is_writing:
            follower.forget_changes()

    def _write_or_stand_by(self, writer: Writer, complete_at_s: float, *, may_write: bool) -> None:
        session, record = self._connected(), self._record
        self._has_lock = self._has_lock or session.try_lock()
        position = read_position(session)
        check_cluster(position, writer.follower.identity, self.replace)
        if position is not None and position.lag_s is not None:
            record.fresh_s = time.time() - position.lag_s
        if not self._has_lock:
            return
        if may_write:
            self._write(session, writer, complete_at_s)
        else:
            note_problem(session, record.problem)
        if record.problem:
            self._has_lock = False
            session.unlock()

    def _write(self, session: Session, writer: Writer, complete_at_s: float) -> None:
        record = self._record
        try:
            writer.write(session, complete_at_s, record.problem, record.difference)
        except TablesAhead as ahead:  # That is no problem of the tables.
            record.problem = str(ahead)
            return
        except Obstacle as obstacle:
            record.problem = str(obstacle)
        except psycopg.Error as error:
            record.problem = session.explain(error)
        else:
            record.is_writing, record.warning = True, " ".join(writer.warnings)
            record.fresh_s = time.time() - (time.monotonic() - complete_at_s)
            for name in writer.dropped:
                self.report("info", f"Dropped {name}, which is no longer mirrored.")
            return
        note_problem(session, record.problem)

    def _tell(self, writer: Writer) -> bool:
        """Report what has changed since the last round, and return whether anything has."""
        record = self._record
        if record.problem:
            lines = {record.problem: "warning"}
        elif record.is_writing:
            lines = {f"Mirroring {self.directory} to {self.target}.": "info"}
            lines |= dict.fromkeys(writer.warnings, "warning")
        else:
            lines = {f"{STANDING_BY} Standing by.": "info"}
        if not record.is_writing:
            record.warning = ""
        told, self._told = self._told, set(lines)
        for text, level in lines.items():
            if text not in told:
                self.report(level, text)
        return told != self._told

    def _connected(self) -> Session:
        if self._session is None:
            self._session = Session.open(self.target)
        return self._session

    def _disconnect(self) -> None:
        if self._session is not None:
            self._session.connection.close()
        self._session, self._has_lock = None, False

    def _save_record(self) -> None:
        """A full disk does not stop a mirror. Its record then shows it as silent."""
        self._record.written_s = time.time()
        try:
            self._record.save(self.directory)
        except PermissionError:
            raise OperatorError(
                f"The mirror cannot report its lag in {self.directory}: run it as the replica's user."
            ) from None
        except OSError as error:
            self.report("warning", f"Cannot write to {self.directory}: {error.strerror}.")
