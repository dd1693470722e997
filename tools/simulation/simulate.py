"""`simulate`: run random histories against an App, and report the smallest one that fails.

A *history* is a sequence of steps, such as commands and the passing of time. actors/simulation/
generates and runs the histories. This module has the loop around that: it has other processes
replay each history to find nondeterminism (replayers.py), shrinks a history that fails
(findings.py), and writes it out as a test and as a data directory.

For each history, the loop in `simulate`:

1. Generates and runs the history, and then the generator's variations of it.
2. Ends the search early if no number of histories was given, and the budget of steps is spent.
3. Adds the history to `batch`. A full batch goes to the replaying processes, and becomes
   `submitted`. Its result is collected only when the next batch is full, so both kinds of work
   overlap.

`simulate` does nothing if MARKER is in the environment. It is then inside a replaying process,
which may import a module that calls `simulate`.
"""

import gc
import linecache
import os
import sys
import tempfile
import time
import warnings
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, nullcontext
from itertools import chain
from pathlib import Path
from typing import Any

from attrs import field, frozen

from ...actors import ActorsError, App
from ...actors.fields.text_keys import Key
from ...actors.invariants import BrokenInvariant, Invariant, Invariants, invariants_for
from ...actors.limits import Limits
from ...actors.protocol.entry_rules import restoring_rules
from ...actors.simulation import steps
from ...actors.simulation.app_code import Code
from ...actors.simulation.fixtures import starting_from
from ...actors.simulation.remedies import remedies_for
from ...actors.simulation.scenario import Scenario
from ...actors.simulation.source import FunctionText
from ...actors.simulation.steps import CALLERS, Ask, History, Setup
from ...actors.testing import Folded
from ..terminal.progress_bar import progress
from .findings import Finding, announce
from .replay_worker import MARKER
from .replayers import Nondeterminism, Replayers, name_of
lazy from ...actors.simulation.generation import Generator

HISTORIES_MAX = 500
"""The default number of histories in a search."""
BATCH = 50
"""This many histories are replayed in the other processes while the next ones are generated."""
COLLECT_OBJECTS = 50_000
"""The garbage collector's threshold during a search. What the search learns lives long, so frequent
collections would find little.
"""

USE_A_FIXTURE = (
    "Give it a fixture in which they succeed:\n"
    "  fold = Folded(app)\n"
    "  fold.at(...)  # the app's set-up, and then these commands\n"
    "  simulate(app, start=fold)"
)
EXTEND_THE_FIXTURE = "Make them succeed in the fixture that you pass as `start`."
GIVEN_STATE = (
    "simulate cannot check determinism, because `start` has used `ask_trusted` or a `given` method. "
    "After `given` or `given_position`, it checks no invariants either. To have both checked, "
    "prepare the fixture with ordinary commands."
)


@frozen
class Simulation:
    """What a successful simulation covered. Print it for a summary.

    ```python
    simulation = simulate(app, histories=10, determinism=False)
    print(simulation)
    ```
    """

    histories: int
    commands: int
    """Commands and queries."""
    seconds: float
    never_succeeded: dict[str, str] = field(factory=dict[str, str], hash=False)
    """The commands and queries that never succeeded. Each name maps to the error from the attempt
    that got furthest."""
    succeeded: dict[str, int] = field(factory=dict[str, int], hash=False)
    """How often each command and query succeeded, by name."""
    refused: dict[str, int] = field(factory=dict[str, int], hash=False)
    """How often each command and query was rejected by its handler or refused by leftfold."""
    never_ran: list[tuple[str, int]] = field(factory=list[tuple[str, int]], hash=False)
    """The unexecuted lines in handlers and their helpers, as (file, line number)."""

    def __str__(self) -> str:
        width = max(map(len, self.succeeded), default=0)
        lines = [
            f"{self.histories:,} histories passed in {self.seconds:.1f} s.",
            f"{'':{width}}  succeeded    refused",
            *(
                f"{name:{width}}  {count:9,}  {self.refused[name]:9,}"
                for name, count in self.succeeded.items()
            ),
            "These lines never ran:" if self.never_ran else "Every line of the handlers ran.",
            *(
                f"  {Path(file).name}:{number}  {linecache.getline(file, number).strip()}"
                for file, number in self.never_ran
            ),
        ]
        return "\n".join(lines)


class SimulationFailed(ActorsError, AssertionError):
    """A history failed. The message gives the cause, a reproducing test, and the log's path."""

    def __init__(self, text: str, history: History, test: str, directory: Path | None) -> None:
        super().__init__(text)
        self.history = history
        self.test: str = test
        """A pytest function that reproduces the failure, including imports."""
        self.directory: Path | None = directory
        """A replica data directory containing the failing history."""


def simulate(
    app: App,
    *,
    start: Folded | None = None,
    histories: int | None = None,
    steps_max: int = 60,
    seed: int = 0,
    strategies: Mapping[Any, Any] | None = None,
    keys: Mapping[type, Sequence[Key]] | None = None,
    callers: Sequence[str] = CALLERS,
    invariants: Iterable[Invariant] | None = None,
    previous: App | None = None,
    limits: Limits | None = None,
    determinism: bool = True,
    directory: Path | str | None = None,
) -> Simulation:
    """Look for bugs by running random sequences of steps, called histories. Raises SimulationFailed
    with the smallest failing history.

        simulate(app, histories=10, keys={Account: ["alice", "bob"]})

    A bug is a broken invariant, an exception other than `Rejected`, or nondeterminism. You get a
    warning if a command never succeeds. Returns a `Simulation`.

    - `start`: a `Folded` or `Scenario` on which you have run the app's setup or happy path.
      Histories may branch off after any step of that run. `start` itself is not changed.
    - `histories`: how many to run. Default: up to 500, with a limit on the total number of steps.
    - `strategies`: Hypothesis strategies that replace the generated ones, by command or by type.
    - `keys`: the keys to use, by actor class.
    - `callers`: who sends the commands; "" is anonymous. Default: "", "a", "b", and names found in
      the actors' state.
    - `invariants`: extra invariants to check besides the App's. Default: the invariants in the
      module that calls `simulate`.
    - `previous`: an older version of the App. Half of the histories start with it, and then upgrade.
    - `determinism`: whether each history is replayed in processes with other hash seeds.
    - `directory`: a failing history is saved in a new subfolder of this directory. Default: the
      system's temporary directory.
    """
    __tracebackhide__ = True
    if MARKER in os.environ:
        return Simulation(0, 0, 0.0)
    try:
        from ...actors.simulation.generation import Generator
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(
            "simulate needs Hypothesis: pip install 'leftfold[simulation]'", name=error.name
        ) from None
    count = HISTORIES_MAX if histories is None else histories
    if count < 1 or steps_max < 1 or not callers:
        raise ValueError("histories and steps_max must be positive, and callers must not be empty")
    if invariants is None:
        invariants = invariants_for(app, sys._getframe(1).f_globals)  # pyright: ignore[reportPrivateUsage]
    with restoring_rules(), ExitStack() as stack:
        setup = Setup(app, previous, tuple(invariants), limits)
        _check_empty_state(setup)
        if start is not None:
            setup = starting_from(start, setup)
        if setup.given:  # The fixture has changed the state outside the log, so no replay has that.
            _warn(GIVEN_STATE)
            determinism = False
        if determinism:
            for version in filter(None, (app, previous)):
                name_of(version)  # This raises now if another process could not import the App.
        generator = Generator(setup, seed, strategies or {}, keys or {}, callers)
        began_s, commands = time.monotonic(), 0
        _collect_garbage_rarely(stack)
        replayers = stack.enter_context(Replayers()) if determinism else None
        progress_bar = stack.enter_context(ExitStack())  # `fail` closes it early.
        advance = progress_bar.enter_context(progress("simulating", count, "histories"))
        batch: list[tuple[History, Scenario]] = []
        submitted: list[History] = []

        def fail(history: History, error: Exception) -> SimulationFailed:
            progress_bar.close()
            announce(history, error)
            collect()  # Nondeterminism in an earlier history may be the cause.
            finding = Finding(history, error, search_s=time.monotonic() - began_s)
            return _report(finding, generator, replayers, f"seed {seed}", directory)

        def collect() -> None:
            if replayers and (difference := replayers.collect()):
                position, nondeterminism = difference
                raise fail(submitted[position], nondeterminism)

        for number in range(count):
            history, scenario, error = generator.history(number, steps_max)
            commands += sum(isinstance(step, Ask) for step in history)
            if error is not None:
                raise fail(history, error)
            for variation, error in chain([generator.repetition()], generator.late_histories()):
                if error is not None:
                    raise fail(variation, error)
            if histories is None and generator.guide.is_spent(steps_max):
                count = number + 1
            if replayers:
                batch.append((history, scenario))
                if len(batch) == BATCH or number + 1 == count:
                    collect()
                    replayers.submit([scenario for _, scenario in batch])
                    submitted, batch = [history for history, _ in batch], []
            advance(number)
            if number + 1 == count:
                break
        collect()
    has_budget = histories is None and generator.guide.is_spent(steps_max)
    for warning in _warnings(generator, has_budget=has_budget, has_start=start is not None):
        _warn(warning)
    return _summary(generator, count, commands, time.monotonic() - began_s)


def _collect_garbage_rarely(stack: ExitStack) -> None:
    """Raise the garbage collector's threshold until `stack` is closed."""
    thresholds = gc.get_threshold()
    stack.callback(gc.set_threshold, *thresholds)
    if thresholds[0] != 0:  # 0 means that the user has turned collections off.
        gc.set_threshold(max(thresholds[0], COLLECT_OBJECTS))


def _warnings(generator: Generator, *, has_budget: bool, has_start: bool) -> list[str]:
    """Return warnings about what a search that has found no bug has left untested."""
    found = generator.shortfalls.warnings(has_budget=has_budget)
    if never_succeeded := generator.guide.never_succeeded():
        found.append(_describe_untested(never_succeeded, has_start=has_start))
    return found


def _summary(generator: Generator, histories: int, commands: int, seconds: float) -> Simulation:
    outcomes = generator.guide.outcomes.items()
    return Simulation(
        histories,
        commands,
        seconds,
        generator.guide.never_succeeded(),
        {message.__qualname__: each.successes for message, each in outcomes},
        {message.__qualname__: each.tries - each.successes for message, each in outcomes},
        Code.of(generator.setup.app).lines_outside(generator.lines.reached),
    )


def _describe_untested(never_succeeded: dict[str, str], *, has_start: bool) -> str:
    listed = "".join(f"\n  {name}: {outcome}" for name, outcome in never_succeeded.items())
    return (
        f"simulate has not tested what these do, because they never succeeded:{listed}\n"
        f"{EXTEND_THE_FIXTURE if has_start else USE_A_FIXTURE}\n"
        "It may also help to give `simulate` more histories, or the strategies, keys or callers "
        "that they need."
    )


def _warn(text: str) -> None:
    try:
        warnings.warn(text, stacklevel=3)
    # This warning is no bug, so it must not fail a suite under `-W error`.
    except UserWarning as warning:
        caller = sys._getframe(2)  # pyright: ignore[reportPrivateUsage]
        warnings.showwarning(warning, UserWarning, caller.f_code.co_filename, caller.f_lineno)


def _check_empty_state(setup: Setup) -> None:
    """Check the invariants before the first command. Otherwise the first step of any history would
    be blamed."""
    machine = steps.begin(setup, False).machine
    for broken in Invariants(machine.app, setup.invariants).broken(machine.state, machine.read):
        broken.add_note("It does not hold before the first command, when there are no actors.")
        raise broken


def _report(
    finding: Finding,
    generator: Generator,
    replayers: Replayers | None,
    origin: str,
    parent: Path | str | None,
) -> SimulationFailed:
    """Shrink a history, save it, and describe it. Ctrl-C describes the shortest one so far."""
    setup, length = generator.setup, len(finding.history)

    def describe(test: str, stop: str) -> str:
        shrunk = f"shrunk from {length} steps to {len(finding.history)}"
        return f"{finding.error}\n\nFound with {origin} and {shrunk}{stop}:\n\n{test}"

    try:
        is_smallest = finding.shrink(generator, replayers)
        test = _test_for(finding, setup)
        try:
            directory = _save(finding.history, setup, parent, replayers)
            saved = f"Its log is in a data directory: leftfold console {directory}"
        except (ValueError, OSError, ActorsError) as save_error:
            directory, saved = None, f"Its log could not be saved: {save_error}"
    except KeyboardInterrupt:
        # pytest shows an interrupt's message, but drops what the test has printed.
        raise KeyboardInterrupt(describe(_test_for(finding, setup), " before Ctrl-C")) from None
    text = describe(test, "" if is_smallest else " before the time ran out")
    remedies = "".join(f"{remedy}\n\n" for remedy in remedies_for(finding.history, setup))
    failure = SimulationFailed(f"{text}\n{remedies}{saved}", finding.history, test, directory)
    failure.__cause__ = finding.error
    return failure


def _test_for(finding: Finding, setup: Setup) -> str:
    cause = finding.error
    source = steps.write_test(finding.history, setup, _expression_for)
    if isinstance(cause, Nondeterminism):
        source.lines.append(f"{source.name('leftfold.testing', 'check_determinism')}(scenario)")
    name = cause.name if isinstance(cause, BrokenInvariant) else "simulated_history"
    return source.function(f"test_{name.replace('.', '_').lower()}")


def _expression_for(app: App, source: FunctionText) -> str:
    try:
        name = name_of(app)
    except ValueError:
        return "app"
    return source.name(name.module, name.attribute)


def _save(
    history: History, setup: Setup, parent: Path | str | None, running: Replayers | None
) -> Path:
    if sys.platform != "linux":
        raise ValueError("data directories need Linux. The test above reproduces it anywhere.")
    if setup.given:
        raise ValueError("`start` has state that no command has created.")
    scenario, _ = steps.replay(history, setup)
    name_of(scenario.apps[-1])  # Raise before making a directory, if the App cannot be imported.
    if parent is not None:
        os.makedirs(parent, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="leftfold-history-", dir=parent)).absolute()
    with Replayers() if running is None else nullcontext(running) as replayers:
        replayers.save(scenario, directory)
    return directory
