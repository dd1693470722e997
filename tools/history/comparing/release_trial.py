"""Tries what follows the activation of a release: its backfills, and whether the invariants still
hold.

A backfill is a job that a migration starts, and that visits many actors after the release. The
trial runs only for a release that has backfills or invariants, in a worker (trial_worker.py). It
begins once the other replays of an upgrade check have ended, so it adds to their time but not to
their memory.
"""

from collections.abc import Iterator
from functools import partial
from itertools import takewhile

import attrs
import msgspec
from attrs import Factory, define

from ....runtime.errors import OperatorError
from ...terminal.plurals import counted
from ...terminal.progress_bar import progress, waiting
from ..builds import Builds
from ..decoding import Line
from .backfill_trial import Backfill
from .change_counts import CountedDifferences
from .comparison import Side, WorkerOutput, pairs
from .invariant_trial import InvariantResult
from .trial_worker import ALL, CHANNELS, Ending, try_release
from .worker import start_own_forks


@define
class ReleaseTrial:
    """The result of the trial."""

    backfills: list[Backfill] = Factory(list[Backfill])
    backfilled: CountedDifferences = Factory(CountedDifferences)
    """What the backfills make of the state that the migrations leave."""
    invariants: list[InvariantResult] = Factory(list[InvariantResult])
    started_timers: int = 0
    """The timers and effects that migrations and backfills have left pending."""
    failure: str = ""
    """Why the trial could not be finished."""

    @property
    def passes(self) -> bool:
        """Whether every backfill succeeds, and the release breaks no invariant."""
        breaks_invariant = any(invariant.outcome == "broken" for invariant in self.invariants)
        backfill_fails = any(backfill.failures for backfill in self.backfills)
        return not (breaks_invariant or self.failure or backfill_fails)

    def not_tried(self) -> Iterator[str]:
        """Yield what the trial has left out, each part with the reason."""
        for backfill in self.backfills:
            if backfill.untried_since:
                visits = f"{backfill.untried:,} of {counted(backfill.total, 'visit')}"
                yield f"{visits} of {backfill.command}: {backfill.untried_since}"
        if count := self.started_timers:
            yield f"the timers and effects that the release starts ({count:,})"
        for invariant in self.invariants:
            if invariant.outcome == "not_checked":
                yield f"invariant {invariant.name}: {invariant.examples[0]}"
            elif invariant.outcome == "removed":
                yield f"invariant {invariant.name}: the new code does not have it"

    def to_dict(self) -> Line:
        """Convert the trial's results to plain values."""
        return {
            "backfills": [*map(attrs.asdict, self.backfills)],
            "backfilled": self.backfilled.to_dict(),
            "invariants": [*map(attrs.asdict, self.invariants)],
            "trial_failure": self.failure or None,
        }


def run_trial(side: Side, sample: int | None, builds: Builds | None) -> ReleaseTrial:
    """Try the release of the new code, which `side` names. Each backfill visits at most `sample`
    actors, or all if that is None. A caller that is a worker itself passes the `builds` that it has
    loaded, and the trial then runs in its forks, and not in a new interpreter."""
    size = ALL if sample is None else sample
    trial = ReleaseTrial()
    if builds is None:
        start = side.start_forks("trial_worker", size)
    else:
        start = partial(start_own_forks, partial(try_release, side.history, builds, size))
    with side.trace_forks(start, len(CHANNELS)) as (after, before):
        try:
            _read(after, before, trial)
        except OperatorError as error:
            trial.failure = str(error)
    return trial


def _read(after: WorkerOutput, before: WorkerOutput, trial: ReleaseTrial) -> None:
    """Fill in the trial from the outputs of the worker's two forks.

    The fork `after` runs the backfills. It writes the total number of visits, the number made so
    far after each batch, an empty line, the `Ending`, and some of the changed actors. The fork
    `before` is then asked for the same actors as they were before the backfills.
    """
    lines = after.lines()
    counts = map(int, takewhile(lambda line: line != b"\n", lines))
    with waiting("checking the invariants, and activating the new code"):
        total = next(counts)
    with progress("running the backfills", total, "visits") as advance:
        for visits in counts:
            advance(visits)
    with waiting("checking the state after the release"):
        ending = msgspec.json.decode(next(lines), type=Ending)
        trial.backfills, trial.invariants = ending.backfills, ending.invariants
        trial.started_timers = ending.started_timers
        before.ask_for([ending.changed.chosen])
        for old_line, new_line in pairs(before.lines(), lines):
            trial.backfilled.add(old_line, new_line)
        trial.backfilled.add_others(ending.changed)
