"""What a replica has measured about each member, as rows of 64-bit integers (*words*) in the
metrics of the consensus process, where the tools read them."""

from collections.abc import Sequence

from attrs import astuple, fields, frozen

ROWS_MAX = 32
"""Further members are left out."""


@frozen
class MemberRow:
    """One member, which may be the replica itself. A time of 0 is unknown."""

    id: int
    is_linked: bool
    round_trip_ns: int
    sync_ns: int


ROW_WORDS = len(fields(MemberRow))


def write_rows(words: memoryview, rows: Sequence[MemberRow]) -> None:
    """Replace the published rows. An id of 0 ends them."""
    values = [int(value) for row in rows for value in astuple(row)]
    for at, value in enumerate([*values, 0][: len(words)]):
        words[at] = value


def read_rows(words: Sequence[int]) -> list[MemberRow]:
    """Return the published rows."""
    rows: list[MemberRow] = []
    for at in range(0, len(words), ROW_WORDS):
        id, is_linked, round_trip_ns, sync_ns = words[at : at + ROW_WORDS]
        if not id:
            break
        rows.append(MemberRow(id, bool(is_linked), round_trip_ns, sync_ns))
    return rows
