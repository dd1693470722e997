"""What metrics, operators and tools learn about a machine's executions.

None of it is replicated. It outlives executors, so no count restarts and no tool is detached when
the build changes.
"""

from collections.abc import Callable
from typing import Any

from ... import _native
from ...protocol.rules import Rules
from ...protocol.slot_layout import HANDLER_WORDS
from ..failures import Failures
from .activities import Activity
from .witness import Witness

Watch = Callable[[int], None]


class Observers:
    """The observers of one machine. The methods of `Machine` that attach them say what each is
    told."""

    def __init__(
        self,
        metrics: memoryview | None,
        position: memoryview,
        watch: Watch | None,
        reason_bytes_max: int,
    ) -> None:
        self.metrics = _whole_rows(metrics)
        """The rows of the stopwatch."""
        self.stopwatch = _native.Stopwatch(self.metrics, position)
        self.failures = Failures(reason_bytes_max)
        self.drops = Failures(reason_bytes_max)
        """The timers, results and returned posts whose methods have raised `Rejected`."""
        self.witness = Witness()
        self.reads: set[Any] | None = None
        self.changed: set[Any] | None = None
        self.on_change: Callable[[], None] | None = None
        self.memory_percent: Callable[[], int] = lambda: 0
        self._watch = watch

    @property
    def has_witness(self) -> bool:
        """Whether a tool takes notes. The witness of a replica ignores everything."""
        return type(self.witness) is not Witness

    @property
    def has_command_witness(self) -> bool:
        """Whether that tool wants to hear of each command inside a system request. If not, imports
        stay on the fast path."""
        return type(self.witness).command is not Witness.command

    def watch_under(self, rules: Rules) -> Watch | None:
        """What to call before each execution, which keeps it off the fast path."""
        on_change = self.on_change
        if on_change is None or rules.transactions:
            return self._watch
        # Older rules have no commits, so an execution ends where the next begins.
        return lambda _: on_change()


def _whole_rows(words: memoryview | None) -> memoryview | None:
    """Return the memory as whole rows, or None if it has too few. Programs for 0.6.0 or earlier
    size this memory for shorter rows, and for no activities."""
    if words is None or (rows := len(words) // HANDLER_WORDS) <= len(Activity):
        return None
    return words[: rows * HANDLER_WORDS]
