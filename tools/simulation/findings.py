"""Announces a failing history of a simulation at once, and then shrinks it for a limited time.

A *history* is a random sequence of steps, such as commands, that `simulate` runs against an app.
*Shrinking* looks for a shorter and simpler history that fails in the same way.
"""

import sys
import time

from attrs import define

from ...actors.invariants import BrokenInvariant
from ...actors.protocol.plain_text import one_line
from ...actors.simulation import steps
from ...actors.simulation.steps import History, Setup
from ..terminal.plurals import counted
from ..terminal.progress_bar import ProgressBar
from .replayers import Nondeterminism, Replayers
lazy from ...actors.simulation.generation import Generator
lazy from ...actors.simulation.shrinking import shrink

SHRINKING_S = 15.0
"""The time limit for shrinking. If the search took longer than this, shrinking may take as long as
the search.
"""


class _OutOfTime(Exception):
    """Ends the shrinking."""


def announce(history: History, error: Exception) -> None:
    """Say on stderr what is broken."""
    cause = one_line(str(error).partition("\n")[0])
    print(
        f"simulate has found a bug: {cause}\n"
        f"Shrinking its {counted(len(history), 'step')}. Ctrl-C prints the shortest history so far.",
        file=sys.stderr,
        flush=True,
    )


@define
class Finding:
    """The smallest history so far that shows a bug, and what it raises."""

    history: History
    error: Exception
    search_s: float
    """How long the search took to find the bug."""

    def shrink(self, generator: Generator, replayers: Replayers | None) -> bool:
        """Shrink the history, and show the progress. Return False if the time has run out."""
        deadline_s = time.monotonic() + max(SHRINKING_S, self.search_s)
        progress, tries = ProgressBar("shrinking", 0, "tries"), 0

        def fails(candidate: History) -> bool:
            nonlocal tries
            if time.monotonic() > deadline_s:
                raise _OutOfTime
            tries += 1
            progress.what = f"shrinking, now {counted(len(self.history), 'step')}"
            progress.advance(tries)
            error = self._error_of(candidate, generator.setup, replayers)
            if error is None or _kind_of(error) != _kind_of(self.error):
                return False
            self.history, self.error = candidate, error
            return True

        try:
            shrink(self.history, fails, generator)
        except _OutOfTime:
            return False
        finally:
            progress.bar.remove()
        return True

    def _error_of(
        self, candidate: History, setup: Setup, replayers: Replayers | None
    ) -> Exception | None:
        """Run a history, and return its error, if any. The other processes replay it only if the
        bug is nondeterminism.
        """
        scenario, raised = steps.replay(candidate, setup)
        if raised is None and replayers and isinstance(self.error, Nondeterminism):
            difference = replayers.first_difference([scenario])
            if difference is None:
                return None
            _, nondeterminism = difference
            return nondeterminism
        return raised


def _kind_of(error: Exception) -> object:
    """Return what must stay the same while a history shrinks, so that it does not turn into another
    bug. Nondeterminism has two kinds: it depends on the hash seed, or it does not."""
    if isinstance(error, BrokenInvariant):
        return error.name
    if isinstance(error, Nondeterminism):
        return "hash seed" in str(error)
    return type(error), type(error.__cause__)
