"""Finds what new code of an app would change, before it is rolled out (`leftfold upgrade --check`).

The *verdict* says whether the cluster would accept the new build. It comes from activating that
build on a copy of the current state, as a replica would, and from nothing else. So it is the
verdict of a cluster with the same data.

Unless the build is refused, the last commands of the log are then replayed twice, each time in a
process of its own and from the state before the first of them. One *side* runs the active build,
and the other the new code. Their answers are compared, and so are their final states, both as the
new code reads them. A new field that keeps its default is no difference. Both sides run under this
Python and its libraries, so they cannot reveal a change in those: replay_check.py does.

That comparison hides what upcasters and migrations do, because both sides go through them: the new
side before the commands, and the old side after them. So their effect on the current state is
listed separately. Queries are tried before and after the activation (query_trial.py), and backfills
and invariants last (release_trial.py).

The phases, in the order in which `check_upgrade` goes through them:

1. Warnings that need only the new code.
2. `_check_activation` picks the commands and starts the forks of check_worker.py. `_run` reads the
   verdict from one fork, and `_compare` the differences from the others. If a side cannot load the
   state before those commands, this phase is repeated with fewer commands.
3. Warnings that compare the new code with the old schema.
4. The trial of backfills and invariants, if the build is accepted.

An *upcaster* converts an actor to a later version of its class. A *migration* runs once, in the
entry that activates the build, and a *backfill* is a job that visits the actors afterwards. A
*finding* is an incompatibility that the two builds' *schemas* show, which describe their classes.
A `Conversion` (change_counts.py) is a worker's report of what the activation has done.
"""

import json
from collections.abc import Iterator
from functools import partial
from itertools import chain, islice, starmap, takewhile
from pathlib import Path
from typing import Literal

import attrs
import msgspec
from attrs import define, field

from ....actors import App, DefinitionError
from ....actors.checks.notices.refusals import Mistake
from ....actors.checks.warnings.declaration_warnings import declaration_warnings
from ....actors.codec.json_values import to_plain
from ....actors.message import message_version
from ....actors.module_watch.watch import unlisted_changes
from ....actors.protocol.rules import NEWEST, OLDEST_LIVE
from ....actors.protocol.slot_layout import COMMAND, EntryKind, SlotType
from ....actors.releases.predicting.advice import advice_for
from ....actors.releases.predicting.constructors import (
    Attributes,
    added,
    lacking_attributes,
    merged,
)
from ....actors.releases.predicting.conversion_check import reordered_conversions
from ....actors.releases.predicting.older_clients import with_rename_kept
from ....actors.releases.predicting.rollback_conditions import Condition
from ....actors.releases.report import Drop
from ....actors.schema.compatibility import Incompatibility, compare
from ....actors.schema.field_compatibility import Schema
from ....actors.system_messages import system_requests as requests
from ....actors.system_messages import web_requests
from ....runtime.builds.app_build import build_of
from ....runtime.builds.load_app import load_app
from ....runtime.builds.login_calls import login_warnings
from ....runtime.builds.source_warnings import (
    code_of,
    refuse_imports_outside,
    settings_as_defaults,
    unused_functions,
)
from ....runtime.errors import OperatorError
from ....runtime.protocol.release import OLDEST_LIVE_RELEASE
from ....runtime.protocol.slots import slots_of
from ....runtime.replica.settings_file import SettingsFile
from ...replicas.kept_record import obstacle_to_keeping
from ...terminal.progress_bar import Advance, progress, waiting
from ..builds import Builds, named_builds
from ..decoding import Line
from ..log_reader import History
from .answer_difference import Answer, Difference, differences, read_answers
from .answer_groups import AnswerGroups
from .change_counts import Conversion, CountedDifferences
from .check_worker import ACTIVATION, CHANNELS, replay_all
from .comparison import Side, StartForks, WorkerOutput, decode, differing_actors, pairs
from .field_alignment import FieldAlignment, records_of
from .release_trial import ReleaseTrial, run_trial
from .replay_check import ReplayCheck
from .state_difference import actor_differences
from .worker import start_own_forks

SHOWN_MAX = 1_000
WINDOW_ENTRIES = 64
"""How many entries are read at once while the log is searched backwards."""
SHORTENING = 10
"""If a side cannot load the state before the commands, the next attempt replays this many times
fewer. The factor is large, since each attempt loads a state."""
ROUTINE = frozenset(
    message_version(request)
    for request in (
        *(web_requests.KeepPresent, web_requests.SetWill, requests.Denied, requests.Fence),
        *(requests.LeaseEffect, requests.FailEffect, requests.KeepHold, requests.ReleaseHold),
        *(requests.NameCluster, requests.StoredDeadLetters, requests.RenewLeases),
        requests.AwaitResults,
    )
)
"""The numbers of leftfold's own requests that run none of the app's commands. They are replayed,
but do not count towards the number of commands to compare. Otherwise they alone would fill that
number after a few idle minutes."""
SKIPPED_RELEASE = (
    f"The cluster is at version {{version}}, and this leftfold serves only from version {OLDEST_LIVE} "
    f"on. First upgrade it to leftfold {OLDEST_LIVE_RELEASE} by the steps in the changelog, until "
    f"`leftfold upgrade` shows version {OLDEST_LIVE}."
)
"""The error for a cluster whose version is older than the oldest that this leftfold serves. Such a
cluster may be unable to reach that version, and would then serve nothing. Only the release of
leftfold that it has skipped can check the missing step."""


@define
class UpgradeCheck:
    """The result of the check."""

    new: str
    """The name of the new build."""
    first: int
    """The first entry that both sides replay. They stop after the entry `last`."""
    last: int
    commands: int
    """How many commands both sides replayed."""
    groups: AnswerGroups
    """The commands that are answered differently, by what differs."""
    verdict: Literal["accepted", "refused", "unknown"] = "unknown"
    """What the cluster would do. It is unknown if the log cannot be replayed here."""
    drops: list[Drop] = field(factory=list[Drop])
    """The stored values that the release drops. After a refusal, it has the values that were found
    until then."""
    warnings: list[str] = field(factory=list[str])
    errors: list[str] = field(factory=list[str])
    """Mistakes that the cluster would accept, such as an upcaster that would run twice."""
    mistakes: list[Mistake] = field(factory=list[Mistake])
    """The mistakes that keep a replica from importing the app. The rest of the check has run
    despite them."""
    conversion: Conversion = field(factory=Conversion)
    not_compared: str = ""
    """Why the comparison has failed, although the build would be accepted."""
    has_begun: bool = False
    """Whether both sides could load the state before the replayed commands."""
    left_out: int = 0
    """How many earlier commands were asked for, but ran on a state that a side cannot load."""
    active: str = ""
    """The name of the active build; empty if the log names none."""
    active_schema: Schema | None = None
    """The active build's schema, or None if the comparison has not come that far."""
    is_known: bool = False
    """Whether the log has the active build's sources. If not, the new code replayed in its
    place."""
    rules: int = NEWEST
    """The active cluster version. The new code replays under the newest version that this leftfold
    has."""
    findings: list[Incompatibility] = field(factory=list[Incompatibility])
    """What the new classes would refuse or misread."""
    answers: int = 0
    """How many commands are answered differently."""
    shown: list[Difference] = field(factory=list[Difference])
    """The first of the commands that are answered differently."""
    state: CountedDifferences = field(factory=CountedDifferences)
    """The differences between the active build's final state, as the new code reads it, and the new
    code's."""
    raises_a_version: bool = False
    """Whether the new code has a later version of an actor, which the active build cannot read."""
    added_classes: list[str] = field(factory=list[str])
    """The actor classes that only the new code has, which the active build cannot read."""
    upcast: CountedDifferences = field(factory=CountedDifferences)
    """What the new code's upcasters make of the current state. These changes do not fail the
    check."""
    migrations: list[str] = field(factory=list[str])
    """The migrations that the upgrade would run."""
    migrated: CountedDifferences = field(factory=CountedDifferences)
    """What the migrations make of the current state, after the upcasters. These changes do not fail
    the check."""
    migration_seconds: float = 0.0
    """The CPU time that the migrations took here. On a cluster, clients would wait that long."""
    given_up: list[str] = field(factory=list[str])
    """The dropped timers, ended jobs and the like that the new code could not use."""
    dropped: list[str] = field(factory=list[str])
    """The values of removed fields in the actors that the migrations pass over."""
    rollback_refused: str = ""
    """Why the stored values rule out a rollback right after the upgrade; empty if they do not."""
    rollback_conditions: list[Condition] = field(factory=list[Condition])
    """What could stand in the way of a later rollback, judged by the types."""
    refused: str = ""
    """Why the new code cannot continue from the current state; empty if it can."""
    replay: ReplayCheck = field(factory=ReplayCheck)
    """How the active build, run here, differs from what the replicas recorded."""
    changes_values: bool = False
    needs_trial: bool = False
    """Whether the release starts backfills, or either build has invariants."""
    trial: ReleaseTrial = field(factory=ReleaseTrial)
    not_kept: str = ""
    """Why this replica could not keep the state from before a release that changes values."""

    @property
    def passes(self) -> bool:
        """Whether nothing breaks, and nothing differs."""
        breaks = self.mistakes or self.errors or any(finding.breaks for finding in self.findings)
        differs = (
            self.answers
            or self.state.actors
            or not self.replay.passes
            or self.conversion.queries.failures
        )
        return self.trial.passes and not (breaks or self.refused or differs or self.not_compared)

    @property
    def undeclared(self) -> list[Drop]:
        """The drops that the build does not name."""
        return [drop for drop in self.drops if not drop.is_declared]

    @property
    def is_safe(self) -> bool:
        """Whether the release can be rolled out, even if some answers differ.

        The cluster must accept the build, its backfills must succeed, and the invariants must still
        hold. It must not have `errors`, such as a conversion that would run twice. And it must not
        come with a Python or a library under which a replica could not replay its log.
        """
        stops_replicas = self.replay.changes and not self.replay.passes
        is_harmful = self.mistakes or self.errors or stops_replicas
        return self.verdict == "accepted" and not is_harmful and self.trial.passes

    @property
    def not_tried(self) -> list[str]:
        """The parts of an accepted release about which the check says nothing."""
        parts = [*self.conversion.queries.not_tried(), *self.trial.not_tried()]
        if self.verdict == "accepted" and not self.is_known:
            parts.append("backfills and invariants: the log does not have the active sources")
        elif self.changes_values and not (self.trial.invariants or self.trial.failure):
            parts.append("whether the new values are right: the app declares no @invariant")
        if self.replay.changes and self.replay.snapshot != self.last:
            since = f" after entry {self.replay.snapshot}" if self.replay.snapshot else ""
            parts.append(
                f"whether this Python and these libraries store the same values{since}: only a "
                "snapshot shows the replicas' values, so run `leftfold snapshot` and check again"
            )
        return parts

    def to_dict(self) -> Line:
        """Convert the check's results to plain values."""
        return {
            "verdict": "refused" if self.mistakes else self.verdict,
            "is_safe": self.is_safe,
            "passes": self.passes,
            "drops": [attrs.asdict(drop) for drop in self.drops],
            "warnings": self.warnings,
            "errors": self.errors,
            "mistakes": [
                {"problem": problem, "remedy": remedy, "file": place.file, "line": place.line}
                for problem, remedy, place in self.mistakes
            ],
            "not_compared": self.not_compared or None,
            "build": self.active or None,
            "build_has_sources": self.is_known,
            "new_build": self.new,
            "rules": self.rules,
            "new_rules": NEWEST,
            "findings": [finding.to_dict() for finding in self.findings],
            "refused": self.refused or None,
            "from": self.first,
            "to": self.last,
            "commands": self.commands,
            "commands_left_out": self.left_out,
            "different_answers": self.answers,
            "answers": [attrs.asdict(difference) for difference in self.shown],
            "answer_groups": [attrs.asdict(group) for group in self.groups.by_size()],
            "state": self.state.to_dict(),
            "failing_queries": self.conversion.queries.failures,
            "raises_a_version": self.raises_a_version,
            "added_classes": self.added_classes,
            "upcast": self.upcast.to_dict(),
            "migrations": self.migrations,
            "migrated": self.migrated.to_dict(),
            "migration_seconds": self.migration_seconds,
            **self.trial.to_dict(),
            "not_tried": self.not_tried,
            "not_kept": self.not_kept or None,
            "given_up": self.given_up,
            "dropped": self.dropped,
            "rollback": self.conversion.way_back or None,
            "not_returned": self.conversion.not_returned,
            "rollback_refused": self.rollback_refused or None,
            "rollback_conditions": [attrs.asdict(each) for each in self.rollback_conditions],
            "replay": attrs.asdict(self.replay) | {"state": self.replay.state.to_dict()},
        }


def check_upgrade(
    history: History,
    name: str,
    sources: Path,
    last: int,
    builds: Builds | None = None,
    sample: int | None = None,
    saved: Schema | None = None,
) -> UpgradeCheck:
    """Compare the app `name` in `sources` with the builds of the log, over its `last` commands.
    Each backfill visits at most `sample` actors. The `saved` schema tells the order of the releases.
    Raises OperatorError if the app cannot be imported.

    A worker (worker.py) may pass the `builds` that it has loaded, if it has run none of their
    handlers. The replays are then its own forks, and need not import anything again.
    """
    app = load_app(name, sources) if builds is None else builds.local_app
    side = Side("The new code", history, name, sources)
    code = code_of(app, name)
    refuse_imports_outside(code)
    warnings = [*settings_as_defaults(app, code), *map(str, unused_functions(app, code))]
    result = _check_activation(side, app, last, builds)
    result.warnings += warnings
    # Only `leftfold dev` passes builds, and it needs none of these checks: it releases each saved
    # change in turn, and its replica prints the warnings.
    if builds is None:
        result.warnings += declaration_warnings(app)
        if result.rules < OLDEST_LIVE:
            result.errors.append(SKIPPED_RELEASE.format(version=result.rules))
        for finding in _out_of_order(app, saved, result.conversion):
            if finding.breaks:
                result.errors.append(finding.sentence)
            else:
                result.warnings.append(finding.sentence)
        if result.active_schema is not None:
            settings = SettingsFile.find(directory=sources)
            result.warnings += login_warnings(result.active_schema, app, settings)
    if result.verdict == "accepted" and result.needs_trial:
        result.trial = run_trial(side, sample, builds)
    if result.changes_values:
        result.not_kept = obstacle_to_keeping(history.directory)
    return result


def _out_of_order(app: App, saved: Schema | None, conversion: Conversion) -> list[Incompatibility]:
    """Return the findings about conversions that would run in another order than the `saved` schema
    implies.
    """
    if not conversion.old_schema:
        return []
    new = app.numbered(conversion.ids)
    try:
        findings = reordered_conversions(saved, conversion.old_schema, new, conversion.migrations)
        return list(findings)
    except DefinitionError as error:
        return [
            Incompatibility("app", 0, False, f"The app does not fit the saved schema: {error}.")
        ]


def _check_activation(side: Side, app: App, wanted: int, builds: Builds | None) -> UpgradeCheck:
    """Find the verdict, and compare as many of the last `wanted` commands as can be replayed."""
    history = side.history
    new_build = str(build_of(app, side.app.partition(":")[0]))
    # The fields of the new classes. Their defaults go through JSON, as the workers' answers do, so
    # that the two can be compared.
    records = records_of(app, lambda value: json.loads(json.dumps(to_plain(value))))
    advice = advice_for(app)

    def check(count: int, *, after: int) -> UpgradeCheck:
        """Make one attempt, with the last `count` commands that follow the entry `after`."""
        first, commands = last_commands(history, count, after=after)
        groups = AnswerGroups(FieldAlignment.of(records))
        result = UpgradeCheck(new_build, first, history.last, commands, groups, warnings=[*advice])
        if builds is None:
            start = side.start_forks("check_worker", first, history.last)
        else:
            start = partial(
                start_own_forks, partial(replay_all, history, builds, first, history.last)
            )
        _run(side, start, result)
        return result

    # With `after=history.last`, no command is replayed, and both sides begin at the current state.
    if not wanted:
        return check(wanted, after=history.last)
    full = check(wanted, after=history.earliest or 0)
    if full.has_begun or full.verdict == "refused" or not full.commands:
        return full

    # A side could not load the state before those commands, which need not be a fault of the new
    # code. That state may belong to a build that was rolled back, or hold a job that has ended
    # since, or a value that an operator has corrected. So first try the current state, without any
    # commands. If that loads, look for a longer replay that works, with ever fewer commands.
    shorter = check(wanted, after=history.last)
    if not shorter.has_begun:
        return shorter
    after = max(full.first, _last_change_of_build(history))
    count = full.commands
    while count:
        attempt = check(count, after=after)
        if attempt.has_begun:
            shorter = attempt
            break
        count = min(count, attempt.commands) // SHORTENING
    shorter.left_out = full.commands - shorter.commands
    return shorter


def _last_change_of_build(history: History) -> int:
    """Return the index of the last entry that may have changed the build, or 0 if there is none."""
    named = (index for index, _ in named_builds(history))
    # `named_builds` mistakes a refused attempt for the change, and so misses the later attempt that
    # succeeds.
    tried = (entry.index for entry, _ in history.build_entries() if entry.kind == EntryKind.UPGRADE)
    return max(chain(named, tried), default=0)


def last_commands(history: History, count: int, *, after: int) -> tuple[int, int]:
    """Return the index of the entry in which the last `count` commands begin, and the number of
    commands from there on. Only the entries after the index `after` count."""
    first, total, end = history.last + 1, 0, history.last
    while end > after and total < count:  # Backwards, since the log may be much longer.
        start = max(after, end - WINDOW_ENTRIES)
        entries = [*history.entries(start + 1, end)]
        for entry, body in reversed(entries):
            if entry.kind == EntryKind.COMMANDS and total < count:
                first = entry.index
                total += sum(starmap(_is_compared, slots_of(body)))
        end = start
    return (first, total) if total else (history.last + 1, 0)


def _is_compared(kind: int, message_id: int, slot: memoryview) -> bool:
    """Whether a slot is a command that counts, and not one of the ROUTINE requests."""
    if kind != SlotType.COMMAND:
        return False
    if message_id != requests.SYSTEM:
        return True
    # All of leftfold's own requests have the message id SYSTEM. The version tells their class.
    *_, version = COMMAND.unpack_from(slot)
    return version not in ROUTINE


def _run(side: Side, start: StartForks, result: UpgradeCheck) -> None:
    """Fill in the verdict, and then the comparison."""
    with side.trace_forks(start, len(CHANNELS)) as outputs:
        try:
            conversion = _conversion(outputs)
            _add_verdict(conversion, result)
            if not conversion.refused:
                _compare(outputs, conversion, result)
                # If the log lacks the active build's sources, no activation was tried. A comparison
                # that ran to its end is then the only evidence for a verdict.
                result.verdict = "accepted"
        except OperatorError as error:
            # Once the activation has accepted the build, a failure only spoils the comparison.
            if result.verdict == "accepted":
                result.not_compared = str(error)
            else:
                result.refused = str(error)


def _conversion(outputs: list[WorkerOutput]) -> Conversion:
    with waiting("loading the state, and converting it for the new code"):
        try:
            return msgspec.json.decode(next(outputs[ACTIVATION].lines()), type=Conversion)
        except OperatorError:
            # The worker writes its own errors to the first channel. If it has failed before it
            # forked, reading that channel raises the real error.
            next(outputs[0].lines(), None)
            raise


def _add_verdict(conversion: Conversion, result: UpgradeCheck) -> None:
    """Copy the outcome of the activation into the result, if the activation could be tried."""
    if not conversion.is_tried:
        return
    result.verdict = "refused" if conversion.refused else "accepted"
    result.refused = conversion.refused and f"{conversion.refused.removesuffix('.')}."
    result.active = conversion.active
    result.is_known = True
    result.rules = conversion.rules
    result.findings = conversion.findings
    result.drops = conversion.drops
    result.warnings += conversion.warnings + conversion.not_returned
    result.errors = conversion.errors
    result.conversion = conversion
    result.given_up = conversion.given_up
    result.dropped = conversion.dropped
    result.changes_values, result.needs_trial = conversion.changes_values, conversion.needs_trial
    result.trial.started_timers = conversion.started_timers
    result.rollback_refused = conversion.rollback_refused
    result.rollback_conditions = conversion.rollback_conditions


def _compare(outputs: list[WorkerOutput], conversion: Conversion, result: UpgradeCheck) -> None:
    """Read the forks' outputs, and fill in the differences.

    Both sides write the same sections in the same order: a line about the build, the answers up to
    an empty line, a line of the attributes that constructors have set, and the actors. Before its
    actors, the new side also has a line with the module variables that it has changed.
    """
    first, last = result.first, result.last
    old_side, new_side, activation, replay, unmigrated = outputs
    new_lines, old_lines = new_side.lines(), old_side.lines()
    with waiting("loading the state, and converting it for the new code"):
        # The old side is read first, so that its build is known even if the new code refuses the
        # state, in which case reading the new side raises.
        old_build = decode(next(old_lines, b"{}"))
        result.active, result.is_known = old_build["build"], old_build["has_sources"]
        result.rules, result.active_schema = old_build["rules"], old_build["schema"]
        new_build = decode(next(new_lines, b"{}"))
        result.has_begun = True
        schemas = old_build["schema"], new_build["schema"]
        result.findings = [with_rename_kept(finding, *schemas) for finding in compare(*schemas)]
        new_answers = _begun(read_answers(_until_empty_line(new_lines)))
        old_answers = _begun(read_answers(_until_empty_line(old_lines)))
    with progress("comparing", last - first + 1, "entries") as advance:
        old_answers = _with_progress(old_answers, lambda index: advance(index - first + 1))
        for difference in differences(old_answers, new_answers):
            if not result.groups.add(difference):
                continue
            result.answers += 1
            if result.answers <= SHOWN_MAX:
                result.shown.append(difference)
    with waiting("comparing the states"):
        _add_lacking_attributes(next(old_lines), next(new_lines), conversion, result)
        result.errors += unlisted_changes(msgspec.json.decode(next(new_lines)))
        actors = differing_actors(old_side, new_side)
        for old_actor, new_actor in actors:
            result.state.add(old_actor, new_actor)
        _add_conversion(conversion, activation, unmigrated, result)
    with waiting("comparing a replay with what clients received"):
        result.replay = conversion.replay or _checked_replay(replay)
    result.raises_a_version = _raises_a_version(*schemas)
    result.added_classes = _added_classes(*schemas)
    if conversion.is_tried:
        result.findings = [*_unsettled(result, *schemas)]


def _add_lacking_attributes(
    old_line: bytes, new_line: bytes, conversion: Conversion, result: UpgradeCheck
) -> None:
    """Add an error for each attribute that only the new code's constructors set, and that stored
    objects therefore lack. The lines say what each side's constructors set during its replay."""
    old, new = (msgspec.json.decode(line, type=Attributes) for line in (old_line, new_line))
    suspects = merged(added(old, new), conversion.new_attributes)
    for mistake in lacking_attributes(suspects, conversion.stored_attributes):
        result.errors.append(f"{mistake[0].upper()}{mistake[1:]}.")


def _unsettled(result: UpgradeCheck, old: Line, new: Line) -> Iterator[Incompatibility]:
    """Yield the findings that still matter after a build was accepted. `old` and `new` are the
    schemas, which have a table of "actors" and one of "messages", each by id.

    A finding is a suspicion that is based on the types alone. The activation has shown that the
    stored values are fine, so what is left concerns clients, or values that may yet be written.
    A finding about a class that is only ever stored therefore becomes harmless (`breaks=False`).
    It is left out if that class is gone. It is also left out if it concerns a removed field, unless
    the build drops values that it does not declare.
    """
    for finding in result.findings:
        table, id = f"{finding.kind}s", str(finding.id)
        # For a message, "taken" describes the method that takes it. Clients cannot send the message
        # of a timer or of an internal method, so like an actor it is only stored.
        method = old[table].get(id, {}).get("taken")
        is_only_stored = finding.kind == "actor" or (
            method and (method["kind"] == "on_timer" or method["internal"])
        )
        if method and str(method["actor"]) not in new["actors"]:
            yield attrs.evolve(finding, breaks=False)  # The method has gone with its actor class.
        elif not is_only_stored or id not in old[table]:
            yield finding
        elif finding.lost_field and finding.breaks and result.undeclared:
            yield finding  # This looks like a rename without `Was`, and values are lost.
        elif id in new[table] and not finding.lost_field:
            yield attrs.evolve(finding, breaks=False)


def _checked_replay(output: WorkerOutput) -> ReplayCheck:
    """Let the fork of replay_check.py run, and return its result. It runs the log's own builds, so
    its errors are labeled as the log's, and not as the new code's."""
    output.side = attrs.evolve(output.side, label="The log")
    output.ask_for({})  # Closing its stdin lets the fork begin.
    return msgspec.json.decode(b"".join(output.lines()), type=ReplayCheck)


def _raises_a_version(old: Line, new: Line) -> bool:
    return any(
        actor["version"] != new["actors"].get(id, actor)["version"]
        for id, actor in old["actors"].items()
    )


def _added_classes(old: Line, new: Line) -> list[str]:
    added = (actor for id, actor in new["actors"].items() if id not in old["actors"])
    return sorted(actor["name"] for actor in added if "keyless" not in actor)


def _add_conversion(
    conversion: Conversion, after: WorkerOutput, before: WorkerOutput, result: UpgradeCheck
) -> None:
    """Describe what the upcasters and the migrations have changed. `after` is the output of the
    fork that has run the migrations, and `before` that of the fork that has not.
    """
    chosen = conversion.upcast.chosen, conversion.migrated.chosen
    result.migrations = conversion.migrations
    result.migration_seconds = conversion.migration_seconds
    # `before` writes two sections with an empty line between them. The first has each actor that is
    # chosen for the upcasters, before and after those. The second has the actors that are chosen
    # for the migrations, before those, and `after` has the same actors afterwards.
    lines: Iterator[bytes] = iter(())
    if any(chosen):
        before.ask_for(chosen)
        lines = before.lines()
    upcast = map(decode, _until_empty_line(lines))
    # Each actor has two lines in a row, so zipping the iterator with itself pairs them.
    for old_line, new_line in zip(upcast, upcast, strict=True):
        if any(actor_differences(old_line, new_line)):
            result.upcast.add(old_line, new_line)
    for old_line, new_line in pairs(lines, after.lines()):
        result.migrated.add(old_line, new_line)
    result.upcast.add_others(conversion.upcast)
    result.migrated.add_others(conversion.migrated)


def _until_empty_line(lines: Iterator[bytes]) -> Iterator[bytes]:
    """Return the rest of the current section of a fork's output."""
    return takewhile(b"\n".__ne__, lines)


def _begun(answers: Iterator[Answer]) -> Iterator[Answer]:
    """Wait for the first answer, so that the time to load a state does not count in the rate of the
    progress display."""
    return chain(list(islice(answers, 1)), answers)


def _with_progress(answers: Iterator[Answer], advance: Advance) -> Iterator[Answer]:
    """Yield the answers, and report the index of each one's entry."""
    for answer in answers:
        advance(answer.position[0])
        yield answer
