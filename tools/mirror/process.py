"""The loop of a mirror: catch up with the replica, write a batch or stand by, and report.

A mirror replays a replica's log (follower.py), and writes what has changed to PostgreSQL in
*batches*, each one transaction (writer.py). Several mirrors may serve the same tables. The one that
holds the *claim* writes, and the others stand by (claim.py).

A mirror that cannot write says why, in the table `_mirror` and in its record beside the replica. It
then gives up its claim, so that a standby gets its turn, and tries again. It exits only for what an
operator has to decide.

Each round (`_round`) catches up with the log, and then stops at the first of these that applies:

1. An earlier batch has failed, and its retry is not due (backoff.py): keep reporting that problem.
2. Another mirror has the claim: stand by.
3. The replay differs from the replica's results: write only that problem.
4. Otherwise write a batch.

The *position* is what the table `_mirror` says about the last batch, whoever wrote it.
`complete_at_s` is the time, on the monotonic clock, up to which the copy is known to be complete
(freshness.py).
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
from .backoff import RETRY_S, Backoff, version_of_objects
from .claim import Claim
from .follower import Follower, StateDiffers
from .freshness import Freshness
from .remedies import explain
from .selection import Selection
from .session import Obstacle, Session
from .table_locks import Locked
from .target import Target
from .writer import (
    AnotherWrites,
    Position,
    TablesAhead,
    Writer,
    check_cluster,
    note_problem,
    read_position,
)

BATCH_S, RECORD_S = 0.5, 2.0
"""How often a round begins, and how often the record is saved while nothing changes."""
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
    """The mirror that this process runs. `replace` is the value of --replace: the id of tables that
    may be overwritten although they mirror another log.
    """

    directory: Path
    scratch: Path
    target: Target
    selection: Selection
    replace: str
    report: Report
    _record: MirrorRecord = field(init=False)
    _claim: Claim | None = field(default=None, init=False)
    """The claim to write, which holds the session while there is one."""
    _backoff: Backoff = field(factory=Backoff, init=False)
    _is_once: bool = field(default=False, init=False)
    """Whether this process writes only one batch (`run_once`)."""
    _told: set[str] = field(factory=set[str], init=False)
    """The sentences that held in the last round, which are not reported again."""

    def __attrs_post_init__(self) -> None:
        self._record = MirrorRecord.resume(self.directory, str(self.target), time.time())
        self._record.classes, self._record.omitted = self.selection.classes, self.selection.omitted
        self._record.has_references = self.selection.has_references

    def run_once(self) -> None:
        """Write one batch, and keep no record. Raises OperatorError and StartOver."""
        self._record.difference, self._is_once = "", True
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
        # Check whose tables these are before loading the state. Loading takes long, and a service
        # manager would restart a refused mirror again and again.
        with suppress(psycopg.Error):
            position = self._read_position()
            check_cluster(position, load_identity(self.directory), self.replace)
        self._disconnect()
        # Loading makes many objects that all stay. Collecting them would only cost time, now and
        # later.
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
            # The age is negative if the clock was set back.
            is_record_recent = 0 <= time.time() - record.written_s < RECORD_S
            if has_news or not is_record_recent:
                self._save_record()
            pause_s = RETRY_S if record.problem else began_s + BATCH_S - time.monotonic()
            time.sleep(max(0.0, pause_s))

    def _round(self, writer: Writer, freshness: Freshness) -> None:
        """Catch up, and then write a batch or stand by. The outcome goes into the record."""
        follower, record = writer.follower, self._record
        freshness.observe()
        follower.catch_up()
        complete_at_s = freshness.complete_at_s(follower.machine.state.time_ns)
        # `record.difference` reports an earlier divergence from the replica, which made the mirror
        # start over. Clear it once the state has been compared with the replica's again, and
        # agreed.
        if follower.has_checked:
            record.difference = ""
        record.is_writing, record.problem = False, freshness.problem
        # This is a divergence that the replay has found and not yet recovered from. It prevents
        # writing, so it is reported as the current problem.
        if difference := follower.machine.known_difference:
            record.problem = (
                f"{difference} The mirror goes on from the replica's next snapshot, which "
                "`leftfold snapshot` takes now."
            )
        try:
            self._write_or_stand_by(writer, complete_at_s, may_write=not difference)
        except psycopg.Error as error:
            record.problem = record.problem or explain(error)
            self._disconnect()

    def _write_or_stand_by(self, writer: Writer, complete_at_s: float, *, may_write: bool) -> None:
        """Choose among the four outcomes that the top of this file lists."""
        claim, record = self._connected(), self._record
        position = self._read_position()
        check_cluster(position, writer.follower.identity, self.replace)
        if position is not None and position.lag_s is not None:
            record.fresh_s = time.time() - position.lag_s
        has_written = writer.has_written(position)
        # The follower's list of changes starts from this mirror's last batch, so it says nothing
        # about tables that another mirror has written since.
        if not has_written:
            writer.follower.forget_changes()
        if self._backoff.problem and not self._backoff.is_due(
            self._circumstances(writer, position)
        ):
            record.problem = self._backoff.problem
            return
        # Behind a connection pooler, a mirror takes over only after no new batch has appeared for a
        # while. It skips that wait if it wrote the last batch itself, or will write only once.
        if not claim.take(position, may_skip_wait=has_written or self._is_once):
            self._backoff = Backoff()
            return
        if may_write:
            self._write(claim.session, writer, position, complete_at_s)
        else:
            note_problem(claim.session, record.problem)
        if record.problem:  # Give a standby its turn.
            claim.release()

    def _write(
        self, session: Session, writer: Writer, position: Position | None, complete_at_s: float
    ) -> None:
        """Write one batch, and put the outcome into the record. If the tables are locked, or an
        `Obstacle` or a database error stops the batch, the problem is also noted in the table
        `_mirror`, for the tables' readers."""
        record, began_s = self._record, time.monotonic()
        try:
            writer.write(session, complete_at_s, record.problem, record.difference)
        except AnotherWrites:
            return
        except TablesAhead as ahead:  # The tables themselves have no problem.
            record.problem = str(ahead)
            return
        except Locked as locked:
            record.problem = str(locked)
        except (Obstacle, psycopg.Error) as error:
            attempt_s = time.monotonic() - began_s
            record.problem = str(error) if isinstance(error, Obstacle) else explain(error, session)
            circumstances = self._circumstances(writer, position)
            self._backoff.note_failure(record.problem, circumstances, attempt_s)
        else:
            self._backoff = Backoff()
            record.is_writing, record.warning = True, " ".join(writer.warnings)
            # The record is read by other processes, and has its times on the wall clock.
            record.fresh_s = time.time() - (time.monotonic() - complete_at_s)
            for level, text in writer.notices:
                self.report(level, text)
            return
        note_problem(session, record.problem)

    def _circumstances(self, writer: Writer, position: Position | None) -> object:
        """Return a value that changes whenever a failed batch is worth trying again at once
        (backoff.py): after a release, after a batch by another mirror, or when somebody has changed
        the tables or what depends on them.
        """
        database_objects = version_of_objects(self._connected().session)
        last_batch = position.batch if position else None
        return writer.follower.machine.build, last_batch, database_objects

    def _read_position(self) -> Position | None:
        session = self._connected().session
        with session.transaction():
            return read_position(session)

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

    def _connected(self) -> Claim:
        if self._claim is None:
            self._claim = Claim(Session.open(self.target))
        return self._claim

    def _disconnect(self) -> None:
        if self._claim is not None:
            self._claim.session.connection.close()
        self._claim = None

    def _save_record(self) -> None:
        """Save the mirror's record. A full disk does not stop the mirror, whose record then shows
        it as silent."""
        self._record.written_s = time.time()
        try:
            self._record.save(self.directory)
        except PermissionError:
            raise OperatorError(
                f"The mirror cannot report its lag in {self.directory}: run it as the replica's user."
            ) from None
        except OSError as error:
            self.report("warning", f"Cannot write to {self.directory}: {error.strerror}.")
