"""Runs the backfills and checks the invariants of a release, for release_trial.py. It checks the
active build's invariants, activates the new build, and then starts two forks, each with a channel
of its own (worker.py):

    python -P -m leftfold.tools.history.comparing.trial_worker DIRECTORY APP SOURCES SAMPLE CHANNEL...

after    a line with the number of visits ahead, one with the number made after each batch of the
         backfills, and an empty one; the `Ending` as JSON, and the actors that it has chosen
before   once it is sent those actors' keys, describes them as the backfills found them

A *backfill* is a job that a release starts, and that visits many actors. The *chosen* actors are
those among the changed ones that are described in full. `_before` and `_after` are generators, so
their work is done only in the fork that writes their output.
"""

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from ....actors.errors import DefinitionError
from ....actors.machine.machine import Machine
from ....runtime.errors import OperatorError
from ..builds import Builds, builds_of
from ..fold import fold
from ..log_reader import History, open_history
from . import invariant_trial
from .actor_digests import Actor
from .backfill_trial import Backfill, BackfillTrial
from .change_counts import Survey, encodings_of, survey
from .check_worker import COLLECT_OBJECTS, keyed_types, timers_since, try_build
from .fold_worker import listed_actors
from .invariant_trial import Findings, InvariantResult
from .worker import Forker, never_freed, take_stdin, take_stdout

AFTER, BEFORE = CHANNELS = range(2)
ALL = -1
"""The size of a sample that stands for all actors."""


class Ending(msgspec.Struct):
    """The state after the backfills."""

    backfills: list[Backfill]
    changed: Survey
    invariants: list[InvariantResult]
    started_timers: int


def main() -> int:
    """Load the log and the app, and try the release. On failure, print the error and return 1."""
    directory, name, sources, sample, *channels = sys.argv[1:]
    take_stdout()
    try:
        history = open_history(Path(directory))
        builds = builds_of(history, None, Path(sources), local_name=name)
    except OperatorError as error:
        print(error, file=sys.stderr)
        return 1
    return try_release(history, builds, int(sample), Forker.of(channels))


def try_release(history: History, builds: Builds, sample: int, forker: Forker) -> int:
    """Fork for the channels, wait for them, and exit. On failure, print the error and return 1."""
    gc.set_threshold(COLLECT_OBJECTS)
    try:
        machine = never_freed(fold(history, builds.app, history.last, load=builds.load))
        before = _check_active_build(machine, builds)
        if refusal := try_build(machine, builds.local_record):
            raise OperatorError(f"the state has changed, and the build is now refused: {refusal}")
    except OperatorError as error:
        print(error, file=sys.stderr)
        return 1
    gc.freeze()  # Otherwise a garbage collection in a fork would make it copy all of these pages.
    forker.fork(BEFORE, _before(machine))
    forker.fork(AFTER, _after(machine, None if sample == ALL else sample, before))
    forker.wait()
    os._exit(0)  # Freeing each actor would take as long as a replay.


def _check_active_build(machine: Machine, builds: Builds) -> Findings:
    assert builds.load is not None
    builds.load(machine.build or builds.start)  # Invariants are found in the loaded modules.
    # If this fails, all invariants of the new build count as new.
    with suppress(DefinitionError, NameError):
        return invariant_trial.check_all(machine)
    return {}


def _before(machine: Machine) -> Iterator[bytes]:
    if request := take_stdin().read():
        (actors,) = msgspec.msgpack.decode(request, type=tuple[list[Actor]])
        yield from listed_actors(machine, actors)


def _after(machine: Machine, sample: int | None, before: Findings) -> Iterator[bytes]:
    """Run the backfills, and yield the output of the channel `after`. `before` is what the
    invariants found before the release."""
    release_index = machine.state.index
    flush = b""  # An empty chunk makes the fork flush its output (worker.py).
    trial = BackfillTrial(machine, release_index, sample)
    types = keyed_types(machine) if trial.backfills else {}
    before_backfills = encodings_of(machine.state, types)
    yield b"%d\n" % trial.visits_left
    yield flush
    for _ in trial.run():
        yield b"%d\n" % trial.visits
        yield flush
    yield b"\n"
    yield flush
    changed = survey(before_backfills, encodings_of(machine.state, types), machine.app)
    try:
        after = invariant_trial.check_all(machine)
        invariants = [*invariant_trial.compare(before, after, trial.finished_actors)]
    except (DefinitionError, NameError) as error:
        raise OperatorError(f"its invariants cannot be checked: {error}.") from None
    ending = Ending(trial.backfills, changed, invariants, timers_since(machine, release_index))
    yield msgspec.json.encode(ending) + b"\n"
    yield from listed_actors(machine, changed.chosen)
