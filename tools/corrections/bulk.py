"""Corrects many actors from a file, in two passes.

The first only asks, so a mistake anywhere in the file changes nothing. The second sends an ordinary
correction for each row, which takes effect only if its places still hold what the first pass saw.

The cluster remembers nothing between runs, and a value that was set may return to its default. So
the fate of each row is tracked here: wherever a run stops, no row that may have been applied counts
as left over (leftovers.py).
"""

import re
from collections import Counter
from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

import msgspec
from attrs import Factory, asdict, define

from ...actors.errors import Rejected
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.operator_requests import (
    Attribution,
    CellOutcome,
    Change,
    Correct,
    PreparedRow,
    PrepareRows,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import ActorFailed, ClientError, NoSuchActor, Quarantined
from ...runtime.client.outcomes import outcomes_of
from ...runtime.errors import OperatorError
from ..replicas.operator_client import OperatorClient
from ..terminal.progress_bar import progress
from .pacing import paced
from .row_files import Row, RowFile

EXAMPLES_MAX = 3
"""For each outcome."""
PROBLEMS_MAX = 10
"""Of the mistakes in a file, or of the rows that have failed."""
ROW_BYTES_MAX = 56 * 1024
"""With its attribution, it fits in one request."""


class Fate(Enum):
    """What has become of a row with values to set."""

    NOT_APPLIED = auto()
    UNKNOWN = auto()
    APPLIED = auto()


class _Correction(NamedTuple):
    """What is left to do for one row."""

    number: int
    key: bytes
    changes: list[Change]
    values: int
    skipped: list[int]
    """The positions of the cells that are not to be set."""


_decode_correction = msgspec.msgpack.Decoder(_Correction).decode


@define
class BulkCorrection:
    """The correction of one class of actors from one file."""

    client: OperatorClient
    actor: str
    file: RowFile
    rows: int = 0
    planned: Counter[CellOutcome] = Factory(Counter[CellOutcome])
    """The number of values with each outcome, according to the first pass."""
    examples: dict[CellOutcome, list[dict[str, Any]]] = Factory(
        lambda: {outcome: list[dict[str, Any]]() for outcome in CellOutcome}
    )
    values_set: int = 0
    values_failed: int = 0
    problems: list[str] = Factory(list[str])
    _type_id: int = 0
    _corrections: list[bytes] = Factory(list[bytes])
    """Encoded, which takes a fraction of the memory."""
    _fates: list[Fate] = Factory(list[Fate])
    """Of the corrections that may have been sent."""

    def plan(self, *, overwrites: bool) -> None:
        """Find out what the rows would change. Raises OperatorError if any has a mistake."""
        first_rows: dict[str, dict[bytes, int]] = {}
        mistakes: dict[str, list[int]] = {}
        with progress("checking", self.file.text.count("\n"), "rows") as advance:
            for batch in paced(self.file.rows(), self._row_bytes):
                for row, prepared in zip(batch, self._prepare(batch, overwrites), strict=True):
                    if mistake := prepared.error or _repetition(row, prepared.key, first_rows):
                        mistakes.setdefault(mistake, []).append(row.number)
                    else:
                        self._add(row, prepared)
                advance(self.rows)
                if sum(map(len, mistakes.values())) >= PROBLEMS_MAX:
                    break
        for mistake, (first, *later) in mistakes.items():
            self._note_problem(first, mistake, is_repeated=bool(later))
        if self.problems:
            raise OperatorError("\n".join(["Nothing was changed.", *self.problems]))

    def apply(self, why: Attribution, should_stop: Callable[[], bool] = lambda: False) -> None:
        """Make the planned changes, and ask `should_stop` before each batch. A row that fails does
        not stop the others. Raises ClientError if the cluster cannot take them."""
        with progress("setting", self.planned[CellOutcome.SET], "values") as advance:
            for encoded in paced(self._corrections, len):
                if should_stop():
                    return
                self._send([*map(_decode_correction, encoded)], why)
                advance(self.values_set + self.values_failed)

    def rows_that_are(self, fate: Fate) -> dict[int, list[int]]:
        """The numbers of the rows with this fate, each with the positions of the cells that were
        not to be set."""
        fates = self._fates + [Fate.NOT_APPLIED] * (len(self._corrections) - len(self._fates))
        found = (each for each, its in zip(self._corrections, fates, strict=True) if its is fate)
        return {each.number: each.skipped for each in map(_decode_correction, found)}

    @property
    def may_lack_zeros(self) -> bool:
        """Whether keys that name no actor look as if a spreadsheet had made numbers of them."""
        keys = (example["key"] for example in self.examples[CellOutcome.NO_ACTOR])
        return not self.file.is_json and any(re.fullmatch(r"[1-9]\d*", key) for key in keys)

    def _send(self, batch: list[_Correction], why: Attribution) -> None:
        first = len(self._fates)
        commands = [(NO_KEY, Correct(why, each.changes, each.key, self._type_id)) for each in batch]
        self._fates += [Fate.UNKNOWN] * len(batch)
        try:
            replies = self.client.ask_many(commands)
        except BaseException as interruption:
            self._settle(first, batch, outcomes_of(interruption))
            raise
        if error := self._settle(first, batch, replies):
            raise error

    def _settle(
        self, first: int, batch: list[_Correction], replies: Sequence[object]
    ) -> Exception | None:
        """Note the replies. Returns the first error that is not about its own row, if any."""
        errors: list[Exception] = []
        for at, (correction, reply) in enumerate(zip(batch, replies, strict=False), first):
            is_applied = reply.applied if isinstance(reply, ClientError) else None
            if isinstance(reply, Rejected | ActorFailed | NoSuchActor | Quarantined):
                self._fates[at] = Fate.NOT_APPLIED
                self.values_failed += correction.values
                self._note_problem(correction.number, str(reply))
            elif is_applied or not isinstance(reply, Exception):
                self._fates[at] = Fate.APPLIED
                self.values_set += correction.values
            else:
                self._fates[at] = Fate.UNKNOWN if is_applied is None else Fate.NOT_APPLIED
                errors.append(reply)
        return errors[0] if errors else None

    def _prepare(self, batch: list[Row], overwrites: bool) -> list[PreparedRow]:
        rows = [(row.key, row.cells) for row in batch]
        answer = self.client.prepare(PrepareRows(self.actor, rows, self.file.is_json, overwrites))
        self._type_id = answer.type_id
        for position, outcome, change in answer.examples:
            self._note_example(outcome, {"key": batch[position].key} | asdict(change))
        return answer.rows

    def _add(self, row: Row, prepared: PreparedRow) -> None:
        self.rows += 1
        for outcome in prepared.outcomes:
            self.planned[outcome] += 1
        if CellOutcome.NO_ACTOR in prepared.outcomes:
            self._note_example(CellOutcome.NO_ACTOR, {"key": row.key})
        elif values := prepared.outcomes.count(CellOutcome.SET):
            outcomes = enumerate(prepared.outcomes)
            skipped = [at for at, outcome in outcomes if outcome is not CellOutcome.SET]
            correction = _Correction(row.number, prepared.key, prepared.changes, values, skipped)
            self._corrections.append(self._encoded(row.number, correction))

    def _row_bytes(self, row: Row) -> int:
        return len(self._encoded(row.number, row))

    def _encoded(self, number: int, row: Row | _Correction) -> bytes:
        encoded = msgspec.msgpack.encode(row)
        if len(encoded) > ROW_BYTES_MAX:
            raise OperatorError(
                f"{self.file.where(number)} has more than {ROW_BYTES_MAX // 1024} KiB, so nothing "
                "was changed. Give each item of a dict a row, with a column such as `holds[item_key]`."
            )
        return encoded

    def _note_example(self, outcome: CellOutcome, example: dict[str, Any]) -> None:
        if len(self.examples[outcome]) < EXAMPLES_MAX:
            self.examples[outcome].append(example)

    def _note_problem(self, number: int, problem: str, *, is_repeated: bool = False) -> None:
        where = self.file.where(number) + (" and others" if is_repeated else "")
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(one_line(f"{where}: {problem.rstrip('.')}."))


def _repetition(row: Row, key: bytes, first_rows: dict[str, dict[bytes, int]]) -> str:
    """Note the row of each place and key, and describe one that an earlier row has set."""
    for cell in row.cells:
        first = first_rows.setdefault(cell.place, {}).setdefault(key, row.number)
        if first != row.number:
            return f"{cell.place} of {row.key} is given twice, here and at {first}"
    return ""
