"""The indexer: replays a log once, records each step and what it changed, then follows the log.

The console's server starts this process, and answers the page's queries from the index that it
writes (index_files.py). A *step* is one command, timer, result, upgrade or quarantine. Steps are
*published* in batches, and queries see only published steps. Along the way the indexer forks
*checkpoints*, from which any step can be replayed later (checkpoints.py).

Its arguments are DIRECTORY WORK APP PARENT SINCE [--json]. DIRECTORY is the replica's, WORK is the
index's directory, PARENT is the server's pid, and SINCE is the index of an entry. The indexer runs
with the replica's hash seed (history/worker.py) and only reads the replica's directory. While the
replica runs, the indexer takes every entry that the replica has acknowledged, and none that is not
committed.

A step reaches the page in four stages:

1. `_index` replays its entry, and collects the step in `_batch` and its changes in `_rows`.
2. `_add_batch` turns the batch into columns, and adds them to `_rows`.
3. `_write` inserts the rows into SQLite, in a transaction that stays open.
4. `_publish` stores the number of the last step and commits. Queries ignore all later steps.

Steps are numbered from 1, and step 0 is the state at which the replay begins. A step *touches* each
actor that it may have changed. A *reading* of the log is a `History`, which ends where the log
ended when it was read.

`_index_forever` is the main loop. It calls `Indexer.catch_up` to index the entries of one reading,
waits for the replica to write more, and hands the next reading to `Indexer.follow`.
"""

import gc
import sqlite3
import sys
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from itertools import repeat
from pathlib import Path
from typing import Any, BinaryIO

from attrs import define, field

from ...actors.protocol.slot_layout import EntryKind, Status
from ...runtime.errors import BuildUnavailable, OperatorError
from ...runtime.journal.history_files import history_directory
from ...runtime.protocol.slots import EntryHeader
from ...runtime.replica.acknowledged import Acknowledged
from ...runtime.replica.identity import FRESH_NAME
from ...runtime.supervisor.status_record import read_status
from ...shm import die_with_parent
from ..history.batches import BATCH_BYTES, BATCH_OTHERS, RUN_KINDS, StepBatch, by_value
from ..history.builds import Builds, builds_of
from ..history.checked_replay import Replay
from ..history.comparing.fold_worker import FROM_LOG
from ..history.decoding import actor_name
from ..history.fold import begin, check_index
from ..history.log_reader import History, open_history
from ..history.log_tail import LogReplaced, read_on
from ..history.moment import NS_PER_S, time_ns_of
from ..history.outputs import rejection_text
from ..history.steps import OK, Step, Steps, Via
from ..replicas.admin_client import is_running
from ..terminal.progress_bar import progress
from .checkpoints import Checkpoints
from .field_changes import FieldChanges
from .index_files import ENTRIES, ENTRY_HEADER, TOUCHED
from .index_writer import NULL, Constant, Rows, connect, sort_changes, write_metadata
from .jobs import record_batch
from .time_travel import TimeTravel
from .values import text_of

UNPUBLISHED_STEPS_MAX = 500_000
"""The most steps that stay unpublished. While it catches up, the indexer also publishes its steps
whenever they have doubled."""
POLL_S = 0.25
REPORT_S = 0.5
START_WAIT_S_MAX = 3.0
"""How long the indexer leaves the cores to a starting replica. A start that takes longer may be
stuck, and then the newest entries matter most.
"""
EXIT_LOG_REWRITTEN = 4
REJECTED = Status.REJECTED.name
KINDS = {
    Via.TIMER: "timer",
    Via.SCHEDULE: "timer",
    Via.EFFECT: "effect",
    Via.RETURNED_POST: "effect",
    Via.INTERNAL: "internal",
}
"""The kind of each step that is not a command, by how it arrived."""


@define(eq=False)
class Indexer:
    """Turns entries into rows."""

    history: History
    builds: Builds
    work: Path
    """The directory of the index."""
    copy: BinaryIO
    """The file to which each indexed entry is appended. Checkpoints replay from this copy."""
    checkpoints: Checkpoints
    app_name: str | None = None
    machine: Replay = field(init=False)
    step: int = field(default=0, init=False)
    """The number of the last step that was replayed."""
    _steps: Steps = field(init=False)
    """Works out the steps of an entry from the entry and the outputs of its replay."""
    _batch: StepBatch = field(factory=StepBatch, init=False)
    """The steps up to `step` that are not in `_rows` yet. The batch keeps ordinary commands as
    columns, in `commands`, and the rest, such as timers and failed commands, in `others`."""
    _changes: FieldChanges = field(init=False)
    """Adds to `_rows` which actors each step has touched, and which fields it has changed."""
    _rows: Rows = field(factory=Rows, init=False)
    """The rows that are not in SQLite yet. Two of its lists are flat, with one row's values after
    another's: `touches` has rows of (step, actor), and `changes` of (actor, field, step, value)."""
    _warning: str = field(default="", init=False)
    """The first warning of the replay, which the page shows."""
    _database: sqlite3.Connection | None = field(default=None, init=False)
    """The index's database. It is closed before each fork, which SQLite's locks do not survive."""
    _published: int = field(default=0, init=False)
    """The last step that queries see."""
    _batch_bytes: int = field(default=0, init=False)
    """The size of the entries and outputs that were replayed since the last `_write`."""
    _since_checkpoint: int = field(default=0, init=False)
    """An estimate of the work to replay from the last checkpoint, in steps. Each entry counts as
    two more steps.
    """
    _start: int = field(init=False)
    """The entry after which the replay began, or 0 if it began with the empty state."""
    _start_ns: int = field(init=False)
    """The log time at which the replay began."""
    _last: int = field(default=0, init=False)
    """The last entry that `catch_up` is to index."""
    _skips: set[tuple[int, int]] = field(init=False)
    """The (index, ordinal) of the commands that an operator had skipped when the indexer
    started."""
    _last_term: int | None = field(default=None, init=False)
    """The Raft term of the last indexed entry, by which `follow` notices that it was
    overwritten."""

    def __attrs_post_init__(self) -> None:
        check_index(self.history, self.history.last)
        start = self.history.earliest or 0
        # The machine writes here what it is running: the index, the ordinal and the message's id.
        position = memoryview(bytearray(24)).cast("Q")
        self.machine = begin(self.history, self.builds.app, start, position, load=self.builds.load)
        self._start = start
        self._start_ns = time_ns_of(self.history, max(1, start))
        self._last = max(start, _last_final(self.history))
        self._skips = set(self.history.skips)
        self._changes = FieldChanges(self.machine, position, self._rows)
        self._steps = Steps(self.machine)
        self._changes.record_all(0)
        self._checkpoint()

    def catch_up(self, *, as_json: bool = False) -> None:
        """Index the entries that are new."""
        first, last = self.machine.state.index + 1, self._last
        report_at_s = time.monotonic() + REPORT_S
        with progress("indexing", last - first + 1, "entries", as_json=as_json) as advance:
            for entry, body in self.history.entries(first, last):
                self._index(entry, body)
                if self._since_checkpoint >= self.checkpoints.interval:
                    self._checkpoint()
                if self._batch_bytes >= BATCH_BYTES or len(self._batch.others) >= BATCH_OTHERS:
                    self._write()
                if time.monotonic() >= report_at_s:
                    self._report_progress()
                    report_at_s = time.monotonic() + REPORT_S
                advance(entry.index - first)
        self._warning = self._warning or self.machine.warning()
        self._publish()

    def follow(self, history: History) -> bool:
        """Continue with a newer reading of the log, or return False if the index must be rebuilt.

        The index must be rebuilt in four cases:

        - A later leader has overwritten the last entries of a replica that had stopped.
        - Compaction has removed entries that are not indexed yet.
        - An operator has skipped a command, which changes the state from there on.
        - The index holds data that the replica has deliberately forgotten (--forget-after).
        """
        index = self.machine.state.index
        terms = [entry.term for entry, _ in history.entries(index, index)]
        is_overwritten = self._last_term is not None and terms != [self._last_term]
        has_gap = history.first > index + 1
        if is_overwritten or has_gap or set(history.skips) - self._skips:
            return False
        # The index begins before a time whose data the replica is to forget, and the replica has
        # now dropped that part of its log. So the index has to be built again without it.
        is_expired = self._start_ns <= self.machine.state.forgetting.expired.time_ns
        if is_expired and history.kept_from > max(1, self._start):
            return False
        self.history = history
        self._last = max(index, _last_final(history))
        self.machine.extend(history)
        return True

    def _index(self, entry: EntryHeader, body: memoryview) -> None:
        """Append an entry to the checkpoints' copy, replay it, and record its steps."""
        self.copy.write(ENTRY_HEADER.pack(entry.index, entry.time_ns, entry.kind, len(body)))
        self.copy.write(body)
        self._last_term = entry.term
        step_before = self.step
        if entry.kind in RUN_KINDS:
            self._index_runs(entry, body)
        else:
            self._index_other(entry, body)
        self._since_checkpoint += 2 + self.step - step_before

    def _index_runs(self, entry: EntryHeader, body: memoryview) -> None:
        """Replay an entry that runs handlers, and record its steps and their changes."""
        batch, rows = self._batch, self._rows
        # Note where each list ends now, to find what this entry adds to it.
        commands_start, others_start = len(batch.commands.ordinal), len(batch.others)
        touches_start, changes_start = len(rows.touches), len(rows.changes)
        self._changes.first_step = first_step = self.step + 1
        egress = self.machine.replay(entry, body)  # The entry's replies and events, as bytes.
        self._changes.record_changed()
        self._steps.collect(batch, entry, body, egress)
        self._batch_bytes += len(body) + len(egress)

        # An ordinal is a position within the entry. List those of the entry's steps, in order.
        ordinals = batch.commands.ordinal[commands_start:]
        if len(batch.others) > others_start:
            ordinals += [other.step.ordinal for other in batch.others[others_start:]]
            ordinals.sort()
        self.step += len(ordinals)

        # A TIME entry may run a batch of a job, which is unrelated to `batch`. Each of its steps is
        # the job's visit to an actor.
        if entry.kind == EntryKind.TIME and self.machine.batch_in(body):
            visits = [other.step for other in batch.others[others_start:]]
            record_batch(rows, self.machine, visits, self.step)

        # A command that reaches thousands of actors takes as long to replay as thousands of
        # commands. So every touch beyond one per step counts as a step's worth of work.
        touch_count = (len(rows.touches) - touches_start) // 2
        self._since_checkpoint += max(0, touch_count - len(ordinals))

        # The changes were recorded under `first_step` plus their ordinal. But some slots of an
        # entry, such as those that open sessions, are no steps. If the ordinals have such gaps,
        # renumber the steps in the flat rows: (step, actor) and (actor, field, step, value).
        if ordinals and ordinals[-1] >= len(ordinals):
            step_by_recorded = {
                first_step + ordinal: step for step, ordinal in enumerate(ordinals, first_step)
            }
            renumber = step_by_recorded.__getitem__
            rows.touches[touches_start::2] = map(renumber, rows.touches[touches_start::2])
            rows.changes[changes_start + 2 :: 4] = map(
                renumber, rows.changes[changes_start + 2 :: 4]
            )
        # The step of the last touch is the next to last value of the flat list.
        is_in_steps = len(rows.touches) == touches_start or rows.touches[-2] <= self.step
        assert is_in_steps, f"entry {entry.index} has changed an actor outside of its steps"

    def _index_other(self, entry: EntryHeader, body: memoryview) -> None:
        """Index an entry that may change any actor, such as an upgrade or a quarantine.

        The entry becomes at most one step, so a migration's changes count as its upgrade's. They
        are found by comparing all actors afterwards.
        """
        machine, rows = self.machine, self._rows
        self._add_batch()  # This entry's step bypasses the batch, so earlier steps must go first.
        state_before, build_before = machine.state, machine.build
        self._changes.first_step = None  # Record nothing during the replay.
        migrations = self._steps.of(entry, body, machine.replay(entry, body))
        is_quarantine = entry.kind == EntryKind.QUARANTINE
        # An upgrade replaces the state object. If the state is the same but the build is not, the
        # entry becomes a step only if a field turns out to have changed.
        is_step = is_quarantine or machine.state is not state_before
        if not is_step and machine.build == build_before:
            return
        touches_start, changes_start = len(rows.touches), len(rows.changes)
        self._changes.record_all(self.step + 1)
        # A new cluster version alone may also change actors: it drops what no snapshot can hold.
        # TOUCHED is the pseudo-field that is recorded for an actor of which no field has changed.
        recorded_fields = rows.changes[changes_start + 1 :: 4]
        if is_step or any(name != TOUCHED for name in recorded_fields):
            self.step += 1
            name = machine.build.name if machine.build and machine.build != build_before else ""
            kind = "quarantine" if is_quarantine else "upgrade"
            message = f"{kind} {name}".strip()
            outcome = f"ran {migrations[0].name}" if migrations else ""
            # The columns of `steps`: step, entry, ordinal and time_ns; and then kind, message,
            # actor, key, caller, status, body, outcome, via, result and touches_own_actor.
            position = self.step, entry.index, 0, entry.time_ns
            row = kind, message, "", "", None, OK, b"", outcome, None, None, False
            # `rows.steps` takes columns, so each value becomes a column of one row.
            rows.steps.append([[value] for value in (*position, *row)])
        else:  # There is no step, so take back what was recorded for it.
            del rows.touches[touches_start:]
            del rows.changes[changes_start:]

    def _add_batch(self) -> None:
        """Turn the batch into the columns of the table `steps`, and start an empty batch."""
        batch, self._batch = self._batch, StepBatch()
        if not len(batch):
            return
        app, commands = self.machine.app, batch.commands
        steps = range(self.step + 1 - len(batch), self.step + 1)
        # For each step of the batch, 1 if it has touched any actor, and else 0. A batch may be
        # large, and `map` does the lookups without a loop in Python.
        touching_steps = dict.fromkeys(self._rows.touches[::2], 1)
        touches = list(map(touching_steps.get, steps, repeat(0)))
        # The columns of the ordinary commands. A `Constant` has the same value in every row.
        columns: list[Sequence[Any] | Constant] = [
            commands.log_index,  # entry
            commands.ordinal,
            commands.time_ns,
            Constant("command"),  # kind
            batch.by_route(app, lambda route: route.message.__name__),  # message
            batch.by_route(app, lambda route: actor_name(route.actor)),  # actor
            batch.key_texts(app),  # key
            by_value(commands.caller, lambda caller: caller or NULL),
            Constant(OK),  # status
            list(map(bytearray, commands.body)),
            list(map(bytearray, commands.reply)),  # outcome
            Constant(str(Via.CLIENT)),
            Constant(NULL),  # result
        ]
        if batch.others:
            # Turn the rows of the other steps into columns too, and merge them in, in log order.
            other_rows = (_row(other.entry, other.step) for other in batch.others)
            other_columns = zip(*other_rows, strict=True)
            columns = [
                batch.merged(
                    repeat(column.value) if isinstance(column, Constant) else column, other_column
                )
                for column, other_column in zip(columns, other_columns, strict=True)
            ]
            # `other.after` is the number of ordinary commands before that step.
            for others_before, other in enumerate(batch.others):
                touches[other.after + others_before] = 0
        # The last column is `touches_own_actor`. A client's command that has succeeded and touched
        # any actor has also touched its own. For the other steps, it is left 0.
        self._rows.steps.append([steps, *columns, touches])

    def _checkpoint(self) -> None:
        """Write the rows so far, and fork a checkpoint at the current step."""
        self._since_checkpoint = 0
        if self.step in self.checkpoints.pids:
            return
        self._write()
        self._commit()  # This also closes the database, which must not be open during the fork.
        skips, load = self.history.skips, self.builds.load
        position = self._changes.position
        travel = TimeTravel(self.machine, position, self.work, self.copy.tell(), skips, load)
        travel.app_name = self.app_name or self.history.identity.app
        self.checkpoints.add(self.step, travel.answer)
        # Replace the index's list of checkpoints with those that exist now.
        database = self._write()
        database.execute("delete from checkpoints")
        steps = [(step,) for step in self.checkpoints.pids]
        database.executemany("insert into checkpoints values (?)", steps)
        database.commit()
        # Publish if the number of steps has doubled, or UNPUBLISHED_STEPS_MAX are waiting.
        if self.step - self._published >= min(self._published, UNPUBLISHED_STEPS_MAX):
            self._publish()

    def _write(self) -> sqlite3.Connection:
        """Insert all rows, and return the connection, whose transaction stays open."""
        self._add_batch()
        self._database = self._database or connect(self.work)
        self._batch_bytes = 0
        self._rows.write(self._database)
        return self._database

    def _publish(self) -> None:
        """Write the rows so far, and make their steps visible to queries."""
        database = self._write()
        self._published = self.step
        sort_changes(database)
        write_metadata(database, self._metadata().items())
        self._commit()

    def _report_progress(self) -> None:
        """Report how far the replay is. If slow handlers have made only a few steps meanwhile,
        publish them too, which is cheap."""
        if self.step - self._published < self.checkpoints.interval:
            self._publish()
            return
        reached = {"replayed_entry": self.machine.state.index, "last_entry": self._last}
        write_metadata(self._write(), reached.items())
        self._commit()

    def _commit(self) -> None:
        """Flush the copy of the entries, and commit and close the database."""
        self.copy.flush()
        if self._database is not None:
            self._database.commit()
            self.close()

    def close(self) -> None:
        """Close the index, and drop what is not committed."""
        if self._database is not None:
            self._database.close()
            self._database = None

    def _metadata(self) -> dict[str, object]:
        build = self.machine.build
        return {
            "first_entry": self._start,
            "first_time_s": self._start_ns // NS_PER_S,
            "indexed_entry": self.machine.state.index,
            "replayed_entry": self.machine.state.index,
            "last_entry": self._last,
            "steps": self.step,
            "build": build.name if build else "",
            "warning": self._warning or self.machine.known_difference,
        }


def _row(entry: EntryHeader, step: Step) -> tuple[object, ...]:
    """Return a step's values for the columns of the table `steps`, from `entry` to `result`."""
    name = step.name or (f"message {step.message_id}" if step.message_id else "unknown command")
    outcome = step.reason if step.reply is None else bytearray(step.reply[1])
    if step.rejection is not None:
        outcome = f"{step.reason} [{rejection_text(step.rejection)}]"
    kind = KINDS.get(step.via, "command")
    if step.status == REJECTED and kind in ("timer", "effect"):
        outcome = f"dropped: {outcome!s}"
    return (
        *(entry.index, step.ordinal, entry.time_ns, kind, name, step.actor or "", step.key_text),
        *(step.caller or NULL, step.status, bytearray(step.body), outcome, str(step.via)),
        NULL if step.result is None else _result_text(step),
    )


def _result_text(step: Step) -> str | None:
    """Return the text for the column `result`: the result that the step's handler was given. For an
    operator's step, it is a sentence that says who took the step and why."""
    if step.via is Via.OPERATOR:
        return f"Reason given by {step.result['by'] or 'the operator'}: {step.result['reason']}"
    return text_of(step.result)


def _last_final(history: History) -> int:
    """Return the last entry that can no longer change. A stopped replica may not have recorded how
    far its log is committed, so all of it counts."""
    return history.committed if is_running(history.directory) else history.last


def _log_files(directory: Path) -> set[Path]:
    """Return the segments and snapshots, including the history's."""
    folders = directory / "journal", directory / "snapshots", history_directory(directory)
    return {file for folder in folders for file in folder.glob("*")}


def _read_again(history: History, first: int, *, has_same_files: bool) -> History:
    """Return a newer reading of the log. If possible, read only the new records, since opening a
    log reads all of it. But if the set of files has changed, open the log anew: the replica may
    have removed files, which must not stay open.
    """
    if has_same_files:
        with suppress(LogReplaced):
            read_on(history)
            return history
    return open_history(history.directory, first)


def _signature(directory: Path) -> object:
    """Return a value that changes whenever there may be more to index."""
    return _journal_signature(directory), Acknowledged.read(directory), is_running(directory)


def _journal_signature(directory: Path) -> object:
    """Return a value that changes when the journal is written to."""
    try:
        return [(file.name, file.stat().st_mtime_ns) for file in (directory / "journal").iterdir()]
    except FileNotFoundError:
        return None


def _wait_while_starting(directory: Path) -> None:
    """Leave the cores to a replica that is starting. Its log may already name a new build, which the
    indexer would import at the same time."""
    deadline_s = time.monotonic() + START_WAIT_S_MAX
    with suppress(OperatorError):  # A copy of a directory may have no status.
        while read_status(directory).get("state") == "starting" and time.monotonic() < deadline_s:
            time.sleep(POLL_S)


def _index_forever(
    directory: Path, work: Path, app: str | None, since: int, *, as_json: bool
) -> int:
    """Wait for the log to have an entry, then index it and poll for more. Return only if the log
    was rewritten, so that the server starts a new indexer.
    """
    while (directory / FRESH_NAME).exists() and not _journal_signature(directory):
        time.sleep(POLL_S)  # The replica has just been created.
    while (history := open_history(directory, since)).last < 1:
        time.sleep(POLL_S)
    with (work / ENTRIES).open("ab") as copy:
        indexer = Indexer(history, builds_of(history, app), work, copy, Checkpoints(work), app)
        signature = None
        files = set[Path]()
        is_settled = False  # Whether the last two readings began with the same signature.
        while True:
            with closing(indexer):  # An error is written to the index, which must not be locked.
                indexer.catch_up(as_json=as_json)
            time.sleep(POLL_S)
            # Modification times are coarse, so the log is read once more after the last change.
            new_signature = _signature(directory)
            while new_signature == signature and is_settled:
                time.sleep(POLL_S)
                new_signature = _signature(directory)
            _wait_while_starting(directory)
            is_settled = new_signature == signature
            signature = new_signature
            files_before, files = files, _log_files(directory)
            first = indexer.machine.state.index + 1
            history = _read_again(history, first, has_same_files=files == files_before)
            if not indexer.follow(history):
                return EXIT_LOG_REWRITTEN


def _with_remedy(error: OperatorError) -> str:
    if isinstance(error, BuildUnavailable):
        return f"{error} To begin after an old build, run `leftfold console --since TIME`."
    return str(error)


def main() -> int:
    """Index until the parent exits. A failure is recorded in the index, where the page finds it."""
    directory, work, app, parent, since, *flags = sys.argv[1:]
    die_with_parent(int(parent))
    gc.set_threshold(1_000_000)  # Rows hold no cycles, and each collection would visit them.
    try:
        return _index_forever(
            Path(directory),
            Path(work),
            None if app == FROM_LOG else app,
            int(since),
            as_json="--json" in flags,
        )
    except OperatorError as error:
        with closing(connect(Path(work))) as database, database:
            write_metadata(database, [("error", _with_remedy(error))])
        return 1
    except KeyboardInterrupt:
        return 0
