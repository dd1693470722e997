"""Runs the replays of an upgrade check (upgrade_check.py).

Loading a state is most of a replay's work. So this process loads each state once, and then forks
for every replay. It checks the app APP in the directory SOURCES against the entries FIRST to LAST
of the replica in DIRECTORY. worker.py starts it with the arguments `DIRECTORY APP SOURCES FIRST
LAST CHANNEL...`.

APP is the new code, also called the *local* app. To *activate* a build is to apply the entry that
makes it the active one. An *upcaster* converts an actor to a later version of its class, and a
*migration* is a method that runs once after the upcasters. The two may change millions of actors,
so only a few *chosen* ones are described in full, and the rest are counted.

There are five forks. Each talks to upgrade_check.py through a *channel* of its own, and the
arguments name the channels in this order:

baseline    Replays FIRST to LAST with the build that is active at LAST. It writes the commands'
            outputs, and then the actors as APP reads them (`fold_worker.baseline`).
upgraded    Does the same with APP, so that the two can be compared (`fold_worker.upgraded`).
activation  Activates APP after LAST, and tries to roll it back. Only this fork finds out whether
            the cluster would accept APP. It writes a `Conversion` (change_counts.py) as a JSON
            line, and then the chosen actors as the migrations have left them.
replay      Checks a replay against what clients received (replay_check.py), once its stdin is
            closed. It runs only if a snapshot lies among the compared entries. Otherwise the
            activation's fork passes all of them anyway, and makes that check too.
unmigrated  Waits for the chosen actors' keys, and writes those actors as they are before and after
            the upcasters.

The functions that the forks run are generators. So `_activation(...)` does nothing where it is
called, and runs only in the fork that writes its result.
"""

import gc
import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from attrs import define, field

from ....actors import ActorsError, App
from ....actors.checks.warnings.declaration_warnings import stored_violations
from ....actors.machine.machine import Machine
from ....actors.machine_state.timers import position_in
from ....actors.protocol.build_record import DROPPING_ROLLBACK, BuildRecord
from ....actors.protocol.error_texts import values_dropped, would_drop_values
from ....actors.protocol.rules import Rules
from ....actors.protocol.slot_layout import EntryKind
from ....actors.releases.converting.build_change import ids_with
from ....actors.releases.judges import goes_back, way_back_to
from ....actors.releases.judging.build_pair import BuildPair
from ....actors.releases.judging.migration_rules import MigrationRules, is_inverted
from ....actors.releases.predicting import constructors
from ....actors.releases.predicting.access_changes import widenings_between
from ....actors.releases.predicting.conversion_check import (
    release_findings,
    rerun_migrations,
)
from ....actors.releases.predicting.declared_access import access_of
from ....actors.releases.predicting.rollback_conditions import (
    full_schema,
    rollback_conditions,
    summary,
)
from ....actors.releases.predicting.round_trip import StoredValues, has_new_inverses
from ....actors.releases.predicting.screening import objection_to
from ....actors.releases.report import ReleaseReport
from ....actors.schema.compatibility import compare
from ....actors.schema.field_compatibility import Schema
from ....actors.schema.routes import ActorType
from ....runtime.errors import OperatorError
from ..builds import Builds, builds_of
from ..checked_replay import Replay
from ..fold import advance_to, begin
from ..log_reader import History, open_history
from . import fold_worker, query_trial, replay_check
from .actor_digests import Actor
from .agreement import Agreement
from .change_counts import Conversion, Encodings, encodings_of, survey
from .invariant_trial import has_invariants
from .worker import Forker, never_freed, take_stdin, take_stdout

BASELINE, UPGRADED, ACTIVATION, REPLAY, UNMIGRATED = CHANNELS = range(5)
COLLECT_OBJECTS = 10_000_000
"""The garbage collector's threshold. It is high because converting a state makes millions of
objects, and no garbage."""
WITHDRAWN = (
    "This build was refused or rolled back earlier, so a restart alone does not activate it: "
    "also run `leftfold upgrade --now`."
)


@define
class _Starts:
    """The machines from which replays start, loaded before this process forks. Each fork can take
    each of them once."""

    history: History
    builds: Builds
    _loaded: dict[int, Replay] = field(factory=dict[int, Replay], init=False)
    """The machines, by the index of the snapshot that each was loaded for."""

    def load(self, index: int) -> int:
        """Load the machine that `take(index)` will return, and return the index of its state."""
        machine = self._loaded[self.snapshot_for(index)] = self.take(index)
        # Otherwise a garbage collection in a fork would make it copy all of these pages.
        gc.freeze()
        return machine.state.index

    def take(self, index: int) -> Replay:
        """Return a machine that can replay up to this index, as `begin` does. Use one that is
        already loaded if possible."""
        machine = self._loaded.pop(self.snapshot_for(index), None)
        load_build = self.builds.load
        if machine is None:
            machine = begin(self.history, self.builds.app, index, load=load_build)
        elif load_build is not None:
            # Handlers import from the modules of the build that was loaded last.
            load_build(machine.build or self.builds.start)
        return never_freed(machine)

    def snapshot_for(self, index: int) -> int:
        """Return the index of the newest snapshot up to this index, or 0 if there is none."""
        return max((at for at in self.history.snapshots if at <= index), default=0)


def main() -> int:
    """Load the log and the app, and replay. On failure, print the error and return 1."""
    directory, name, sources, first, last, *channels = sys.argv[1:]
    take_stdout()
    try:
        history = open_history(Path(directory))
        builds = builds_of(history, None, Path(sources), local_name=name)
    except OperatorError as error:
        print(error, file=sys.stderr)
        return 1
    return replay_all(history, builds, int(first), int(last), Forker.of(channels))


def replay_all(history: History, builds: Builds, first: int, last: int, forker: Forker) -> int:
    """Fork the replays, wait for them, and exit. On failure, print the error and return 1."""
    gc.set_threshold(COLLECT_OBJECTS)
    try:
        _fork_all(forker, _Starts(history, builds), first, last)
    except OperatorError as error:
        print(error, file=sys.stderr)
        return 1
    forker.wait()
    os._exit(0)  # Freeing each actor would take as long as a replay.


def _fork_all(forker: Forker, starts: _Starts, first: int, last: int) -> None:
    """Bring the machine `before` to the entry before `first`, and start a fork for each channel."""
    history, builds = starts.history, starts.builds
    starts.load(last)
    loaded_index = starts.load(first - 1)
    if loaded_index == starts.snapshot_for(last):
        # No snapshot lies among the compared entries. So one replay passes all of them, and the
        # `comparer` checks that replay against what clients received. It begins here, and the
        # activation's fork finishes it.
        before = starts.take(first - 1)
        comparer = replay_check.Comparer(history, builds, before, last, starts.take)
        comparer.advance_to(first - 1)
    else:
        forker.fork(REPLAY, _replay(starts, first, last))
        before, comparer = starts.take(first - 1), None
        advance_to(before, history, first - 1)
    has_later_snapshot = starts.snapshot_for(last) >= first
    has_later_build = any(index >= first for index, _ in builds.activations)
    # The next two forks need the state at `last`. With None, they start from the later snapshot.
    start = None if has_later_snapshot else before
    forker.fork(UNMIGRATED, _unmigrated(starts, start, last))
    reading, writing = os.pipe()
    pipe = writing if has_later_build else None
    forker.fork(ACTIVATION, _activation(starts, start, last, pipe, comparer))
    os.close(writing)
    active = before.build
    with open(reading, "rb") as file:
        # Only a replay shows which of the builds that the log names were refused. So wait until the
        # activation's fork has reached `last`, and reports the active build.
        report = file.read() if has_later_build else b""
        if report:
            build, ids = msgspec.msgpack.decode(report)
            active = BuildRecord.read(build) if builds.load else active
            before.state.ids = ids | before.state.ids  # The compared entries use these ids.
    arguments = history, builds, before, first, last
    # Through this pair of sockets, the last two forks tell each other their results' digests.
    upgraded_end, baseline_end = Agreement.pair()
    with upgraded_end.own, baseline_end.own:
        forker.fork(UPGRADED, fold_worker.upgraded(*arguments, active, upgraded_end))
        forker.fork(BASELINE, fold_worker.baseline(*arguments, active, baseline_end))


def _activation(
    starts: _Starts,
    machine: Machine | None,
    last: int,
    pipe: int | None,
    comparer: replay_check.Comparer | None,
) -> Iterator[bytes]:
    """Activate the local app after the entry `last`, exactly as a replica would, and yield the
    result.

    Before that, write the active build and the table of ids to `pipe`, if there is one. If a
    `comparer` is given, it is the one that advances `machine`.

    The order matters. The active build is examined first, since the activation replaces its modules
    and its state. The new build is examined next. The rollback is tried last, since it replaces the
    state again.
    """
    # Reach `last`. Without `builds.load`, the log records no builds, and none can be activated.
    replay = comparer and comparer.finish()
    machine, builds = _at(starts, machine, last), starts.builds
    if pipe is not None:
        with open(pipe, "wb") as file:
            file.write(msgspec.msgpack.encode((machine.state.build, machine.state.ids)))

    # Examine the active build.
    old_schema = full_schema(machine.app)
    # This caches the old build's access rules while its modules are still loaded.
    access_of(machine.app)
    old_app, old_build = machine.app, machine.build
    # The names that have ids in the log, except for migrations that a rollback has undone.
    old_names = {
        name for name, id in machine.state.ids.items() if not is_inverted(machine.state, id)
    }
    is_withdrawn = builds.local_record.is_called(machine.state.withdrawn_build)
    old_query_answers = query_trial.try_active_build(machine) if builds.load else {}
    preview = _preview(machine, builds)

    # Activate the new build, and examine it.
    conversion = Conversion() if builds.load is None else _activate(machine, builds)
    conversion.replay = replay
    migrated_lines = list(fold_worker.listed_actors(machine, conversion.migrated.chosen))
    is_other_code = old_build is not None and not builds.local_record.is_called(old_build.name)
    conversion.is_other_code = is_other_code or old_build is None
    is_accepted = conversion.is_tried and not conversion.refused
    if is_accepted:
        conversion.queries = query_trial.try_new_build(machine, old_query_answers)
    if is_accepted and is_other_code:
        _add_mistakes(conversion, old_app, old_names, machine)
        if is_withdrawn:
            conversion.warnings.append(WITHDRAWN)
        conversion.warnings += preview.warnings
        if preview.new_attributes is not None:
            conversion.new_attributes = preview.new_attributes
            conversion.stored_attributes = constructors.stored_attributes(
                machine.app, machine.state
            )
        _add_way_back(conversion, machine, old_schema, preview.values)
    yield msgspec.json.encode(conversion) + b"\n"
    yield b""  # An empty item flushes the output.
    yield from migrated_lines


@define
class _Preview:
    """What has to be found out before the activation, while the state still belongs to the active
    build."""

    values: StoredValues | None = None
    """The stored values, to compare with those after a rollback. None unless a rollback would run
    inverses, the functions that undo a conversion."""
    new_attributes: constructors.Attributes | None = None
    """The attributes that only the new build's default factories set. None unless both builds hold
    undeclared objects, and the new build is no older."""
    warnings: list[str] = field(factory=list[str])


def _preview(machine: Machine, builds: Builds) -> _Preview:
    """Load the new build to compare it with the active one, and then load the active one again."""
    preview = _Preview()
    old, state = machine.app, machine.state
    record = builds.local_record
    if builds.load is None or machine.build is None:
        return preview
    by_old_factories = constructors.built_by_factories(old)
    with suppress(ActorsError):  # The activation reports it.
        new = builds.load(record)
        new = new.numbered(ids_with(new, old, state))  # Give it the ids that the log would assign.
        if has_new_inverses(old, new):
            preview.values = StoredValues.of(old, state)
        pair = BuildPair(
            old,
            new,
            Rules(record.rules),
            is_rollback=goes_back(record, state),
            compares_values=True,
            way_back=way_back_to(record, state, builds.load),
        )
        if constructors.holds_objects(old) and not pair.is_older:
            by_new_factories = constructors.built_by_factories(new)
            preview.new_attributes = constructors.added(by_old_factories, by_new_factories)
            if not MigrationRules(pair, state).pending:
                preview.warnings += constructors.factory_differences(pair, state)
    builds.load(machine.build)
    return preview


def _add_way_back(
    result: Conversion, machine: Machine, old_schema: Schema, before: StoredValues | None
) -> None:
    """Roll the release back, and record whether and how that is possible. If the values from
    `before` the release are given, record those that the rollback does not restore.

    A plain rollback is tried first. If that is refused because it would drop values, a rollback
    with --drop-values follows, but only if there are values from `before` to compare with.
    """
    new_schema = full_schema(machine.app)
    result.rollback_conditions = rollback_conditions(old_schema, new_schema)
    result.way_back = summary(result.rollback_conditions, old_schema, new_schema)
    refusal = _roll_back(machine, body=b"")
    result.rollback_refused = refusal
    if would_drop_values(refusal):
        losses = values_dropped(refusal)
        result.way_back = f"This release can be rolled back only with --drop-values: {losses}."
        refusal = _roll_back(machine, DROPPING_ROLLBACK) if before else ""
    if refusal:
        only = "only with --drop-actors" if "--drop-actors" in refusal else ""
        verdict = f"can be rolled back {only}" if only else "cannot be rolled back"
        result.way_back = f"This release {verdict}: {refusal.removesuffix('.')}."
    elif before is not None:
        result.not_returned = before.not_returned(machine.app, machine.state)


def _add_mistakes(result: Conversion, old: App, old_names: set[str], machine: Machine) -> None:
    """Add the errors and warnings about a release that the cluster has accepted."""
    new, migrations_run = machine.app, machine.migrated
    result.warnings += widenings_between(old, new, machine.state)
    for finding in (
        *release_findings(old, new, migrations_run),
        *rerun_migrations(old_names, new, migrations_run),
    ):
        if finding.breaks:
            result.errors.append(finding.sentence)
        else:
            result.warnings.append(finding.sentence)
    if migrations_run or machine.release.converted:
        result.old_schema, result.ids = old.shared_schema(), dict(machine.state.ids)


def _roll_back(machine: Machine, body: bytes) -> str:
    """Try the rollback that an entry with this body asks for, and return why it is refused."""
    state = never_freed(machine.state)
    previous = BuildRecord.read(state.previous_build)
    if previous is None or not previous.sources:
        return "the log does not have the sources of the active build"
    machine.apply_entry(state.index + 1, state.time_ns, EntryKind.UPGRADE, body)
    return machine.refused_build


def _activate(machine: Machine, builds: Builds) -> Conversion:
    """Activate the local build, and record what its upcasters and its migrations have changed.

    The changes are found by comparing the actors' encodings at three points: in the old state,
    between the upcasters and the migrations, and at the end. `survey` compares two such points.
    """
    old_types, old_state = machine.app.actor_types, never_freed(machine.state)
    active = machine.build or builds.start
    result = Conversion(is_tried=True, active=active.name, rules=active.rules)
    # The actors between the upcasters and the migrations, and the CPU time at that point. Both stay
    # as they are if no migration runs.
    unmigrated, began_s = Encodings(), 0.0

    def before_migrations(_: object) -> None:
        nonlocal unmigrated, began_s
        unmigrated = encodings_of(machine.state, keyed_types(machine))
        began_s = time.process_time()

    had_invariants = has_invariants(machine)
    gc.disable()  # A replica also disables the garbage collector during a release.
    machine.on_migrations = before_migrations
    result.refused = try_build(machine, builds.local_record)
    result.drops = machine.release.drops
    result.warnings = machine.release.warnings
    if result.refused:
        old_schema = machine.app.schema()
        with suppress(ActorsError):  # If this fails, the refusal already says why.
            new = builds.app_of(builds.local_record)
            new = new.numbered(ids_with(new, machine.app, old_state))
            result.findings = compare(old_schema, new.schema())
        return result
    app, types = machine.app, keyed_types(machine)
    result.warnings = [*result.warnings, *stored_violations(app, machine.state)]
    result.given_up = machine.given_up
    result.dropped = machine.dropped_values
    result.changes_values = machine.release.changes_values
    has_backfills = any(job.migration_id for job in machine.state.jobs.running.values())
    result.needs_trial = has_backfills or had_invariants or has_invariants(machine)
    has_migrated = began_s != 0
    if has_migrated:
        result.started_timers = timers_since(machine, machine.state.index)
        result.migration_seconds = round(time.process_time() - began_s, 3)
        result.migrations = machine.migrated
        result.migrated = survey(unmigrated, encodings_of(machine.state, types), app)
    # The types whose version the release raises. Only these have been through upcasters.
    upcast_types = [
        id for id, new in types.items() if old_types.get(id, new).version != new.version
    ]
    if has_migrated:
        upcast = {id: unmigrated[id] for id in upcast_types}
    else:
        upcast = encodings_of(machine.state, upcast_types)
    result.upcast = survey(encodings_of(old_state, upcast_types), upcast, app)
    return result


def try_build(machine: Machine, record: BuildRecord) -> str:
    """Do what the leader does before it proposes a build, and then apply that entry. Returns why
    the build is refused, or an empty string."""
    # If the build is active already, its entry changes nothing, and the reports of its earlier
    # release would remain. So they are cleared first.
    machine.release = ReleaseReport()
    machine.refused_build = ""
    machine.given_up = []
    machine.dropped_values = []
    if objection := objection_to(machine, record):
        return objection
    state = machine.state
    machine.apply_entry(state.index + 1, state.time_ns, EntryKind.UPGRADE, record.encode())
    return machine.refused_build


def timers_since(machine: Machine, index: int) -> int:
    """Count the pending timers and effects that were started by this entry or a later one."""
    return sum(position_in(id)[0] >= index for id in machine.state.timers.by_id)


def keyed_types(machine: Machine) -> dict[int, ActorType]:
    """Return the actor types by id, without the keyless type that stands in for functions."""
    return {id: actor for id, actor in machine.app.actor_types.items() if not actor.is_keyless}


def _unmigrated(starts: _Starts, machine: Machine | None, last: int) -> Iterator[bytes]:
    """Wait for the keys of the chosen actors, and describe those before and after the upcasters."""
    if request := take_stdin().read():
        actors = msgspec.msgpack.decode(request, type=tuple[list[Actor], list[Actor]])
        machine = _at(starts, machine, last)
        yield from fold_worker.unmigrated(starts.history, starts.builds, machine, *actors)


def _at(starts: _Starts, machine: Machine | None, last: int) -> Machine:
    """Advance `machine`, or else one from a snapshot, to the entry `last`, and return it."""
    machine = machine or starts.take(last)
    advance_to(machine, starts.history, last)
    return machine


def _replay(starts: _Starts, first: int, last: int) -> Iterator[bytes]:
    take_stdin().read()  # Wait until the other replays have ended, which saves memory.
    result = replay_check.compare(starts.history, starts.builds, first, last, starts.take)
    yield msgspec.json.encode(result)
