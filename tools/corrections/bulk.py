"""Corrects many actors from a file, and applies each row at most once.

This is `leftfold set --from FILE`. Each row names an actor, and each of its *cells* gives a value
for one *location* in that actor: a field, or a path into a field. row_files.py and spools.py call
such a location a *place*.

`plan` reads the whole file, and asks the cluster what each row would change. So a mistake anywhere
in the file changes nothing. `apply` then sends a correction for each row, which takes effect only
if the row's locations still hold what the cluster saw during planning. In the same transaction, the
cluster records that the file is consumed up to that row (known_files.py). So wherever a run stops,
the next run goes on from there.

The file may be larger than memory, so its rows pass through two *spools*, which are temporary
files: `_read_rows` after parsing, and `_planned_rows` after the cluster has checked them. Planning
gives each cell an *outcome*, a `CellOutcome`. Cells that are not set, because their outcome is in
SKIPPED or their correction fails, are saved to a file for the operator (skipped_rows.py).
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import closing
from itertools import islice
from typing import Any
from zlib import crc32

import msgspec
from attrs import Factory, asdict, define, field

from ...actors.errors import Rejected
from ...actors.machine_state.streams import next_digest
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.operator_requests import (
    OUT_OF_TURN,
    Attribution,
    CellOutcome,
    Columns,
    Correct,
    DescribeColumns,
    PassRows,
    PreparedRow,
    PrepareRows,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import ActorFailed, NoSuchActor, Quarantined
from ...runtime.errors import OperatorError
from ...runtime.streams.recognition import Intent
from ..replicas.operator_client import OperatorClient
from ..terminal.progress_bar import progress
from .known_files import KnownFile
from .pacing import QUERY_ROWS_MAX, paced
from .row_files import Cell, RowFile
from .skipped_rows import SkippedRows
from .spools import Places, Spool

EXAMPLES_MAX = 3
"""The most examples that are shown for each outcome."""
PROBLEMS_MAX = 10
"""The most problems that are shown, among the mistakes in a file or the rows that have failed."""
ROW_BYTES_MAX = 56 * 1024
"""The size limit of a row, so that it fits in one request with its attribution."""
ADVANCE_EVERY = 1_000
"""The progress bar advances once in this many rows."""
SKIPPED = frozenset((CellOutcome.LEFT_ALONE, CellOutcome.NO_ACTOR))
"""The outcomes of cells whose location will not hold the value that the file gives."""
NO_CHANGES = msgspec.Raw(msgspec.msgpack.encode([]))
"""The encoded changes of a row that changes nothing."""

_Progress = tuple[str, str, str, int, int, int, int]
"""The fields of a `RowProgress`: the file's source name, the previous and the new position, the
row's checksum, the digest of all rows so far, and the numbers of rows passed and skipped. A plain
tuple is encoded alike, and made in a tenth of the time.
"""


class _ReadRow(msgspec.Struct, array_like=True, gc=False):
    """A row of the file, with the checksum of its key and its cells."""

    number: int
    """The row's line in a CSV file, or its position in a JSON file."""
    checksum: int
    values: msgspec.Raw
    """The key and the cells, as `PrepareRows` has them."""
    written: msgspec.Raw
    """The row as the file has it, in case it must be saved among the skipped rows."""


class _PlannedRow(msgspec.Struct, array_like=True, gc=False):
    """A row with what the cluster has said about it (a `PreparedRow`): the actor's encoded key, the
    changes to make, and the outcome of each cell."""

    row: _ReadRow
    key: bytes
    changes: msgspec.Raw
    """The row's encoded changes, which go back to the cluster as they are."""
    outcomes: list[CellOutcome]


_encode = msgspec.msgpack.Encoder().encode
_decode_values = msgspec.msgpack.Decoder(tuple[str, list[Cell]]).decode
_decode_read = msgspec.msgpack.Decoder(_ReadRow).decode
_decode_planned = msgspec.msgpack.Decoder(_PlannedRow).decode


@define
class BulkCorrection:
    """The correction of one class of actors from one file."""

    client: OperatorClient
    actor: str
    file: RowFile
    rows: int = 0
    rows_done_before: int = 0
    rows_skipped_before: int = 0
    """How many rows were skipped, among those that earlier runs have consumed."""
    planned: Counter[CellOutcome] = Factory(Counter[CellOutcome])
    """The number of values with each outcome, in the rows that earlier runs have not consumed."""
    examples: dict[CellOutcome, list[dict[str, Any]]] = Factory(
        lambda: {outcome: list[dict[str, Any]]() for outcome in CellOutcome}
    )
    values_set: int = 0
    values_failed: int = 0
    problems: list[str] = Factory(list[str])
    skipped: SkippedRows = Factory(lambda self: SkippedRows(self.file), takes_self=True)
    _known: KnownFile | None = None
    """What the cluster knows of the file. None before `plan`, and if the file has no rows."""
    _type_id: int = 0
    """The id of the class `actor`, which the cluster names during planning."""
    _read_rows: Spool = Factory(Spool)
    _planned_rows: Spool = Factory(Spool)
    _progress: _Progress = field(init=False)
    """The progress that the last request has carried."""

    def close(self) -> None:
        """Close the temporary files, and the file of skipped rows."""
        for each in (self._read_rows, self._planned_rows, self.skipped):
            each.close()

    @property
    def may_lack_zeros(self) -> bool:
        """Whether the keys that name no actor look as if a spreadsheet had taken them for numbers,
        and dropped their leading zeros.
        """
        keys = (example["key"] for example in self.examples[CellOutcome.NO_ACTOR])
        return not self.file.is_json and any(re.fullmatch(r"[1-9]\d*", key) for key in keys)

    # Planning

    def plan(self, *, overwrites: bool = False, intent: Intent = Intent()) -> None:  # noqa: B008
        """Find out what the rows would change. Raises OperatorError if any has a mistake."""
        self._read()
        if not self.rows:
            return
        # The cluster recognizes a file that it has seen before by the checksums of its rows.
        checksums = ((str(row.number), row.checksum) for row in map(_decode_read, self._read_rows))
        known = KnownFile.find(
            self.client, self.file.path, self.actor, checksums, self.rows, intent
        )
        self._known = known
        self.rows_done_before = known.progress.taken
        self.rows_skipped_before = known.progress.set_aside
        with closing(Places()) as locations:
            self._check_rows(locations, overwrites)
            for location, first_row, last_row in locations.repeated(
                self._planned_locations(), PROBLEMS_MAX
            ):
                self._note_problem(
                    last_row, f"{location} of this actor is given twice, here and at {first_row}"
                )
        if self.problems:
            raise OperatorError("\n".join(["Nothing was changed.", *self.problems]))

    def _read(self) -> None:
        """Parse the whole file into `_read_rows`."""
        # The class seeds each checksum, so the same rows count as another file for another class.
        seed, text = crc32(self.actor.encode()), self.file.text
        with progress("reading", text.size(), "bytes") as advance:
            for number, key, cells, written in self.file.rows(self._describe):
                values = _encode((key, cells))
                if len(values) > ROW_BYTES_MAX:
                    raise self._too_large(number)
                row = number, crc32(values, seed), msgspec.Raw(values), written  # A `_ReadRow`.
                self._read_rows.add(_encode(row))
                self.rows += 1
                if self.rows % ADVANCE_EVERY == 0:
                    advance(text.position())

    def _describe(self, places: list[str]) -> Columns:
        return self.client.prepare(DescribeColumns(self.actor, places))

    def _check_rows(self, locations: Places, overwrites: bool) -> None:
        """Have the cluster plan the rows that no earlier run has consumed. This fills
        `_planned_rows`, and notes the rows' mistakes in `problems`."""
        mistakes: dict[str, list[int]] = {}  # The numbers of the rows, by the error that they have.
        checked = self.rows_done_before
        rows = map(_decode_read, islice(self._read_rows, checked, None))
        with progress("checking", self.rows, "rows") as advance:
            for batch in paced(rows, lambda row: len(row.values), limit=QUERY_ROWS_MAX):
                self._check_batch(batch, locations, mistakes, overwrites)
                checked += len(batch)
                advance(checked)
                if sum(map(len, mistakes.values())) >= PROBLEMS_MAX:
                    break
        for mistake, (first, *later) in mistakes.items():
            self._note_problem(first, mistake, is_repeated=bool(later))

    def _check_batch(
        self,
        batch: list[_ReadRow],
        locations: Places,
        mistakes: dict[str, list[int]],
        overwrites: bool,
    ) -> None:
        """Plan each row, or add its number to the rows that have the same mistake."""
        values = [_decode_values(row.values) for row in batch]
        prepared_rows = self._prepare(values, overwrites)
        all_outcomes: list[CellOutcome] = []
        batch_locations: list[tuple[bytes, str]] = []
        for row, (key_text, cells), prepared in zip(batch, values, prepared_rows, strict=True):
            key, changes, outcomes, error = prepared
            if error:
                mistakes.setdefault(error, []).append(row.number)
                continue
            encoded_changes = _encode(changes)
            if len(key) + len(encoded_changes) > ROW_BYTES_MAX:
                raise self._too_large(row.number)
            planned = row, key, msgspec.Raw(encoded_changes), outcomes  # A `_PlannedRow`.
            self._planned_rows.add(_encode(planned))
            all_outcomes += outcomes
            for location, _, _ in cells:
                batch_locations.append((key, location))
            if (
                CellOutcome.NO_ACTOR in outcomes
                and len(self.examples[CellOutcome.NO_ACTOR]) < EXAMPLES_MAX
            ):
                self.examples[CellOutcome.NO_ACTOR].append({"key": key_text})
        self.planned.update(all_outcomes)
        locations.add(batch_locations)

    def _prepare(self, rows: list[Any], overwrites: bool) -> list[PreparedRow]:
        """Ask the cluster what these rows, each (key, cells), would change. Keep a few examples."""
        answer = self.client.prepare(PrepareRows(self.actor, rows, self.file.is_json, overwrites))
        self._type_id = answer.type_id
        for position, outcome, change in answer.examples:
            if len(self.examples[outcome]) < EXAMPLES_MAX:
                key, _ = rows[position]
                self.examples[outcome].append({"key": key} | asdict(change))
        return answer.rows

    def _planned_locations(self) -> Iterator[tuple[bytes, str, int]]:
        """Yield the actor's key, the location and the row's number, for each planned cell."""
        for planned in map(_decode_planned, self._planned_rows):
            _, cells = _decode_values(planned.row.values)
            for location, _, _ in cells:
                yield planned.key, location, planned.row.number

    def _too_large(self, number: int) -> OperatorError:
        return OperatorError(
            f"{self.file.where(number)} has more than {ROW_BYTES_MAX // 1024} KiB, so nothing "
            "was changed. Give each item of a dict a row, with a column such as `holds[item_key]`."
        )

    # Applying

    def apply(self, why: Attribution) -> None:
        """Make the planned changes. A row that fails does not stop the others. Raises ClientError if
        the cluster cannot take them."""
        if self._known is None:
            return
        if not self.planned[CellOutcome.SET] and any(self.planned[each] for each in SKIPPED):
            # Nothing would be set, and some rows are skipped. The cluster is not told that the file
            # was consumed, so the same file can be tried again with other options.
            for planned in map(_decode_planned, self._planned_rows):
                self._skip(planned, SKIPPED)
            return
        before = self._known.progress
        digest = before.origin.digest if before.origin else 0
        position = before.position
        source = self._known.claim(self.client)
        # Begin where the earlier runs have stopped. `_send` reads only the source, the new position
        # and the digest from this.
        self._progress = source, position, position, 0, digest, 0, 0
        encoded_why = msgspec.Raw(_encode(why))
        with progress("setting", self.planned[CellOutcome.SET], "values") as advance:
            for encoded in paced(self._planned_rows, len):
                self._send([*map(_decode_planned, encoded)], encoded_why)
                advance(self.values_set + self.values_failed)

    def _send(self, batch: list[_PlannedRow], why: Any) -> None:
        """Send the corrections of a batch. `why` is an encoded `Attribution`.

        Each request moves the cluster's position in the file, from that of the previous request to
        its own row. So the cluster can refuse a request that is out of turn.

        A row without changes needs no request of its own, since the next request moves the position
        past it. Only the batch's last row has no next request, and then gets a `PassRows`. Skipped
        rows are saved to their file before the position moves, so no crash can hide one.
        """
        source, _, previous_position, _, digest, _, _ = self._progress
        commands: list[tuple[bytes, Correct | PassRows]] = []
        sent: list[_PlannedRow] = []  # The row of each of the `commands`.
        # These count the rows since the last request.
        rows = skipped = 0
        for planned in batch:
            row = planned.row
            digest = next_digest(digest, row.checksum)
            rows += 1
            has_skipped_cell = not SKIPPED.isdisjoint(planned.outcomes)
            if has_skipped_cell:
                self._skip(planned, SKIPPED)
                skipped += 1
            has_changes = planned.changes != NO_CHANGES
            if not has_changes and planned is not batch[-1]:
                continue
            position = str(row.number)
            row_progress: Any = (
                source,
                previous_position,
                position,
                row.checksum,
                digest,
                rows,
                skipped,
            )
            if has_changes:
                changes: Any = planned.changes
                request = Correct(why, changes, planned.key, self._type_id, row_progress)
            else:
                request = PassRows(row_progress)
            commands.append((NO_KEY, request))
            sent.append(planned)
            self._progress = row_progress
            previous_position = position
            rows = skipped = 0
        self._settle(sent, self.client.ask_many(commands))

    def _settle(self, sent: list[_PlannedRow], replies: Sequence[object]) -> None:
        """Note the replies, and raise the first error that is not about its own row."""
        errors: list[Exception] = []
        for planned, reply in zip(sent, replies, strict=True):
            value_count = planned.outcomes.count(CellOutcome.SET)
            if not isinstance(reply, Exception):
                self.values_set += value_count
            elif isinstance(reply, Rejected) and reply.reason == OUT_OF_TURN:
                errors.append(OperatorError("Another run is applying this file."))
            elif isinstance(reply, Rejected | ActorFailed | NoSuchActor | Quarantined):
                self.values_failed += value_count
                self._note_problem(planned.row.number, str(reply))
                self._skip(planned, {CellOutcome.SET})
            else:
                errors.append(reply)
        if errors:
            raise errors[0]

    def _skip(self, planned: _PlannedRow, outcomes_to_save: AbstractSet[CellOutcome]) -> None:
        """Save the row's cells that have one of these outcomes, if there are any."""
        row, outcomes = planned.row, planned.outcomes
        done_cells = [at for at, outcome in enumerate(outcomes) if outcome not in outcomes_to_save]
        if len(done_cells) < len(outcomes):
            self.skipped.add(row.number, msgspec.msgpack.decode(row.written), done_cells)

    def _note_problem(self, number: int, problem: str, *, is_repeated: bool = False) -> None:
        where = self.file.where(number) + (" and others" if is_repeated else "")
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(one_line(f"{where}: {problem.rstrip('.')}."))
