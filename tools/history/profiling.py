"""Replays the log to a position, and runs the command at that position under cProfile.

The other commands of its entry stay out of the profile. A lookup, which searches the actors of a
class, spends its time in C, where the profiler sees no details. So each lookup that examines many
actors, a *scan*, is also listed, with its line and a remedy.
"""

import cProfile
import inspect
import pstats
import re
from pathlib import Path
from typing import Any

from attrs import asdict, define, evolve, field

from ...actors.indexes.scans import SCANS
from ...actors.machine.failures import OWN_FOLDER
from ...actors.protocol.file_paths import file_name
from ...actors.protocol.slot_layout import EntryKind
from ...runtime.errors import OperatorError
from .builds import Builds
from .checked_replay import Replay
from .fold import advance_to, begin, entries_between
from .log_reader import History
from .steps import Step, Steps

FUNCTIONS_SHOWN = 15
TIME_PER_EXAMINED_MAX_S = 0.0005
"""Examining an actor takes microseconds. If a call takes longer than this for each actor that a
scan has examined, the scan is not the cause."""
LIBRARY = re.compile(rf"{re.escape(OWN_FOLDER)}(?!examples)")
"""The files of leftfold's `actors` package. The example apps there count as apps."""
MACHINERY = re.compile(
    rf"{re.escape(OWN_FOLDER)}machine|{re.escape(str(Path(__file__).parent))}"
    r"|.*_lsprof|.*_native\.(CommandLoop|Transaction)"
)
"""The functions that only lead to the handler, which would fill the top of every profile."""


@define
class Scan:
    """The large lookups of one line of the app."""

    actor: str
    place: str
    advice: str
    lookups: int = 0
    examined: int = 0

    def in_call_of(self, total_s: float) -> Scan:
        """Return this scan, with its remedy only if the scan can matter in a call that took
        `total_s`."""
        if total_s <= self.examined * TIME_PER_EXAMINED_MAX_S:
            return self
        return evolve(self, advice="too few to explain the time")

    def __str__(self) -> str:
        lookups = "a lookup" if self.lookups == 1 else f"{self.lookups:,} lookups"
        examined = f"examined {self.examined:,} actors of {self.actor}"
        return f"{lookups} at {self.place} {examined}: {self.advice}"


@define(eq=False)
class CommandProfile:
    """The profile of one position, or of a whole entry if `ordinal` is None."""

    index: int
    ordinal: int | None
    _profiler: cProfile.Profile = field(factory=cProfile.Profile, init=False)
    _scans: dict[tuple[str, str], Scan] = field(factory=dict[tuple[str, str], Scan], init=False)
    _guards: set[tuple[str, int, str]] = field(factory=set[tuple[str, int, str]], init=False)
    """The file, line and name of each `allow=` function."""
    _is_in_entry: bool = field(default=False, init=False)
    _is_on: bool = field(default=False, init=False)

    def run(self, history: History, builds: Builds) -> tuple[Replay, list[Step]]:
        """Replay through the position with the profiler. Return the machine, and the steps of the
        position's entry."""
        machine = begin(history, builds.app, self.index - 1, watch=self._before, load=builds.load)
        advance_to(machine, history, self.index - 1)
        ((entry, body),) = entries_between(history, self.index, self.index, self.ordinal)
        witness = Steps(machine)
        self._is_in_entry = True
        if entry.kind not in (EntryKind.COMMANDS, EntryKind.TIME):
            self._before(0)  # A release converts the state before any step runs.
        try:
            outputs = machine.replay(entry, body)
        finally:
            self._switch(is_on=False)
        for route in machine.app.commands.values():
            if route.guard and (code := getattr(route.guard.allow, "__code__", None)):
                self._guards.add((code.co_filename, code.co_firstlineno, code.co_name))
        return machine, witness.of(entry, body, outputs)

    @property
    def is_empty(self) -> bool:
        """Whether nothing has run at the position."""
        return not self._profiler.getstats()

    def _before(self, ordinal: int) -> None:
        """Turn the profiler on or off, just before the command with this ordinal runs."""
        if self._is_in_entry:
            self._switch(is_on=self.ordinal in (None, ordinal))

    def _switch(self, *, is_on: bool) -> None:
        if is_on != self._is_on:
            self._is_on = is_on
            SCANS.report_to(self._note_scan if is_on else None)
            if is_on:
                self._profiler.enable()
            else:
                self._profiler.disable()

    def _note_scan(self, actor: str, examined: int, advice: str) -> None:
        location = _line_of_the_app()
        scan = self._scans.setdefault((actor, location), Scan(actor, location, advice))
        scan.lookups += 1
        scan.examined += examined

    def as_json(self) -> dict[str, Any]:
        """Return the total time, the scans and the functions. Both lists begin with the most
        expensive item."""
        # pstats gives a built-in function the line 0, and describes it only by its name.
        stats: Any = pstats.Stats(self._profiler)
        functions = [
            {
                "function": f"{name} ({file_name(file)}:{line})" if line else name,
                "is_guard": (file, line, name) in self._guards,
                "calls": calls,
                "own_s": own_s,
                "total_s": total_s,
            }
            for (file, line, name), (_, calls, own_s, total_s, _) in stats.stats.items()
            if not MACHINERY.match(file if line else name)
        ]
        return {
            "total_s": stats.total_tt,
            "scans": [asdict(scan) for scan in self._largest_scans(stats.total_tt)],
            "functions": sorted(functions, key=lambda row: row["total_s"], reverse=True),
        }

    def _largest_scans(self, total_s: float) -> list[Scan]:
        scans = (scan.in_call_of(total_s) for scan in self._scans.values())
        return sorted(scans, key=lambda scan: -scan.examined)

    def show(self) -> None:
        """Print the profile below the lines of `leftfold replay`."""
        profile = self.as_json()
        print(f"profile         {profile['total_s'] * 1e3:,.1f} ms, with the profiler's overhead")
        for scan in self._largest_scans(profile["total_s"]):
            print(f"scan            {scan}")
        print(f"\n{'total ms':>10}{'own ms':>10}{'calls':>11}  function")
        for row in profile["functions"][:FUNCTIONS_SHOWN]:
            times = f"{row['total_s'] * 1e3:10,.2f}{row['own_s'] * 1e3:10,.2f}"
            label = ", an allow= guard" if row["is_guard"] else ""
            print(f"{times}{row['calls']:11,}  {row['function']}{label}")

    def save(self, path: Path) -> None:
        """Write the file that `pstats` reads."""
        try:
            self._profiler.dump_stats(path)
        except OSError as error:
            raise OperatorError(f"Cannot write the profile to {path}: {error.strerror}.") from None


def _line_of_the_app() -> str:
    """Return the file and line of the innermost caller that is not a part of leftfold."""
    frame = inspect.currentframe()
    while frame is not None:
        file = frame.f_code.co_filename
        if file != __file__ and not LIBRARY.match(file):
            return f"{file_name(file)}:{frame.f_lineno}"
        frame = frame.f_back
    raise AssertionError("the stack begins outside of the machine")
