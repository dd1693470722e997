"""Follows which build of the app is active, and tells consensus and the operator when that changes.

A *build* is one version of the app's code, and its *record* is what the log holds of it. The
*offered* build is the one that this replica was started with. The *machine* applies the entries to
the actors, and decides whether an entry activates a build. This module only reports the outcome.

A record has several `names`, since it identifies both code and data files, and later versions of
leftfold may name a build differently. `name` is the one that operators see.
"""

import gc
from collections.abc import Callable
from typing import Any

from attrs import define, evolve, field, frozen

from ...actors import _native
from ...actors.app import App
from ...actors.machine.machine import Machine
from ...actors.machine.recording.activities import TimeRow
from ...actors.machine_state.state import State
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.slot_layout import HANDLER_WORDS, EntryKind
from ...actors.releases.converting.build_change import Indexes
from ...shm import Counters
from ..protocol import slots
from ..protocol.build_names import Build
from ..protocol.build_slots import ActiveBuild
from ..replica.running_command import (
    BUILD_ENTRY,
    MAY_ARCHIVE,
    RunningCommand,
)
from .active_build import active_build_of, may_archive
from .build_analysis import Widenings, analyze_release, analyze_rollback
from .build_check import BuildCheck
from .preparer import Preparer
from .upgrade_reports import describe_withdrawn_build, report_upgrade, upgrade_warnings

BUILD_ENTRIES = (EntryKind.TERM_START, EntryKind.UPGRADE)
"""The kinds of entries that can activate a build."""

Announce = Callable[[ActiveBuild], None]
"""Sends a description of the active build to consensus."""


@frozen
class FormerBuild:
    """What the machine held before an entry that may have activated another build."""

    record: bytes
    app: App
    state: State
    indexes: Indexes | None

    @classmethod
    def of(cls, machine: Machine) -> FormerBuild:
        return cls(machine.state.build, machine.app, machine.state, machine.indexes)


@define(eq=False)
class BuildChanges:
    """Call `before` and `after` around each of the BUILD_ENTRIES."""

    offered: BuildRecord
    """The build that this replica was started with."""
    build_check: BuildCheck
    preparer: Preparer
    running_command: RunningCommand
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    first_record: Callable[[Build], BuildRecord | None] = lambda _: None
    """Returns the record of a build whose name was logged by leftfold's first release, if this code
    differs from that build only in leftfold's own apps."""
    on_build: Callable[[Machine], None] = lambda _: None
    """Called when another build has become active."""
    since: int = field(default=0, init=False)
    """The entry at which the active build replaced another, or 0 if that is unknown."""
    _has_replayed: bool = field(default=False, init=False)
    _widenings: Widenings = field(factory=Widenings, init=False)
    """The warnings about wider access for each possible change of build, computed in advance."""
    _unloadable: dict[str, str] = field(factory=dict[str, str], init=False)
    """The earlier builds that no longer import, by their names, each with the reason."""

    def before(self, machine: Machine, entry: slots.EntryHeader, body: memoryview) -> memoryview:
        """Return the body that the machine should apply for this entry."""
        if entry.kind == EntryKind.TERM_START and machine.build is None:
            first = self.first_record(Build.read(body))
            body = body if first is None else memoryview(first.encode())
        self.running_command.words[BUILD_ENTRY] = entry.index
        machine.on_migrations = lambda names: self.report({"migrations": names})
        return body

    def after(
        self,
        machine: Machine,
        former: FormerBuild,
        entry: slots.EntryHeader,
        body: memoryview,
        announce: Announce,
        *,
        is_replayed: bool,
    ) -> None:
        """Tell consensus and the operator if the entry has activated or refused a build."""
        # Three things may have changed, each on its own: the state object, if it was converted; the
        # app, if other code runs now; and the record, which also names the data files and the
        # cluster version.
        if machine.state is not former.state:
            self.preparer.retire(former.state, former.indexes)
        build = machine.build
        has_switched = machine.app is not former.app and not is_replayed
        warnings = self._warnings(former, machine) if has_switched else []
        has_new_record = machine.state.build != former.record
        # `refused_build` is the reason for a refusal, or "".
        if build is not None and (has_new_record or machine.refused_build):
            replaced = BuildRecord.read(former.record)
            if has_new_record:
                self.build_check.build = Build.read(build.names)
                self.on_build(machine)
            if replaced is not None and replaced.names != build.names:
                self.since = entry.index
                self.counters.counters["build_activated_ms"].set(entry.time_ns // 1_000_000)
            # A log from before builds were recorded names its first build only now.
            is_first = not former.record and entry.index > 1
            announce(evolve(self._active_build(machine), is_first=is_first, warnings=warnings))
            if is_replayed:
                return
            if machine.refused_build:
                self._report_refusal(machine, build, entry, body)
            else:
                _freeze_objects(machine)
                self._report_activation(replaced, build, entry.index)
        if has_switched:
            report_upgrade(former.app, machine, warnings, self.report)

    def restart(self, machine: Machine, announce: Announce) -> None:
        """Continue with a machine that was restored from a snapshot."""
        self.since = 0
        self.on_build(machine)
        if machine.state.build:
            announce(self._active_build(machine))

    def end_replay(self, machine: Machine, announce: Announce) -> None:
        """Report whatever stands in the way of the offered build, or of a rollback."""
        self._has_replayed = True
        if self.preparer.objection(machine):
            announce(self._active_build(machine))
        # Try each build that a rollback could return to.
        for encoded in (machine.state.previous_build, machine.state.previous_code):
            record = BuildRecord.read(encoded)
            if not record:
                continue
            obstacle, widenings = analyze_rollback(machine, record)
            self._widenings |= widenings
            if obstacle:
                self._unloadable[record.names] = obstacle
        if self._unloadable:
            announce(self._active_build(machine))
        self._widenings |= analyze_release(machine, self.offered)
        if machine.build is not None and self.offered.is_called(machine.state.withdrawn_build):
            self.report({"notice": describe_withdrawn_build(machine)})

    def _warnings(self, former: FormerBuild, machine: Machine) -> list[str]:
        """Return the warnings about the switch that has just happened. Those about wider access are
        reused if `end_replay` has computed them for this pair of builds."""
        old, new = BuildRecord.read(former.record), machine.build
        known_widenings = self._widenings.get((old.names, new.names)) if old and new else None
        return upgrade_warnings(former.app, machine, known_widenings, self._called_messages())

    def _called_messages(self) -> set[int]:
        """Return the ids of the messages that were called, from the metrics, which keep the rows of
        earlier builds."""
        # This is a flat table, with a row of HANDLER_WORDS words for each handler.
        words = self.counters.words["times"]
        starts = range(0, len(words), HANDLER_WORDS)
        rows = (TimeRow(*words[at : at + HANDLER_WORDS]) for at in starts)
        return {row.id for row in rows if row.calls}

    def _active_build(self, machine: Machine) -> ActiveBuild:
        """Describe the active build, and update the metrics on the offered one."""
        active, offered = machine.build or self.offered, self.offered
        is_refused = offered.is_called(machine.refused_name)
        is_active = offered.is_called(active.name) or active.is_called(offered.name)
        self.counters.counters["build_refused"].set(is_refused)
        self.counters.counters["build_waiting"].set(not (is_active or is_refused))
        self.running_command.words[MAY_ARCHIVE] = may_archive(machine.app)
        objection = self.preparer.objection(machine) if self._has_replayed else ""
        previous = BuildRecord.read(machine.state.previous_build)
        obstacle = self._unloadable.get(previous.names, "") if previous else ""
        described = active_build_of(machine)
        return evolve(described, since=self.since, objection=objection, no_way_back=obstacle)

    def _report_refusal(
        self, machine: Machine, active: BuildRecord, entry: slots.EntryHeader, body: memoryview
    ) -> None:
        proposed = BuildRecord.read(bytes(body))
        is_proposed_here = proposed is not None and proposed.is_called(machine.refused_name)
        if entry.kind == EntryKind.TERM_START and not is_proposed_here:
            return  # An earlier entry has reported the refusal.
        reason = machine.refused_build.removesuffix(".")
        message = (
            f"Build {machine.refused_name} of the app is not activated: {reason}. Build "
            f"{active.name} stays active."
        )
        self.report({"warning": message})

    def _report_activation(
        self, replaced: BuildRecord | None, build: BuildRecord, index: int
    ) -> None:
        if replaced is None:
            return
        if replaced.name != build.name:
            self.report(
                {"notice": f"From entry {index} on, build {build.name} of the app is active."}
            )
        elif Build.read(replaced.names).data != Build.read(build.names).data:
            self.report({"notice": f"From entry {index} on, the app reads other data files."})


def _freeze_objects(machine: Machine) -> None:
    """Freeze all objects after a change of build, since all actors may be new objects that live
    long.

    If any actor is a *graph* (it shares objects or holds undeclared values), collect garbage first.
    Such actors leave garbage with reference cycles. Once frozen, that would stay forever, and keep
    alive all of the former state that it refers to.
    """
    if _native.count_owned():
        machine.collect_garbage(1)
    gc.freeze()
