"""The extreme values of each scalar type, which some simulated histories send in place of ordinary
ones.

The list has only values that a real client could get past the checks of its message. So NaN and the
infinities are among them only for a field that is `Unbounded`, and a Decimal has no more digits
than the web server accepts.
"""

import math
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ..access.web_options import Unbounded

HISTORY_PERIOD = 5
"""One history in this many has extreme values."""
SHARE = 0.25
"""The share of extreme values in the commands of a history that has any."""

EDGES: dict[type, Sequence[Any]] = {
    int: (-(2**63), -(10**30), 2**63 - 1, 10**30),
    float: (-0.0, 5e-324, 1e16, sys.float_info.max, -sys.float_info.max),
    Decimal: [*map(Decimal, ("-0", "1E-30", "1E+30", "-1E+30", "0." + "3" * 40, "9" * 100))],
    str: ("", "\0", "\n", "ß", "\U0010ffff"),
    bytes: (b"", b"\0", b"\xff" * 300),
    UUID: (UUID(int=0), UUID(int=2**128 - 1)),
    datetime: (datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)),
    date: (date.min, date.max, date(2024, 2, 29)),
    time: (time.min, time.max),
    timedelta: (timedelta.min, timedelta.max, timedelta.resolution, -timedelta.resolution),
}
NOT_FINITE: dict[type, Sequence[Any]] = {
    float: (math.nan, math.inf, -math.inf),
    Decimal: [*map(Decimal, ("NaN", "Infinity", "-Infinity"))],
}


def edges_of(cls: type, notes: Sequence[object], tests: Mapping[str, Any]) -> list[Any]:
    """Return the extreme values of a type with this metadata, and the largest value that its
    constraints (`tests`) allow. The machine refuses any value that violates a constraint."""
    edges = [*EDGES[cls]]
    if any(note is Unbounded for note in notes):
        edges += NOT_FINITE.get(cls, ())
    if cls is Decimal and (digits := tests.get("max_digits")):
        edges.append(Decimal((0, (9,) * digits, -tests.get("decimal_places", 0))))
    if cls in (str, bytes) and (length := tests.get("max_length", math.inf)) <= 10_000:
        edges.append(("é" if cls is str else b"\xff") * int(length))
    return edges
