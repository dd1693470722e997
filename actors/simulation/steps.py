"""The steps of which a simulated history consists. Each can run on a Scenario, and write the line
of a test that does the same.

A step that does not apply, such as the result of an effect that is not pending, does nothing. So
any part of a history is a history, which is what shrinking needs.

To *shrink* a failing history is to leave out or simplify its steps for as long as it still fails. A
*fixture* is a Scenario that the user has prepared, from whose steps histories may begin. A *pause*
is a step in which time passes.

The steps are plain data. `begin` creates a scenario, `run` takes one step on it, `replay` takes a
whole history, and `write_test` writes a history as a test.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import timedelta
from enum import Enum
from functools import partial
from math import inf
from typing import Any, TypeVar

from attrs import evolve, field, frozen

from ..app import App
from ..errors import Rejected
from ..fields.text_keys import Key
from ..invariants import Invariant
from ..limits import Limits
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.slot_layout import EntryKind
from ..schema.routes import Route
from ..testing import START_NS
from .app_code import Lines
from .scenario import Scenario
from .source import FunctionText

CALLERS = ("", "a", "b")
"""The default callers. Unless the user lists others, names that the state holds are used as callers
too."""
DEFAULT_SEED = 1
DEFAULT_REASON = "rejected"
PAUSE_ENTRIES_MAX = 2_000
"""The most entries in one pause. This allows a daily job for more than a year, and takes about a
second. It also limits the late timers of an outage, of which one entry may fire many."""

Address = tuple[str, Key]
"""The address of an actor: the name of its class, which all versions of the App share, and its
key."""


@frozen
class Setup:
    """What all histories of one simulation have in common."""

    app: App
    previous: App | None
    """The version of the App from which some histories upgrade."""
    invariants: tuple[Invariant, ...]
    limits: Limits | None
    seed: int = DEFAULT_SEED
    """The machine's seed, which is not that of the search."""
    time_ns: int = START_NS
    given: tuple[Step, ...] = ()
    """The first steps of the user's fixture, up to the last one that changes the state outside the
    log, such as `given`. They come before every history and are never shrunk, since a part of them
    could leave an impossible state."""
    fixture: tuple[Step, ...] = ()
    """The steps of the user's fixture that come after those in `given`."""
    fixture_entries_count: int = 0
    """The length of the fixture's log. A pause may write that many entries beyond the usual limit."""

    def route_of(self, step: Ask) -> Route:
        """Return the route of a command, in the version of the App that the command was written
        for."""
        cls: type = step.message.__class__
        if self.previous is None or self.app.id_of(cls):
            return self.app.route_for(cls)
        return self.previous.route_for(cls)


@frozen
class _Step:
    ids: tuple[tuple[str, Key], ...] = field(default=(), kw_only=True, eq=False, repr=False)
    """The ids that the step produced when it was last taken, each after its origin (run.py)."""


@frozen
class Ask(_Step):
    """A command or a query from a client."""

    key: Key
    message: Any
    caller: str = ""


@frozen
class Advance(_Step):
    """Time passes, and timers fire."""

    seconds: float
    skips_idle: bool = field(default=True, kw_only=True, eq=False, repr=False)
    """Whether idle schedules skip runs, as in `Scenario.advance`. A fixture's own pauses have
    skipped nothing."""


@frozen
class Outage(_Step):
    """Time passes, and only then do timers fire. With a `backlog`, they wait for a later step."""

    seconds: float
    backlog: bool = False


@frozen
class FireTimers(_Step):
    """A step in which `count` of the overdue timers fire, or all of them."""

    count: int | None = None


@frozen
class Finish(_Step):
    """A pending effect of this class gets its result. `number` counts the pending effects of the
    class, from the oldest."""

    effect: type
    number: int
    message: Any
    owner: Address | None = field(default=None, kw_only=True, eq=False, repr=False)
    """The actor that got the result when the step was last taken."""


@frozen
class ReturnPost(_Step):
    """One of `scenario.posts` comes back to its sender, as if it had failed in the other
    cluster."""

    number: int
    reason: str = DEFAULT_REASON


@frozen
class RunJobs(_Step):
    """The running jobs take this many steps."""

    steps: int
    number: int | None = None
    """The position in `scenario.jobs` of the only job that runs, and so may overtake the others."""


@frozen
class Restart(_Step):
    """The replica restarts from a snapshot."""


@frozen
class Upgrade(_Step):
    """The previous version of the App is replaced by the new one. A history without this step runs
    the new version from its start."""


@frozen
class Call(_Step):
    """A fixture has called another method of the Scenario. The search makes up no such step."""

    method: str
    arguments: tuple[Any, ...]
    keywords: dict[str, Any] = field(factory=dict[str, Any])


Pause = Advance | Outage
Step = Ask | Pause | FireTimers | Finish | ReturnPost | RunJobs | Restart | Upgrade | Call
History = Sequence[Step]


class PauseTooBusy(Exception):
    """A pause was abandoned, because too many timers fired in it. That is no bug of the App."""


class BoundedScenario(Scenario):
    """A Scenario whose pauses have a limit. A history that has lost the step which stops a timer
    might otherwise fire it every second for a year."""

    timers_fired = 0
    last_timer_id = 0
    """The message id of the timer that has fired last."""
    _entries_max: float = inf
    _late_timers_left: float = inf

    def _turn(self) -> AbstractContextManager[None]:
        """Put the machine's rules in force and leave them so, since the search also works on the
        state between entries."""
        RUNNING_ENTRY.become(self.machine.entry_rules)
        return nullcontext()

    @property
    def has_backlog(self) -> bool:
        """Whether an outage has left timers overdue."""
        return self._has_backlog

    @property
    def waits_for_timers(self) -> bool:
        """Whether a request would first let the backlog fire, or a part of it."""
        return self._waits_for_timers

    @property
    def idle_ids(self) -> set[int]:
        """The schedules whose latest runs have changed nothing."""
        return self._idle.ids

    @property
    def has_skipped_runs(self) -> bool:
        """Whether a pause has skipped any runs of idle schedules."""
        return self._idle.has_skipped

    def pause(self, step: Pause, entries_max: int) -> None:
        """Let time pass. Raises PauseTooBusy if that takes more than `entries_max` entries. A later
        step also raises it if it fires more than that many of an outage's late timers."""
        self._entries_max = len(self.log) + entries_max
        duration = timedelta(seconds=step.seconds)
        try:
            if isinstance(step, Outage):
                self._late_timers_left = entries_max
                self.outage(duration, backlog=step.backlog)
            else:
                self.advance(duration, skip_idle=step.skips_idle)
        finally:
            self._entries_max = inf

    def _apply(self, kind: EntryKind, body: bytes) -> bytes:
        if len(self.log) >= self._entries_max:
            raise PauseTooBusy
        return super()._apply(kind, body)

    def _apply_timers(self, count_max: int) -> None:
        if self._has_backlog and self._late_timers_left <= 0:
            raise PauseTooBusy
        super()._apply_timers(count_max)
        self._late_timers_left -= len(self.machine.fired)
        self.timers_fired += len(self.machine.fired)
        if self.machine.fired:
            self.last_timer_id = self.machine.fired[-1].message_id


S = TypeVar("S", bound=BoundedScenario)


def name_of(step: Step) -> str:
    """Return the name that steps share if they differ only in their values."""
    if isinstance(step, Finish):
        is_choice = isinstance(step.message, bool | Enum)
        return f"{step.effect.__qualname__}: {step.message if is_choice else type(step.message)}"
    return (step.message if isinstance(step, Ask) else step).__class__.__qualname__


def begin(setup: Setup, upgrades: bool, cls: type[S] = BoundedScenario) -> S:
    """Create the scenario in which a history begins. With `upgrades`, it runs the previous
    version."""
    create = partial(cls, limits=setup.limits, seed=setup.seed, time_ns=setup.time_ns)
    if upgrades and setup.previous is not None:
        return create(setup.previous)
    scenario = create(setup.app, invariants=setup.invariants)
    for step in setup.given:
        run(step, scenario, setup)
    return scenario


def run(step: Step, scenario: BoundedScenario, setup: Setup) -> Any:
    """Take a step, and return its reply if it has one. Raises if the App has a bug."""
    match step:
        case Ask():
            # A command of the new version does nothing before the upgrade.
            for app in scenario.apps:
                if app.id_of(step.message.__class__):
                    return scenario.attempt(step.key, step.message, caller=step.caller)
        case Advance() | Outage():
            scenario.pause(step, PAUSE_ENTRIES_MAX + setup.fixture_entries_count)
        case FireTimers(count):
            scenario.fire_timers(count)
        case Finish():
            if (at := _effect_at(step, scenario)) is not None:
                scenario.finish(scenario.effects[at], step.message)
        case ReturnPost(number, reason):
            # A post that has a failure came from another cluster and is going back there, so it
            # cannot be returned to this one.
            if number < len(scenario.posts) and scenario.posts[number].failure is None:
                scenario.return_post(scenario.posts[number], reason)
        case RunJobs(steps, number):
            if number is None:
                scenario.run_jobs(steps)
            elif number < len(scenario.jobs):
                scenario.run_jobs(steps, id=scenario.jobs[number].id)
        case Restart():
            scenario.restart()
        case Upgrade():
            scenario.upgrade(setup.app, invariants=setup.invariants)
        case Call(method, arguments, keywords):
            with suppress(Rejected):
                getattr(scenario, method)(*arguments, **keywords)
    return None


def replay(
    history: History,
    setup: Setup,
    before: Callable[[Step, BoundedScenario], None] | None = None,
    *,
    is_limited: bool = True,
) -> tuple[BoundedScenario, Exception | None]:
    """Run a history until it fails, and return the scenario and the exception, if any. `before` is
    called before each step.

    With `is_limited`, a trace function stops any handler that never ends. That trace hides the
    handlers from a debugger.
    """
    scenario = begin(setup, Upgrade() in history)
    limit = Lines(setup.app, setup.previous) if is_limited else nullcontext()
    try:
        for step in history:
            if before is not None:
                before(step, scenario)
            with limit:
                run(step, scenario, setup)
    except Exception as error:  # noqa: BLE001 - every kind is a finding
        return scenario, error
    return scenario, None


def write_test(
    history: History, setup: Setup, name_of: Callable[[App, FunctionText], str]
) -> FunctionText:
    """Write the body of a test that takes the same steps. `name_of` gives the expression for an
    App."""
    source = FunctionText()
    app = name_of(setup.app, source)
    invariants = _invariants_argument(setup.invariants, source)
    start = f"{app}{invariants}"
    if Upgrade() in history and setup.previous is not None:
        start = name_of(setup.previous, source)
    if setup.limits is not None:
        start += f", limits={source.of(setup.limits)}"
    if setup.seed != DEFAULT_SEED:
        start += f", seed={setup.seed}"
    if setup.time_ns != START_NS:
        start += f", time_ns={setup.time_ns:_}"
    source.lines.append(f"scenario = {source.name('leftfold.testing', 'Scenario')}({start})")

    # A first replay shows whether the test needs `skip_idle=True` at all. The second one, below,
    # writes each line just before its step runs, since a line may depend on the state at that
    # moment.
    replayed, _ = replay(history, setup)
    has_skipped_runs = replayed.has_skipped_runs

    def write(step: Step, scenario: Scenario) -> None:
        match step:
            case Ask(key, message, caller):
                caller_argument = f", caller={source.of(caller)}" if caller else ""
                is_keyless = getattr(message, "__is_keyless__", False)
                to = "" if is_keyless else f"{source.of(key)}, "
                call = f"attempt({to}{source.of(message)}{caller_argument})"
            case Advance(seconds):
                duration = source.of(timedelta(seconds=seconds)) if seconds else ""
                skips = seconds and step.skips_idle and has_skipped_runs
                call = f"advance({duration}{', skip_idle=True' if skips else ''})"
            case Outage(seconds, backlog):
                backlog_argument = ", backlog=True" if backlog else ""
                call = f"outage({source.of(timedelta(seconds=seconds))}{backlog_argument})"
            case FireTimers(count):
                call = f"fire_timers({'' if count is None else count})"
            case Finish():
                effect = f"scenario.effects[{_effect_at(step, scenario)}]"
                call = f"finish({effect}, {source.of(step.message)})"
            case ReturnPost(number, reason):
                reason_argument = "" if reason == DEFAULT_REASON else f", {source.of(reason)}"
                call = f"return_post(scenario.posts[{number}]{reason_argument})"
            case RunJobs(steps, number):
                call = f"run_jobs({steps})"
                if number is not None:
                    call = f"run_jobs({steps}, id=scenario.jobs[{number}].id)"
            case Restart():
                call = "restart()"
            case Upgrade():
                call = f"upgrade({app}{invariants})"
            case Call(method, arguments, keywords):
                named = (f"{name}={source.of(value)}" for name, value in keywords.items())
                call = f"{method}({', '.join([*map(source.of, arguments), *named])})"
        source.lines.append(f"scenario.{call}")

    replay([*setup.given, *history], evolve(setup, given=()), write)
    return source


def _effect_at(step: Finish, scenario: Scenario) -> int | None:
    """Return the position in `scenario.effects` of the effect that this step finishes, if any."""
    positions = [at for at, effect in enumerate(scenario.effects) if type(effect) is step.effect]
    if not positions:
        return None
    # If fewer effects are pending than the step's number needs, it finishes the last one.
    return positions[min(step.number, len(positions) - 1)]


def _invariants_argument(invariants: Iterable[Invariant], source: FunctionText) -> str:
    names = [source.name(invariant.__module__, invariant.__qualname__) for invariant in invariants]
    return f", invariants=[{', '.join(names)}]" if names else ""
