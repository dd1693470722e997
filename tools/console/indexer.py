"""The indexer: replays a log once, records each step and what it changed, then follows the log.

The console's server starts this process, and answers the page's queries from the index that it
writes (index_files.py). A *step* is one command, timer, result, upgrade or quarantine. Steps are
*published* in batches, and queries see only published steps. Along the way the indexer forks
*checkpoints*, from which any step can be replayed later (checkpoints.py).

Its arguments are DIRECTORY WORK APP PARENT SINCE [--json], where WORK is the index's directory, and
SINCE is the index of an entry. It runs with the replica's hash seed (history/worker.py) and only
reads the replica's directory. While the replica runs, it indexes every entry that the replica has
acknowledged, and none that is not committed.

A step reaches the page in four stages:

1. `_index` replays its entry, and collects the step in `_batch` and its changes in `_rows`.
2. `_add_batch` turns the batch into columns, and adds them to `_rows`.
3. `_write` inserts the rows into SQLite, in a transaction that stays open.
4. `_publish` stores the number of the last step and commits. Queries ignore all later steps.

Steps are numbered from 1, and step 0 is the state at which the replay begins. A step *touches* each
actor that it may have changed. A *reading* of the log is a `History`, which ends where the log
ended when it was read.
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
    _batch: StepBatch = field(factory=StepBatch, init=False)
    """The steps up to `step` that are not in `_rows` yet."""
    _changes: FieldChanges = field(init=False)
    _rows: Rows = field(factory=Rows, init=False)
    _warning: str = field(default="", init=False)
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
    _last: int = field(default=0, init=False)
    """The entry up to which it is catching up."""
    _skips: set[tuple[int, int]] = field(init=False)
    """The (index, ordinal) of the commands that an operator had skipped when the indexer
    started."""
    _last_term: int | None = field(default=None, init=False)
    """The Raft term of the last indexed entry, by which `follow` notices that it was
    overwritten."""

    def __attrs_post_init__(self) -> None:
        check_index(self.history, self.history.last)
        start, position = self.history.earliest or 0, memoryview(bytearray(24)).cast("Q")
        self.machine = begin(self.history, self.builds.app, start, position, load=self.builds.load)
        self._start, self._start_ns = start, time_ns_of(self.history, max(1, start))
        self._last, self._skips = max(start, _last_final(self.history)), set(self.history.skips)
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
        """Continue with a newer reading of the log; return False if it diverges.

        That happens when a later leader overwrote the last entries of a replica that had stopped,
        compaction removed some, or an operator skipped a command. The index must not keep what the
        replica has forgotten, either.
        """
        index = self.machine.state.index
        terms = [entry.term for entry, _ in history.entries(index, index)]
        is_same = self._last_term is None or terms == [self._last_term]
        if not is_same or history.first > index + 1 or set(history.skips) - self._skips:
            return False
        # The index begins before a time whose data the replica is to forget, and the replica has
        # now dropped that part of its log. So the index has to be built again without it.
        is_expired = self._start_ns <= self.machine.state.forgetting.expired.time_ns
        if is_expired and history.kept_from > max(1, self._start):
            return False
        self.history, self._last = history, max(index, _last_final(history))
        self.machine.extend(history)
        return True

    def _index(self, entry: EntryHeader, body: memoryview) -> None:
        self.copy.write(ENTRY_HEADER.pack(entry.index, entry.time_ns, entry.kind, len(body)))
        self.copy.write(body)
        self._last_term, before = entry.term, self.step
        if entry.kind in RUN_KINDS:
            self._index_runs(entry, body)
        else:
            self._index_other(entry, body)
        self._since_checkpoint += 2 + self.step - before

    def _index_runs(self, entry: EntryHeader, body: memoryview) -> None:
        """Replay an entry that runs handlers, and record its steps and their changes."""
        batch, rows = self._batch, self._rows
        # Note where each list ends now, to find what this entry adds to it.
        commands, others = len(batch.commands.ordinal), len(batch.others)
        touches, changes = len(rows.touches), len(rows.changes)
        self._changes.first_step = first = self.step + 1
        egress = self.machine.replay(entry, body)
        self._changes.record_changed()
        self._steps.collect(batch, entry, body, egress)
        self._batch_bytes += len(body) + len(egress)
        ordinals = batch.commands.ordinal[commands:]
        if len(batch.others) > others:
            ordinals += [other.step.ordinal for other in batch.others[others:]]
            ordinals.sort()
        self.step += len(ordinals)
        if entry.kind == EntryKind.TIME and self.machine.batch_in(body):
            visits = [other.step for other in batch.others[others:]]
            record_batch(rows, self.machine, visits, self.step)
        # A command that reaches thousands of actors takes as long to replay as thousands of others.
        self._since_checkpoint += max(0, (len(rows.touches) - touches) // 2 - len(ordinals))
        # The changes were recorded under `first` plus their ordinal. But some slots of an entry,
        # such as those that open sessions, are no steps. If the ordinals have such gaps, renumber
        # the steps in the flat rows: (step, actor) and (actor, field, step, value).
        if ordinals and ordinals[-1] >= len(ordinals):
            steps = {first + ordinal: step for step, ordinal in enumerate(ordinals, first)}
            rows.touches[touches::2] = map(steps.__getitem__, rows.touches[touches::2])
            rows.changes[changes + 2 :: 4] = map(steps.__getitem__, rows.changes[changes + 2 :: 4])
        is_in_steps = len(rows.touches) == touches or rows.touches[-2] <= self.step
        assert is_in_steps, f"entry {entry.index} has changed an actor outside of its steps"

    def _index_other(self, entry: EntryHeader, body: memoryview) -> None:
        """Index an entry that may change any actor. A migration's changes count as its
        upgrade's."""
        machine, rows = self.machine, self._rows
        self._add_batch()
        before, build, self._changes.first_step = machine.state, machine.build, None
        migrations = self._steps.of(entry, body, machine.replay(entry, body))
        is_quarantine = entry.kind == EntryKind.QUARANTINE
        # An upgrade replaces the state object. If the state is the same but the build is not, the
        # entry becomes a step only if a field turns out to have changed.
        is_step = is_quarantine or machine.state is not before
        if not is_step and machine.build == build:
            return
        touches, changes = len(rows.touches), len(rows.changes)
        self._changes.record_all(self.step + 1)
        # New rules alone may also change actors: they drop what no snapshot can hold.
        if is_step or any(name != TOUCHED for name in rows.changes[changes + 1 :: 4]):
            self.step += 1
            name = machine.build.name if machine.build and machine.build != build else ""
            kind = "quarantine" if is_quarantine else "upgrade"
            note = f"ran {migrations[0].name}" if migrations else ""
            position = self.step, entry.index, 0, entry.time_ns
            row = kind, f"{kind} {name}".strip(), "", "", None, OK, b"", note, None, None, False
            rows.steps.append([[value] for value in (*position, *row)])
        else:
            del rows.touches[touches:], rows.changes[changes:]

    def _add_batch(self) -> None:
        """Turn the batch into the columns of `steps`."""
        batch, self._batch = self._batch, StepBatch()
        if not len(batch):
            return
        app, commands = self.machine.app, batch.commands
        steps = range(self.step + 1 - len(batch), self.step + 1)
        # For each step of the batch, 1 if it has touched any actor, and else 0.
        touches = list(map(dict.fromkeys(self._rows.touches[::2], 1).get, steps, repeat(0)))
        columns: list[Sequence[Any] | Constant] = [
            commands.log_index,
            commands.ordinal,
            commands.time_ns,
            Constant("command"),
            batch.by_route(app, lambda route: route.message.__name__),
            batch.by_route(app, lambda route: actor_name(route.actor)),
            batch.key_texts(app),
            by_value(commands.caller, lambda caller: caller or NULL),
            Constant(OK),
            list(map(bytearray, commands.body)),
            list(map(bytearray, commands.reply)),
            Constant(str(Via.CLIENT)),
            Constant(NULL),
        ]
        if batch.others:
            rows = (_row(other.entry, other.step) for other in batch.others)
            columns = [
                batch.merged(repeat(own.value) if isinstance(own, Constant) else own, others)
                for own, others in zip(columns, zip(*rows, strict=True), strict=True)
            ]
            for at, other in enumerate(batch.others):
                touches[other.after + at] = 0
        # The last column is `touches_own_actor`. A client's command that has succeeded and touched
        # any actor has also touched its own. For the other steps, it is left 0.
        self._rows.steps.append([steps, *columns, touches])

    def _checkpoint(self) -> None:
        """Write the rows so far, and fork a checkpoint at the current step."""
        self._since_checkpoint = 0
        if self.step in self.checkpoints.pids:
            return
        self._write()
        self._commit()
        skips, load = self.history.skips, self.builds.load
        position = self._changes.position
        travel = TimeTravel(self.machine, position, self.work, self.copy.tell(), skips, load)
        travel.app_name = self.app_name or self.history.identity.app
        self.checkpoints.add(self.step, travel.answer)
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
        self._batch_bytes, self._database = 0, self._database or connect(self.work)
        self._rows.write(self._database)
        return self._database

    def _publish(self) -> None:
        """Write the rows so far, and make their steps visible to queries."""
        database, self._published = self._write(), self.step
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
    """What a step was given; for an operator's step, a sentence that says who took it and why."""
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
        signature, files, is_settled = None, set[Path](), False
        while True:
            with closing(indexer):  # An error is written to the index, which must not be locked.
                indexer.catch_up(as_json=as_json)
            time.sleep(POLL_S)
            # Modification times are coarse, so the log is read once more after the last change.
            while (now := _signature(directory)) == signature and is_settled:
                time.sleep(POLL_S)
            _wait_while_starting(directory)
            is_settled, signature = now == signature, now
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
