"""Checks the App's invariants in the forked child that writes a regular snapshot, once it has sent
the snapshot.

The logic process does not wait for the check, and a broken invariant changes nothing: it sets a
metric and prints a warning. The check has a budget of CPU time, and ends when the next regular
snapshot begins. The invariants that it has not finished by then are reported as unchecked, and keep
their last verdict.
"""

import mmap
import signal
from collections.abc import Callable, Mapping
from typing import Any

import msgspec
from attrs import define, field

from ...actors.errors import DefinitionError
from ...actors.invariants import Invariants
from ...actors.machine.machine import Machine
from ...actors.protocol.plain_text import one_line
from ...shm import Counter

BUDGET_S = 30.0
NAMED_MAX = 8
TEXT_MAX = 300
MEMORY_BYTES = 4 * 1024 * 1024
"""Enough for thousands of invariants. Only the pages that are written take memory."""


class OutOfTime(BaseException):
    """Ends a check that has used up its budget. No `except Exception` in an invariant may catch
    it."""


class Progress(msgspec.Struct):
    """How far a check has got. Invariants of different modules may share a name."""

    unchecked: list[str] = []
    broken: list[tuple[str, str]] = []
    """The broken invariants, each with its name and a description of the violation."""
    obstacle: str = "the next snapshot began first, or the check was killed"
    """Why the unchecked invariants are left, if the check gets no further."""


@define(eq=False)
class InvariantCheck:
    """Carries the result from the child to logic."""

    _result: mmap.mmap = field(factory=lambda: mmap.mmap(-1, MEMORY_BYTES), init=False)
    """Shared memory with the result's length, and then its msgpack. The child writes it, and logic
    clears it once the child is gone."""
    _last: Progress = field(factory=Progress, init=False)

    def run(self, machine: Machine) -> None:
        """Check all invariants. This runs in the child, which may be killed at any time."""
        progress = Progress()

        def interrupt(*_: object) -> None:
            raise OutOfTime

        signal.signal(signal.SIGVTALRM, interrupt)
        try:
            invariants = Invariants(machine.app)
            progress.unchecked = [check.name for check in invariants.checks()]
            self._save(progress)
            signal.setitimer(signal.ITIMER_VIRTUAL, BUDGET_S)
            # The verdicts come in the order of the checks, so each is for the first unchecked name.
            for violation in invariants.verdicts(machine.state, machine.read):
                if violation is not None:
                    progress.broken.append((progress.unchecked[0], _short(violation)))
                del progress.unchecked[0]
                self._save(progress)
        except OutOfTime:
            progress.obstacle = f"the invariants need more than {BUDGET_S:g} s of CPU time"
        except (DefinitionError, NameError, SystemExit) as error:
            progress.unchecked = progress.unchecked or ["the invariants"]
            progress.obstacle = _short(error).removesuffix(".")
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        self._save(progress)

    def collect(
        self, index: int, counters: Mapping[str, Counter], report: Callable[[dict[str, Any]], None]
    ) -> None:
        """Set the metrics, and warn of newly broken invariants. This runs in logic, after the child
        has exited."""
        length = int.from_bytes(self._result[:8], "little")
        if not length:  # The child did not get as far as the check.
            return
        self._result[:8] = bytes(8)
        previous = self._last
        current = msgspec.msgpack.decode(self._result[8 : 8 + length], type=Progress)
        # An invariant that was broken last time, and was not checked this time, stays broken.
        undecided = set(current.unchecked) - {name for name, _ in current.broken}
        current.broken += [(name, text) for name, text in previous.broken if name in undecided]
        self._last = current
        counters["broken_invariants"].set(len(current.broken))
        counters["unchecked_invariants"].set(len(current.unchecked))
        where = f"In the snapshot of entry {index}"
        for name, text in current.broken[:NAMED_MAX]:
            if (name, text) not in previous.broken:
                remedy = "`leftfold replay DIR --invariants` finds the command that caused it."
                report({"warning": f"{where}, {text}. {remedy}"})
        if current.unchecked and current.unchecked != previous.unchecked:
            names = ", ".join(current.unchecked[:NAMED_MAX])
            if len(current.unchecked) > NAMED_MAX:
                names += ", …"
            remedy = "`leftfold replay DIR --invariants` checks them without a time limit."
            report({"warning": f"{where}, {names} went unchecked: {current.obstacle}. {remedy}"})

    def _save(self, progress: Progress) -> None:
        """Write the progress to shared memory. The length is written last, so that a kill leaves no
        half-written result."""
        body = msgspec.msgpack.encode(progress)
        self._result[:8] = bytes(8)
        self._result[8 : 8 + len(body)] = body
        self._result[:8] = len(body).to_bytes(8, "little")


def _short(error: BaseException) -> str:
    return one_line(str(error))[:TEXT_MAX]
