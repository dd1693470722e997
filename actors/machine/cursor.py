"""Where the machine is within an entry, and what that entry has output so far.

An upgrade replaces the executor in the middle of an entry, so the cursor outlives executors. The
machine, the executor and command_loop.c all use the same one.
"""

from .. import _native


class Cursor:
    """The machine's position in the log."""

    def __init__(self, position: memoryview | None) -> None:
        self.position = memoryview(bytearray(24)).cast("Q") if position is None else position
        """Three words that name what runs: index, ordinal and message id. Another process may read
        them."""
        self.slots = _native.Slots()
        """The outputs of the entry."""
        self.skips: set[tuple[int, int]] = set()
        """The index and the ordinal of each execution that an operator has had skipped. Only the
        application's method is left out: the sender would repeat a request without an answer."""

    def leave_commands(self) -> None:
        """Note that no command runs, so that none is blamed if this process ends."""
        self.position[1] = self.position[2] = 0
