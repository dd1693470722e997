"""`leftfold replay`: show the state at any position of a log, or debug or profile a past command.

The log is replayed in this process, from the nearest snapshot or from its beginning, each entry
with the build that was active (history/builds.py). Nothing is written to the directory, so the
replica may be running.

`replay` first finds the position: the one that --to names, or the result of a search. It then
replays up to there, plainly, under the profiler or under the debugger. A position is the index of
an entry, and the *ordinal* of a command within it, or None for the whole entry.

A *step* is one thing that an entry runs, such as a client's command, a timer or an effect's result.

`history.has_warned` means that the replay has differed from what clients received. The command then
fails, unless --app has asked for other code than the log's.
"""

import pdb  # noqa: T100 - the debugger is what this command offers.
import sys
from collections.abc import Generator
from contextlib import contextmanager, nullcontext, redirect_stdout
from pathlib import Path
from types import CodeType, FrameType
from typing import Annotated, Any

import msgspec
from attrs import define, field
from cyclopts import Parameter

from ...actors import App
from ...actors.determinism.breakpoints import BREAKPOINTS
from ...actors.machine.machine import Machine, Outputs
from ...actors.protocol.plain_text import json_for_terminals, one_line
from ...runtime.errors import OperatorError
from ..exit_codes import EXIT_OPERATOR, EXIT_SEARCH_FAILED, SearchFailed
from ..history.builds import Builds, builds_of
from ..history.checked_replay import Replay
from ..history.cluster_log import open_for_replay
from ..history.decoding import Line, lines_of
from ..history.fold import (
    apply,
    begin,
    check_index,
    entries_between,
    fold,
)
from ..history.log_position import parse_position
from ..history.log_reader import BEGINNING, History
from ..history.moment import reach_of, time_text
from ..history.outputs import arguments, command_text, value_text
from ..history.profiling import CommandProfile
from ..history.searching.condition import Condition
from ..history.searching.search import NoMatch, find_broken, find_first
from ..history.steps import OK, Step, Steps, Via

NOT_COMMANDS = {
    "open": "a session was opened",
    "close": "a session was closed",
    "time": "log time advanced",
}
"""How to word what the log has at a position that holds no command, by its kind."""
CAUSES = {
    Via.TIMER: "the timer",
    Via.SCHEDULE: "the schedule",
    Via.EFFECT: "the effect",
    Via.RETURNED_POST: "the returned post",
    Via.ON_LEAVE: "the onLeave command",
    Via.POST: "the post",
    Via.JOB: "the job",
}
"""How to word the cause of a step that no client has sent. The log does not name the handler of
such a step, so the output does."""
LATER_STEPS_MAX = 5


def replay(
    directory: Path | None = None,
    /,
    *,
    to: str | None = None,
    until: str | None = None,
    invariants: bool = False,
    exact: Annotated[bool, Parameter(negative="--no-exact")] = True,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    app: str | None = None,
    pdb: bool = False,
    profile: bool = False,
    profile_output: Path | None = None,
    json: bool = False,
    logs: bool = False,
) -> int:
    """Replay a replica's log to a position, and show the state there.

    Like grep, a search exits with code 0 if it finds a command, 1 if it finds none, and 2 if it fails.
    So with --invariants, 0 means that an invariant is broken.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`; nothing is written to it.
        Default: the project's.
    to
        The last command to apply: INDEX or INDEX.ORDINAL. Default: the end of the log.
    until
        Stop at the first command after which this Python expression is true, for example
        'Account["alice"].cents < 0'. It can use the app's actor classes, message classes and field
        types. These variables describe the command: index, ordinal, time_ns, actor, key, message,
        status, reply and reason.
    invariants
        Stop after the first command that breaks an @invariant.
    exact
        Check after every command. With --no-exact, the state is first scanned at intervals. That is
        much faster, but can pass over a short-lived match, and find a later one.
    from_
        With --until or --invariants: the first command to check. Default: the first that can be
        replayed.
    app
        Replay all entries with this app, as module:attribute. Default: the build that was active at
        each entry.
    pdb
        Stop in the debugger, in the handler of the last command replayed.
    profile
        Run the last command under cProfile, and list the lookups that examined 100 actors or more.
        If --to is INDEX rather than INDEX.ORDINAL, profile the whole entry.
    profile_output
        Like --profile, but also write the result to this file, for pstats or a viewer such as
        SnakeViz.
    logs
        Send handlers' logs and traces during the replay to the app's usual destinations.
    json
        Print the whole state as one JSON object.
    """
    is_profiled = profile or profile_output is not None
    is_search = invariants or until is not None
    Replay.shows_logs = logs
    # What the app prints must not get into the JSON.
    with (
        _errors_of_search() if is_search else nullcontext(),
        redirect_stdout(sys.stderr if json and not pdb else sys.stdout),
    ):
        if is_profiled and pdb:
            raise OperatorError("Give either --pdb or --profile.")
        # The log is opened far enough back for --to, and for the start of a search.
        search_start = reach_of(from_) if from_ else BEGINNING
        history = open_for_replay(directory, reach_of(to), search_start if is_search else None)
        builds = builds_of(history, app)
        try:
            index, ordinal = _last_command(
                history, builds, to, from_, until, invariants=invariants, exact=exact
            )
        except NoMatch as verdict:
            # If the replay has differed from what clients received, "no match" proves nothing about
            # what really happened. So the search counts as failed.
            if history.has_warned and app is None:
                raise SearchFailed(str(verdict)) from None
            raise
        profiled = CommandProfile(index, ordinal) if is_profiled else None
        if pdb:
            finished = _debug(history, builds, index, ordinal)
            if finished is None:  # The user has quit the debugger.
                return 0
            machine, steps = finished
        elif profiled:
            machine, steps = profiled.run(history, builds)
            builds.warn_if_not_local(machine.build)
            if profiled.is_empty:
                raise _no_handler(index, ordinal)
        else:
            machine, steps = _replay_to(history, builds, index, ordinal)
            builds.warn_if_not_local(machine.build)
    machine.warn()  # This says so if the replay has differed from what clients received.
    if json:
        fields = state_of(machine, ordinal) | {"difference": machine.difference() or None}
        if profiled:
            fields["profile"] = profiled.as_json()
        sys.stdout.buffer.write(json_for_terminals(msgspec.json.encode(fields)) + b"\n")
    else:
        _print(machine, index, ordinal, history, steps)
        if profiled:
            profiled.show()
    if profiled and profile_output:
        profiled.save(profile_output)
    if history.has_warned and app is None:
        return EXIT_SEARCH_FAILED if is_search else EXIT_OPERATOR
    return 0


@contextmanager
def _errors_of_search() -> Generator[None]:
    """Turn errors into SearchFailed, so that they exit with code 2. A search that finds nothing
    raises NoMatch, which keeps the exit code 1."""
    try:
        yield
    except NoMatch:
        raise
    except OperatorError as error:
        raise SearchFailed(str(error)) from None


def _no_handler(index: int, ordinal: int | None) -> OperatorError:
    label = f"{index}" if ordinal is None else f"{index}.{ordinal}"
    return OperatorError(
        f"No handler runs at {label}: `leftfold log --from {index} --to {index}` shows it."
    )


def _last_command(
    history: History,
    builds: Builds,
    to: str | None,
    from_: str | None,
    until: str | None,
    *,
    invariants: bool,
    exact: bool,
) -> tuple[int, int | None]:
    """Return the position up to which to replay. Without a search, that is --to, or the log's end.
    A search looks between --from and that position, and returns its first match."""
    index, ordinal = parse_position(to) if to else (history.last, None)
    check_index(history, index)
    first, first_ordinal = parse_position(from_) if from_ else (1, None)
    start = (first, first_ordinal or 0)
    if until is not None and invariants:
        raise OperatorError("Give either --until or --invariants.")
    if invariants or until is not None:
        history.require_from(first if from_ else None, (history.earliest or 0) + 1)
    if invariants:
        (index, ordinal), broken = find_broken(
            history, builds.app, start, index, ordinal, builds.load, exact
        )
        print(f"leftfold: after {index}.{ordinal}, {one_line(str(broken))}.", file=sys.stderr)
    elif until is not None:
        condition = Condition.compile(until, builds.app, builds.apps())
        index, ordinal = find_first(
            history, builds.app, condition, start, index, ordinal, builds.load, exact
        )
    elif from_ is not None:
        raise OperatorError(
            "--from only applies to --until and --invariants, where it names the first command to "
            "check. To stop at a position, use --to."
        )
    return index, ordinal


def _replay_to(
    history: History, builds: Builds, index: int, ordinal: int | None
) -> tuple[Replay, list[Step]]:
    """Replay to a position. Return the machine, and the steps of the last entry if the position has
    an ordinal. To *fold* a log is to replay it into a state."""
    if ordinal is None:
        return fold(history, builds.app, index, load=builds.load), []
    machine = fold(history, builds.app, index - 1, load=builds.load)
    ((entry, body),) = entries_between(history, index, index, ordinal)
    step_recorder = Steps(machine)
    egress = machine.replay(entry, body)  # The entry's replies and events, as bytes.
    return machine, step_recorder.of(entry, body, egress)


def state_of(machine: Machine, ordinal: int | None) -> Line:
    """The position, the digests and every actor, as plain values."""
    app, state = machine.app, machine.state
    actors: dict[str, list[Line]] = {}
    for type_id, instances in state.actors.items():
        actor = app.actor_types[type_id]
        if actor.is_keyless:  # This actor is leftfold's own, and holds the app's functions.
            continue
        keys = [app.decode_key(type_id, encoded) for encoded in instances]
        actors[actor.name] = [machine.describe(actor.cls, key) for key in keys]
    return _position(machine, ordinal) | {"actors": actors}


def _position(machine: Machine, ordinal: int | None) -> Line:
    state = machine.state
    return {
        "index": state.index,
        "ordinal": ordinal,
        "time_ns": state.time_ns,
        "state_digest": machine.state_digest().hex(),
        "outputs_digest": f"{machine.digest:08x}",
    }


def _print(
    machine: Machine, index: int, ordinal: int | None, history: History, steps: list[Step]
) -> None:
    position = f"{index}" if ordinal is None else f"{index}.{ordinal}"
    fields = _position(machine, ordinal)
    state = machine.state
    log_time = f"{time_text(state.time_ns)} = {state.time_ns} ns"
    print(f"position        {position} of {history.last}, log time {log_time}")
    if ordinal is not None:
        print(f"command         {_command_at(history, machine.app, index, ordinal)}")
        _print_handlers(steps, ordinal, machine.app)
    print(f"state digest    {fields['state_digest']}")
    print(f"outputs digest  {fields['outputs_digest']}")
    counts = [
        f"{len(instances)} {machine.app.actor_types[type_id].name}"
        for type_id, instances in state.actors.items()
        if not machine.app.actor_types[type_id].is_keyless
    ]
    print(f"actors          {', '.join(counts) or 'none'}, {len(state.quarantined)} quarantined")
    for (failed_index, failed_ordinal), failure in machine.failures.recent.items():
        if failed_index == index and ordinal in (None, failed_ordinal):
            refused = machine.refused_line(failed_index, failed_ordinal)
            print(f"rolled back     {one_line(failure)}{refused}")


def _print_handlers(steps: list[Step], ordinal: int, app: App) -> None:
    """Print the step at this ordinal, if no client has sent it, and the later steps of its entry.
    An entry that fires timers is applied whole, so the state that is shown includes those later
    steps."""
    for step in steps:
        if step.ordinal == ordinal and step.via in (*CAUSES, Via.MIGRATION):
            print(f"handler         {_step_text(step, app)}")
    later = [step for step in steps if step.ordinal > ordinal]
    for step in later[:LATER_STEPS_MAX]:
        print(f"then            {_step_text(step, app)}")
    if len(later) > LATER_STEPS_MAX:
        print(f"then            {len(later) - LATER_STEPS_MAX:,} more in this entry")


def _step_text(step: Step, app: App) -> str:
    if step.via == Via.MIGRATION:
        return f"the migration {step.name}"
    handler = "none" if step.route is None else step.route.method.name
    key = f" on {step.key_text}" if step.actor else ""
    message = f"{step.name}({arguments(step.fields(app) or {})})"
    text = f"{handler}{key}, for {CAUSES.get(step.via, 'the command')} {message}"
    if step.result is not None:
        text += f", with {value_text(step.result)}"
    return one_line(text if step.status == OK else f"{text}: {step.status}")


def _command_at(history: History, app: App, index: int, ordinal: int) -> str:
    """Describe the command at a position, or say what is there instead."""
    entry, body = next(iter(history.entries(index, index)))
    for line in lines_of(entry, body, app):
        # A line without an ordinal describes the whole entry, so it matches any ordinal.
        if line.get("ordinal", ordinal) != ordinal:
            continue
        if line["kind"] == "command":
            return command_text(line)
        return f"none: {NOT_COMMANDS.get(line['kind'], 'an entry of kind ' + line['kind'])}"
    return "none"


# The debugger


@define
class Breakpoint:
    """Opens the debugger when a method of the app is called at the wanted position."""

    debugger: pdb.Pdb
    position: memoryview
    """The machine writes here what it is running: the index, the ordinal and the message's id."""
    index: int
    ordinal: int | None
    codes: frozenset[CodeType] = field(factory=frozenset[CodeType], init=False)
    """The code of the methods in which the debugger may stop."""
    reached: bool = field(default=False, init=False)
    """Whether the debugger has been opened."""

    @property
    def is_due(self) -> bool:
        """Whether the wanted command is running."""
        running_index, running_ordinal = self.position[0], self.position[1]
        return running_index == self.index and self.ordinal in (None, running_ordinal)

    def stop_again(self, frame: FrameType) -> bool:
        """Stop at a `breakpoint()` of that command, in the same debugger."""
        if self.reached and self.is_due:
            self.debugger.set_trace(frame)
        return False

    def trace(self, frame: FrameType, event: str, argument: object) -> Any:
        """The trace function, which inspects every call until the position is reached."""
        del argument
        if event != "call" or self.reached:
            return None
        if frame.f_code not in self.codes or not self.is_due:
            return None
        self.reached = True
        self.debugger.set_trace(frame)
        return self.debugger.trace_dispatch


def _debug(
    history: History, builds: Builds, index: int, ordinal: int | None
) -> tuple[Replay, list[Step]] | None:
    """Replay to the position, and open the debugger there. Returns None if the user quits it."""
    position = memoryview(bytearray(24)).cast("Q")  # Three words: see `Breakpoint.position`.
    machine = begin(history, builds.app, index - 1, position, load=builds.load)
    stop = Breakpoint(pdb.Pdb(nosigint=True), position, index, ordinal)
    outputs = Outputs()
    steps: list[Step] = []
    for entry, body in entries_between(history, machine.state.index + 1, index, ordinal):
        outputs.egress.clear()
        if entry.index != index:
            apply(machine, entry, body, outputs)
            continue
        # This is the wanted entry. Only it is traced, since tracing is slow.
        builds.warn_if_not_local(machine.build)
        machine.warn()
        stop.codes = _codes_of(machine.app)
        step_recorder = Steps(machine)
        BREAKPOINTS.debugger = stop.stop_again
        sys.settrace(stop.trace)
        try:
            apply(machine, entry, body, outputs)
        finally:
            sys.settrace(None)
            BREAKPOINTS.debugger = None
        steps = step_recorder.of(entry, body, outputs.egress)
    if not stop.reached:
        raise _no_handler(index, ordinal)
    if stop.debugger.quitting:
        print("Left the debugger before the command had finished, so there is no state to show.")
        return None
    return machine, steps


def _codes_of(app: App) -> frozenset[CodeType]:
    """Return the code objects of the app's methods for commands, timers and effects' results."""
    routes = [*app.commands.values(), *app.timers.values(), *app.results.values()]
    functions: list[Any] = [route.method.function for route in routes]
    return frozenset(function.__code__ for function in functions)
