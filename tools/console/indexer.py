"""The indexer: replays a log once, records each step and what it changed, then follows the log.

    python -P -m leftfold.tools.console.indexer DIRECTORY WORK APP PARENT [--json]

It runs with the replica's hash seed (history/worker.py) and only reads the replica's directory.
Encoding a field after every command must not cost more than the command, so a field that grows
beyond FIELD_BYTES_MAX is no longer recorded; checkpoints answer for it.
"""

import gc
import sqlite3
import sys
import time
from collections.abc import Container, Iterable
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import Any, BinaryIO

import attrs
from attrs import define, field

from ...actors.machine.change_log import OBSERVED_MAX
from ...actors.protocol.slot_layout import EntryKind, Status
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import EntryHeader
from ...runtime.replica.identity import FRESH_NAME
from ...shm import die_with_parent
from ..history.builds import Builds, builds_of
from ..history.checked_replay import Replay
from ..history.fold import begin, check_index
from ..history.fold_worker import FROM_LOG
from ..history.log_reader import History, open_history
from ..history.outputs import rejection_text
from ..history.steps import OK, Step, Steps, Via
from ..terminal.progress_bar import progress
from .checkpoints import Checkpoints
from .index_files import DATABASE, ENTRIES, ENTRY_HEADER, EXISTS
from .time_travel import TimeTravel
from .values import ABSENT, fingerprint, label_of, text_of

FIELD_BYTES_MAX = 1_024
ROWS_PER_COMMIT = 20_000
ROWS_PER_INSERT = 200
POLL_S = 0.25
IDLE_FACTOR = 10
"""Opening a log reads all of it, so the indexer sleeps this many times as long in between."""
EXIT_LOG_REWRITTEN = 4
REJECTED = Status.REJECTED.name
KINDS = {
    Via.TIMER: "timer",
    Via.SCHEDULE: "timer",
    Via.EFFECT: "effect",
    Via.RETURNED_POST: "effect",
    Via.INTERNAL: "internal",
}
"""Of the steps that are not commands."""

Actor = tuple[int, bytes]
Change = tuple[int, int, list[tuple[str, bytes | None]]]
"""An ordinal, the id of an actor in the index, and the new values of its fields."""


@define(eq=False)
class Indexer:
    """Turns entries into rows."""

    history: History
    builds: Builds
    work: Path
    copy: BinaryIO
    checkpoints: Checkpoints
    app_name: str | None = None
    machine: Replay = field(init=False)
    step: int = field(default=0, init=False)
    _known: dict[Actor, tuple[int, dict[str, bytes | None]]] = field(factory=dict, init=False)
    """Each actor's id in the index, and its fields as they were last recorded."""
    _field_names: dict[int, tuple[str, ...]] = field(factory=dict, init=False)
    _changed: set[Actor] = field(factory=set[Actor], init=False)
    _running: int = field(default=-1, init=False)
    _changes: list[Change] = field(factory=list[Change], init=False)
    _steps: Steps = field(init=False)
    _type_names: dict[int, str] = field(factory=dict[int, str], init=False)
    """The names under which the actors in `_known` are in the index."""
    _ids: dict[tuple[str, str], int] = field(factory=dict[tuple[str, str], int], init=False)
    _warning: str = field(default="", init=False)
    _rows: dict[str, list[tuple[Any, ...]]] = field(init=False)
    _since_checkpoint: int = field(default=0, init=False)
    _start: int | None = field(init=False)
    _start_ns: int = field(init=False)
    _last_term: int | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._rows = {name: [] for name in ("steps", "actors", "touches", "changes", "fields")}
        check_index(self.history, self.history.last)
        start = self.history.earliest or 0
        builds = self.builds
        self.machine = begin(self.history, builds.app, start, watch=self._before, load=builds.load)
        self._start, self._start_ns = self.history.earliest, max(1, self.machine.state.time_ns)
        self.machine.observe(changed=self._changed)
        self._steps = Steps(self.machine)
        self._record_all()
        self._add_changes(self._running)
        self._checkpoint()

    def catch_up(self, *, as_json: bool = False) -> None:
        """Index the entries that are new."""
        first, last = self.machine.state.index + 1, self.history.last
        with progress("indexing", last - first + 1, "entries", as_json=as_json) as advance:
            for entry, body in self.history.entries(first, last):
                self._index(entry, body)
                if self._since_checkpoint >= self.checkpoints.interval:
                    self._checkpoint()
                if len(self._rows["steps"]) >= ROWS_PER_COMMIT:
                    self._commit()
                    advance(entry.index - first)
        self._warning = self._warning or self.machine.warning()
        self._commit()

    def follow(self, history: History) -> bool:
        """Continue with a newer reading of the log; return False if it diverges.

        That happens when a later leader overwrote entries, compaction removed some, or an operator
        skipped a command. The index must not keep what the replica has forgotten, either.
        """
        index = self.machine.state.index
        terms = [entry.term for entry, _ in history.entries(index, index)]
        is_same = self._last_term is None or terms == [self._last_term]
        if not is_same or history.first > index + 1 or set(history.skips) - set(self.history.skips):
            return False
        is_expired = self._start_ns <= self.machine.state.forgetting.expired.time_ns
        if is_expired and history.earliest != self._start:
            return False
        self.history = history
        self.machine.extend(history)
        return True

    def _index(self, entry: EntryHeader, body: memoryview) -> None:
        machine, before = self.machine, self.machine.state
        self.copy.write(ENTRY_HEADER.pack(entry.index, entry.time_ns, entry.kind, len(body)))
        self.copy.write(body)
        self._last_term, self._running = entry.term, -1
        build, first_step = machine.build, self.step
        egress = machine.replay(entry, body)
        steps, note = self._steps.of(entry, body, egress), ""
        if steps and steps[0].via == Via.MIGRATION:  # Its changes are those of the upgrade.
            note = f"ran {steps.pop().name}"
            self._changed.clear()
        self._record_changed()
        self._changes.reverse()
        for step in steps:
            self._add_run(entry, step)
        assert not self._changes, f"entry {entry.index} has changed an actor outside of its steps"
        is_quarantine, is_converted = (
            entry.kind == EntryKind.QUARANTINE,
            machine.state is not before,
        )
        if is_quarantine or is_converted or machine.build != build:
            self._running = 0
            self._record_all()
            # New rules alone may also change actors: they drop what no snapshot can hold.
            if is_quarantine or is_converted or any(fields for _, _, fields in self._changes):
                name = machine.build.name if machine.build and machine.build != build else ""
                kind = "quarantine" if is_quarantine else "upgrade"
                self._add_step(
                    entry, 0, (kind, f"{kind} {name}".strip(), "", "", None, OK, b"", note)
                )
            self._changes.clear()
        self._since_checkpoint += 2 + self.step - first_step

    def _before(self, ordinal: int) -> None:
        """The machine is about to run this step, so the one before it is finished."""
        self._record_changed()
        self._running = ordinal

    def _record_changed(self) -> None:
        types = self.machine.app.actor_types
        for actor in self._changed:
            if not types[actor[0]].is_keyless:
                self._record(actor)
        if len(self._changed) >= OBSERVED_MAX:  # The machine has left out the rest.
            self._record_all(besides=self._changed)
        self._changed.clear()

    def _record_all(self, besides: Container[Actor] = ()) -> None:
        """Compare every actor. A renamed type's actors end under one name and begin under the other."""
        self._field_names.clear()
        types, actors = self.machine.app.actor_types, self.machine.state.actors
        names = {id: actor.name for id, actor in types.items()}
        for actor in [*self._known]:
            if names.get(actor[0]) != self._type_names[actor[0]]:
                id, last = self._known.pop(actor)
                self._changes.append((self._running, id, [(name, b"") for name in last]))
        self._type_names = names
        existing = (
            (id, key) for id in types if not types[id].is_keyless for key in actors.get(id, ())
        )
        for actor in dict.fromkeys((*self._known, *existing)):
            if actor not in besides:
                self._record(actor, only_if_changed=True)

    def _record(self, actor: Actor, only_if_changed: bool = False) -> None:
        """Note the fields of an actor that differ from what was last recorded."""
        type_id, key = actor
        instance = self.machine.state.actors[type_id].get(key)
        id, last = self._known.get(actor) or self._add_actor(actor)
        names = self._field_names.get(type_id) or self._add_fields(type_id)
        changed: list[tuple[str, bytes | None]] = []
        exists = b"" if instance is None else b"\xc3"
        if last.get(EXISTS, b"") != exists:
            changed.append((EXISTS, exists))
        for name in (*names, *last.keys() - {EXISTS, *names}) if only_if_changed else names:
            was, value = last.get(name, b""), getattr(instance, name, ABSENT)
            if was is not None or value is ABSENT:
                now = fingerprint(value)
                if now != was:
                    changed.append((name, now if len(now) <= FIELD_BYTES_MAX else None))
        last.update(changed)
        if changed or not only_if_changed or None in last.values():
            self._changes.append((self._running, id, changed))

    def _add_actor(self, actor: Actor) -> tuple[int, dict[str, bytes | None]]:
        app = self.machine.app
        name = app.actor_types[actor[0]].name, label_of(app.decode_key(*actor))
        id = self._ids.setdefault(name, len(self._ids) + 1)  # A rollback brings a name back.
        self._known[actor] = known = id, dict[str, bytes | None]()
        self._rows["actors"].append((id, *name))
        return known

    def _add_fields(self, type_id: int) -> tuple[str, ...]:
        actor = self.machine.app.actor_types[type_id]
        self._field_names[type_id] = names = tuple(
            attribute.name for attribute in attrs.fields(actor.cls)
        )
        self._rows["fields"] += [(actor.name, name) for name in names]
        return names

    def _add_run(self, entry: EntryHeader, step: Step) -> None:
        name = step.name or (f"message {step.message_id}" if step.message_id else "unknown command")
        outcome = step.reason if step.reply is None else step.reply[1]
        if step.rejection is not None:
            outcome = f"{step.reason} [{rejection_text(step.rejection)}]"
        if step.status == REJECTED and KINDS.get(step.via) in ("timer", "effect"):
            outcome = f"dropped: {outcome!s}"
        kind, actor = KINDS.get(step.via, "command"), step.actor or ""
        row = kind, name, actor, step.key_text, step.caller, step.status, step.body, outcome
        result = None if step.result is None else text_of(step.result)
        self._add_step(entry, step.ordinal, row, str(step.via), result)

    def _add_step(
        self,
        entry: EntryHeader,
        ordinal: int,
        row: tuple[object, ...],
        via: str | None = None,
        result: str | None = None,
    ) -> None:
        """`row` has the columns of `steps` from `kind` to `outcome`."""
        self.step += 1
        position = self.step, entry.index, ordinal, entry.time_ns
        self._rows["steps"].append((*position, *row, via, result))
        self._add_changes(ordinal)

    def _add_changes(self, ordinal: int) -> None:
        """Assign the changes of this ordinal, at the end of the list, to the last step."""
        changes, step = self._changes, self.step
        while changes and changes[-1][0] == ordinal:
            _, id, fields = changes.pop()
            self._rows["touches"].append((id, step))
            self._rows["changes"] += [(id, name, step, value) for name, value in fields]

    def _checkpoint(self) -> None:
        self._since_checkpoint = 0
        if self.step not in self.checkpoints.pids:
            self.copy.flush()
            skips, load = self.history.skips, self.builds.load
            travel = TimeTravel(self.machine, self.work, self.copy.tell(), skips, load)
            travel.app_name = self.app_name or self.history.identity.app
            self.checkpoints.add(self.step, travel.answer)
            self._commit()

    def _commit(self) -> None:
        """No connection stays open: SQLite's locks do not survive a fork."""
        self.copy.flush()
        with closing(sqlite3.connect(self.work / DATABASE, timeout=60)) as database, database:
            database.execute("pragma synchronous = off")
            database.execute("pragma cache_size = -65536")
            for table, rows in self._rows.items():
                _insert(database, table, rows)
                rows.clear()
            database.execute("delete from checkpoints")
            steps = [(step,) for step in self.checkpoints.pids]
            database.executemany("insert into checkpoints values (?)", steps)
            index, build = self.machine.state.index, self.machine.build
            metadata = {
                "first_entry": self.history.earliest or 0,
                "indexed_entry": index,
                "last_entry": self.history.last,
                "build": build.name if build else "",
                "warning": self._warning or self.machine.known_difference,
            }
            _write_metadata(database, metadata.items())


def _insert(database: sqlite3.Connection, table: str, rows: list[tuple[Any, ...]]) -> None:
    """Many rows for each statement, since running one costs more than storing a row."""
    for first in range(0, len(rows), ROWS_PER_INSERT):
        some = rows[first : first + ROWS_PER_INSERT]
        placeholders = ", ".join([f"({', '.join('?' * len(some[0]))})"] * len(some))
        values = [*chain.from_iterable(some)]
        database.execute(f"insert or ignore into {table} values {placeholders}", values)


def _write_metadata(database: sqlite3.Connection, metadata: Iterable[tuple[str, object]]) -> None:
    database.executemany("insert or replace into metadata values (?, ?)", metadata)


def _journal_signature(directory: Path) -> object:
    """Something that changes when the journal is written to."""
    try:
        return [(file.name, file.stat().st_mtime_ns) for file in (directory / "journal").iterdir()]
    except FileNotFoundError:
        return None


def _index_forever(directory: Path, work: Path, app: str | None, *, as_json: bool) -> int:
    while (directory / FRESH_NAME).exists() and not _journal_signature(directory):
        time.sleep(POLL_S)  # The replica has just been created.
    signature, history = _journal_signature(directory), open_history(directory)
    while history.last < 1:
        time.sleep(POLL_S)
        signature, history = _journal_signature(directory), open_history(directory)
    with (work / ENTRIES).open("ab") as copy:
        indexer = Indexer(history, builds_of(history, app), work, copy, Checkpoints(work), app)
        pause_s, is_settled = POLL_S, False
        while True:
            indexer.catch_up(as_json=as_json)
            time.sleep(pause_s)
            # Modification times are coarse, so the log is read once more after the last change.
            while (now := _journal_signature(directory)) == signature and is_settled:
                time.sleep(POLL_S)
            is_settled, signature, started_s = now == signature, now, time.process_time()
            if not indexer.follow(open_history(directory)):
                return EXIT_LOG_REWRITTEN
            pause_s = max(POLL_S, IDLE_FACTOR * (time.process_time() - started_s))


def main() -> int:
    """Index until the parent exits. A failure is recorded in the index, where the page finds it."""
    directory, work, app, parent, *flags = sys.argv[1:]
    die_with_parent(int(parent))
    gc.freeze()
    gc.set_threshold(1_000_000)  # Rows hold no cycles, and each collection would visit them.
    try:
        return _index_forever(
            Path(directory), Path(work), None if app == FROM_LOG else app, as_json="--json" in flags
        )
    except OperatorError as error:
        with closing(sqlite3.connect(Path(work) / DATABASE, timeout=60)) as database, database:
            _write_metadata(database, [("error", str(error))])
        return 1
    except KeyboardInterrupt:
        return 0


if __name__ == "__main__":
    sys.exit(main())
