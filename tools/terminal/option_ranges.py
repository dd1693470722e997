"""The valid ranges of numeric options. They are checked before a command does anything.

A number outside the range, or NaN, is rejected with a message that gives the range.
"""

from typing import Annotated, Any

from attrs import frozen
from cyclopts import Parameter

DAY_S = 86_400.0


@frozen
class Range:
    """A range from `minimum` to `maximum`, inclusive."""

    minimum: float
    maximum: float
    allows_zero: bool = False
    """Whether 0 is valid too, to switch the setting off."""

    def __call__(self, kind: Any, value: float | None) -> None:
        if value == 0 and self.allows_zero:
            return
        if value is not None and not self.minimum <= value <= self.maximum:
            raise ValueError(
                f"Allowed: {_format_bound(self.minimum)} to {_format_bound(self.maximum)}."
            )


def _format_bound(value: float) -> str:
    return f"{value:.0f}" if value == int(value) else f"{value:g}"


def between(minimum: float, maximum: float) -> Parameter:
    """Declare an option's range, as in `Annotated[int, between(1, 9)]`."""
    return Parameter(validator=Range(minimum, maximum))


REPLICA_ID_MAX = 2**32 - 1

PID_MAX = 4_194_304
SEED_MAX = REQUEST_MAX = 2**63 - 1

Pid = Annotated[int | None, between(1, PID_MAX), Parameter(show=False)]
ReplicaId = Annotated[int, between(1, REPLICA_ID_MAX)]
Processes = Annotated[int, between(1, 64)]
Port = Annotated[int, between(0, 65_535)]
Seconds = Annotated[float, between(0, DAY_S)]
ElectionMs = Annotated[int, Parameter(validator=Range(60, 60_000, allows_zero=True))]
Priority = Annotated[int, between(0, 1_000)]
