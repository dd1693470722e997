"""Describes all that a replayed command has led to, for a comparison of two builds."""

from attrs import define, field

from ....actors.machine.recording.witness import Position
from ....actors.protocol.slot_layout import Status
from ..decoding import Line
from ..later_work import LaterWork
from ..outputs import outputs_of


@define(eq=False)
class Outcomes(LaterWork):
    """Also learns why an imported command has failed, since the importer's own reply is OK."""

    _index: int = field(default=0, init=False)
    _reasons: dict[Position, str] = field(factory=dict[Position, str], init=False)
    """The reasons in the latest entry with a failure."""

    def failed(self, position: Position, status: Status, reason: object) -> None:
        """An import gives its reason as text."""
        if position[0] != self._index:
            self._index, self._reasons = position[0], {}
        if isinstance(reason, str):
            self._reasons.setdefault(position, reason)

    def outputs(self, command: Line, slots: list[memoryview]) -> list[Line]:
        """One line for each slot of a command in the last entry."""
        outputs = outputs_of(command, slots, self.machine.app, self.renamed)
        reason = self._reasons.get((command["index"], command["ordinal"]))
        if "imported" in command and reason is not None:
            outputs[-1] = {"status": "NOT_IMPORTED", "reason": reason}
        return outputs
