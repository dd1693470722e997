"""Activates a build: at the log entry that names a new version of the app, the new code takes over
the state, or is refused.

Suppose that the new build renames `Account.euros` to `cents`, and has a migration that opens a fee
account. Every stored `Account` has to be converted and the migration has to run, at the same entry
on every replica. If the migration raises, clients must go on with the old code and the old actors,
as if nothing had happened.

So the work is ordered by what can be undone. First a *judge* decides whether any stored value would
be lost or misread (judges.py), and the actors are converted into a second state. The migrations
then run on that state as one transaction. Only after that do the changes follow that cannot be
undone, such as rewriting the stored messages that both states share. A *preparation* may have
converted most actors in advance (converting/preparation.py).

A *rollback* is an operator's return to the previous build, and takes the same steps. Any other
change of build is a *rollout*. A build that was refused or rolled back is *withdrawn*: it is not
tried again until an operator asks.

The work is shared by three objects. The judge gives the verdict. The `Transfer` holds the judge,
and carries out its plan for the timers and the other stored messages. The `Takeover` is the
converted state. Each build names a cluster version, whose *rules* are named behaviors such as
`values_kept`. An old log has to replay as it first ran, so the tests of rules keep the old ways.

`Activation.run` lists the steps, whose order is replicated. They guarantee:

- The outcome depends only on the entry, the state and the code of the two builds, so it is the same
  on all replicas, whether or not they have prepared for it.
- After a refusal, the old build is active and loaded, and the state is as it was. It only notes
  the refusal, so that neither a restart nor a new leader tries that build again.

The machine enters this file at `change_build`, which reads the entry and runs an `Activation`. The
functions after that class run the migrations (`migrate`), create the judge (`_transfer`), and begin
a preparation (`preparation_for`). A *build record* (`BuildRecord`) names a build and its cluster
version. A `build` of type bytes is such a record in its encoded form.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from attrs import Factory, define, evolve, frozen

from ..app import App
from ..clock.schedules import changes_zones, check_zones
from ..context import Output
from ..errors import ActorDoesNotFit, ActorsError, BuildRefused
from ..limits import MIGRATION_OUTPUTS_MAX, Limits
from ..machine import adoption
from ..machine.execution import Executor
from ..machine.transaction_executor import TransactionExecutor
from ..machine_state.state import State
from ..machine_state.timers import Timers
from ..protocol.build_bodies import BuildBody
from ..protocol.build_record import (
    BuildRecord,
)
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.rules import FIRST, NEWEST, Rules
from ..protocol.slot_layout import EntryKind
from ..schema.routes import Route
from ..snapshot.jobs import check_jobs_can_continue
from ..snapshot.reader import LoadBuild
from . import cluster_versions
from .cluster_versions import Stage, Switch
from .converting import build_change
from .converting.build_change import Indexes, Takeover
from .converting.former_state import FormerState, serving_former_state
from .converting.preparation import Preparation, Prepared, is_worthwhile
from .converting.timer_successors import TimerSuccessors
from .judge_protocol import Judge, MigrationRun, Verdict
from .judges import compares_values, goes_back, transfer_for, try_upcasters, way_back_to
from .judging.build_pair import BuildPair
from .judging.message_rewrites import MessageRewrites
from .judging.module_changes import constant_warnings, refuse_unlisted
from .judging.refusals import fitting
from .judging.way_back import UndoneMigrations
from .judging.zone_changes import zone_faults
from .predicting.attribute_types import retyping_warnings
from .predicting.refusal_reasons import RefusalReasons
from .predicting.skipped_hooks import skipped_hook_warnings
from .report import ReleaseReport, counted
from .transfer import Transfer
from .undoing import check_undoing, invertible_migrations, undo

ABORTED = "an operator has aborted its activation"
REFUSAL_MAX = 4_000
"""The maximum stored length of the reason why a build could not load the state."""
REFUSED_EARLIER = "it was refused earlier, and `leftfold upgrade --check` with its code shows why"
"""The reason that the state stores for a refusal. The real reason is not stored, since it may quote
an exception or personal data."""


class Upgradable(Protocol):
    """All that an activation uses of a `Machine`, which documents these names."""

    # The activation reads these.
    build: BuildRecord | None
    active_rules: Rules
    limits: Limits
    seed: int
    load: LoadBuild | None
    preparation: Preparation | None
    # The activation replaces these.
    app: App
    state: State
    # The activation reports through these.
    refused_name: str
    refused_build: str
    migrated: list[str]
    migration_error: BaseException | None
    dropped_values: list[str]
    given_up: list[str]
    release: ReleaseReport
    on_migrations: Callable[[dict[int, str]], None]

    @property
    def indexes(self) -> Indexes | None: ...

    def stop_preparing(self) -> None: ...

    def renew_executor(
        self, limits: Limits | None = None, indexes: Indexes | None = None
    ) -> Executor: ...


@frozen
class Request:
    """The change of build that an entry asks for."""

    record: BuildRecord
    build: bytes
    """The record as the state will hold it, without the operator's consent."""
    withdrawn: str
    """The name of the build that is being rolled back; empty unless this is a rollback."""
    may_drop: bool
    """Whether an operator has consented to the loss of stored values."""
    dropped_classes: tuple[str, ...] = ()
    """The classes whose actors an operator wants a rollback to drop."""
    undoes_migrations: bool = False
    """Whether an operator has asked to treat the switch as a rollback, though the build is not the
    previous one."""

    def is_rollback_of(self, state: State) -> bool:
        """Tell whether the switch counts as a rollback: an operator has said so, or the build is
        the previous one."""
        return self.undoes_migrations or goes_back(self.record, state)

    @property
    def rules(self) -> Rules:
        """The rules that take effect with the build."""
        return Rules(self.record.rules)


def change_build(machine: Upgradable, kind: int, body: BuildBody, *, is_skipped: bool) -> None:
    """Switch to the build that a TERM_START or UPGRADE entry names, if any.

    Two kinds of entry only record a refusal: one that an operator has skipped (`is_skipped`), and
    one in which the leader says that it has refused the build before proposing it.
    """
    if is_skipped:
        _abort(machine, body.record)
    elif body.refusal:
        names, reason = body.refusal
        _note_refusal(machine, BuildRecord(names, NEWEST), reason, is_rollout=True)
    elif request := _request_in(machine, kind, body):
        Activation(
            machine, request, machine.build, machine.app, machine.state, machine.indexes
        ).run()


def _request_in(machine: Upgradable, kind: int, body: BuildBody) -> Request | None:
    """Return the change of build that an entry asks for, or None if it leaves the active build in
    place."""
    state = machine.state
    record, build, withdrawn = body.record, body.text, ""
    if body.is_rollback and machine.build is not None:
        build = state.previous_build
        record = BuildRecord.read(build)
        withdrawn = machine.build.name_beside(record)
    if record is None or build == state.build:
        return None
    if kind == EntryKind.TERM_START and record.is_called(state.withdrawn_build):
        return None  # An election must not undo a rollback, or overrule a refusal.
    undoes = body.undoes_migrations and Rules(record.rules).conversions_inverted
    return Request(record, build, withdrawn, body.may_drop, body.dropped_classes, undoes)


def _abort(machine: Upgradable, record: BuildRecord | None) -> None:
    """Refuse a build because an operator has skipped its entry. Like a build that was rolled back,
    it is not tried again until an operator asks for that."""
    if record is None or machine.build is None or record.is_called(machine.build.name):
        return
    if Rules(record.rules).values_kept:
        machine.state.withdrawn_build = record.name
        _note_refusal(machine, record, ABORTED, is_rollout=True)


def _note_refusal(
    machine: Upgradable, record: BuildRecord, reason: str, *, is_rollout: bool
) -> None:
    """Report a refusal. If the build was being rolled out, also mark it as withdrawn."""
    active = machine.build
    # The record of a build that the leader has refused has no cluster version, so use the active
    # one to choose its name.
    name = evolve(record, rules=machine.active_rules.version).name_beside(active)
    machine.refused_name = name
    machine.refused_build = reason[:REFUSAL_MAX]
    # The active build must never be marked as withdrawn. A build may have several names.
    is_other_build = active is not None and (
        name != record.name or not record.is_called(active.name)
    )
    if is_rollout and is_other_build and Rules(record.rules).refusals_remembered:
        state = machine.state
        state.withdrawn_build = name
        # Under older rules, snapshots have no field for the reason.
        if machine.active_rules.refusals_remembered:
            state.build_refusal = ABORTED if reason == ABORTED else REFUSED_EARLIER


@define(eq=False)
class Activation:
    """One attempt to activate a build, with what it takes to undo that attempt."""

    machine: Upgradable
    request: Request
    old_record: BuildRecord | None
    """The build that was active; None if the log had named none."""
    old_app: App
    old_state: State
    old_indexes: Indexes | None
    transfer: Transfer | None = None
    """The transfer, which holds the judge and carries out its plan. It is None if nothing is
    converted, and under rules that judge no values."""
    verdict: Verdict | None = None
    """The judge's verdict; None until it has accepted the build."""
    rewrites: MessageRewrites | None = None
    """The planned rewrites of stored messages; None if there is no judge, or under older rules."""
    takeover: Takeover | None = None
    """The converted state; None if the App stays the same."""
    migrations: list[str] = Factory(list[str])
    """The names of the migrations that have to run."""
    undone: UndoneMigrations = Factory(UndoneMigrations)
    """The result of the inverses of migrations, if this is a rollback that has run any."""

    def run(self) -> None:
        """Activate the build, or refuse it."""
        machine = self.machine
        self._clear_reports()

        # 1. Load the new code, judge it, and convert the state for it.
        app = machine.load(self.request.record) if machine.load else None
        try:
            if app is not None:
                self._take_over(app)
        except ActorsError as refused:
            self._reload_old_build()
            self._refuse(self._reason_for(refused))
            return
        indexes = self._new_indexes()

        # 2. Record the build in the state, and adapt the state to the build's cluster version.
        restore_timers = self._checkpoint_timers()
        switch = self._record_build()
        cluster_versions.adapt(switch, Stage.BEFORE_MIGRATIONS)

        # 3. Run the new migrations as one transaction. This is the last step that can fail.
        if failure := migrate(machine, self.migrations, self.transfer, indexes):
            restore_timers()
            self._return_to_old_build(switch)
            self._refuse(failure)
            return

        # 4. Make the changes that could not have been undone.
        if self.rewrites is not None:
            self.rewrites.apply(machine.state)
        if self.transfer is not None and self.verdict is not None:
            self.transfer.finish(self.verdict, machine.state)
            machine.dropped_values = [*self.verdict.dropped, *machine.dropped_values]
            machine.given_up = self.verdict.given_up
        cluster_versions.adapt(switch, Stage.AFTER_MIGRATIONS)
        self._report_changes()

    def _report_changes(self) -> None:
        """Fill in the machine's report of what the activation has converted, migrated and
        dropped."""
        machine = self.machine
        old, new = self.old_app, machine.app
        report = machine.release
        report.warnings += constant_warnings(old, new)
        for id, actor in new.actor_types.items():
            if self.old_state.actors.get(id) and old.actor_types[id].version != actor.version:
                report.converted.append(actor.name)
        for id, version in new.versions.items():
            if id in old.messages and old.versions.get(id, 0) != version:
                report.converted.append(new.messages[id].__name__)
        losses = report.drops, machine.dropped_values, machine.given_up
        report.undone = [*self.undone.names]
        changes = report.converted, machine.migrated, report.undone
        report.changes_values = any((*changes, *losses)) or self._may_hide_changes()

    def _may_hide_changes(self) -> bool:
        """Return whether values may have changed although the report lists nothing. That is so if
        other code has taken over under older rules, whose judge does not compare the values."""
        if self.transfer is None or self._is_same_build():
            return False
        rules = self.request.rules
        is_strict = self.transfer.judge.new.is_strict_under(rules)
        return not (is_strict and rules.values_compared)

    def _clear_reports(self) -> None:
        machine = self.machine
        machine.refused_name = ""
        machine.refused_build = ""
        machine.migrated = []
        machine.dropped_values = []
        machine.given_up = []
        machine.release = ReleaseReport()

    def _take_over(self, app: App) -> None:
        """Judge the new App, convert the state, and give both to the machine. Raise ActorsError to
        refuse the build.

        The checks that need no conversion come first. If the App stays the same, they are usually
        all that there is to do.

        `app.written` is the App as its author defined it. `numbered` is the same App with the ids
        that this log gives to its names.
        """
        machine = self.machine
        request = self.request
        if self.old_record is not None:
            refuse_unlisted(self.old_app, app, machine.active_rules, request.rules)
        app.watch_modules(request.rules)
        check_zones(self.old_state, request.build)
        check_jobs_can_continue(self.old_state.jobs, machine.active_rules, request.rules)
        is_same_app = app.written is self.old_app.written
        resets_fields = build_change.resets_fields(app, machine.active_rules, request.rules)
        changes_zone_files = build_change.changed_zone_files(self.old_state.build, request.build)
        # The same code needs no conversion, unless new rules reset fields or new time zone files
        # change what its datetimes mean.
        if is_same_app and not (resets_fields or changes_zone_files):
            self._check_datetimes(app)
            return

        old_build = self.old_state.build
        numbered = app.numbered(build_change.ids_with(app, self.old_app, self.old_state))
        # For a rollback, the inverses of migrations run first, on a copy of the state.
        source_state = self._undo_migrations(numbered)
        RUNNING_ENTRY.zone_files = build_change.conversion_zone_files(old_build, request.build)
        try_upcasters(self.old_app, numbered, request.rules)

        # Have the judge examine the state, and convert the state if the judge accepts.
        self.transfer = _transfer(
            machine,
            numbered,
            request,
            source_state,
            is_rollout=not request.withdrawn,
            undone=self.undone,
        )
        judge = self.transfer and self.transfer.judge
        prepared = self._finish_preparation(app)
        state = self._judge(self.transfer, prepared) if self.transfer else self.old_state
        # The old indexes describe the old state, and not a copy that the inverses have changed.
        reusable_indexes = self.old_indexes if source_state is self.old_state else None
        self.takeover = build_change.take_over(
            self.old_app,
            app,
            state,
            machine.limits,
            machine.seed,
            request.build,
            reusable_indexes,
            prepared.actors,
            compares_types=judge is None or judge.compares_types,
        )

        # Give the machine the new build, and note which migrations have to run.
        machine.app = app
        machine.state = self.takeover.state
        if self.transfer is not None and self.verdict is not None:
            self.transfer.return_timers(self.verdict.plan, machine.state)
        for timer in self.undone.timers:  # The inverses of migrations have restored these.
            timer.put_into(machine.state.timers)
        if judge is not None:
            self.migrations = judge.pending
        elif self.old_record is not None:  # A log's first build has no data to migrate.
            self.migrations = app.migrations_after(self.old_state.ids)

    def _undo_migrations(self, older_app: App) -> State:
        """Run the inverses of the migrations that a rollback withdraws, and return the state to
        convert. If any have run, that is a copy. Raises BuildRefused.

        The inverses are code of the active build, which is `old_app` although it is the newer one
        here. `older_app` is the build that the rollback returns to.
        """
        machine, request, stored = self.machine, self.request, self.old_state
        if request.undoes_migrations and not goes_back(request.record, stored):
            check_undoing(self.old_app, older_app, stored)
        migrations = invertible_migrations(self.old_app, older_app)
        if not migrations or not request.rules.conversions_inverted:
            return stored
        if not request.is_rollback_of(stored):
            return stored
        machine.stop_preparing()
        with way_back_to(request.record, stored, machine.load).in_active_build():
            try:
                copy = build_change.copy_of(self.old_app, stored, machine.limits, machine.seed)
                machine.state = copy
                executor = machine.renew_executor(_limits_of_migrations(machine))
                run = partial(_run_in_active_build, machine, executor)
                self.undone = undo(migrations, self.old_app, older_app, stored, copy, run)
            finally:
                machine.state = stored
                machine.renew_executor(indexes=self.old_indexes)
        return copy

    def _judge(self, transfer: Transfer, prepared: Prepared) -> State:
        """Obtain the judge's verdict, and return the state to convert. Raise ActorsError if it
        refuses."""
        judge = transfer.judge
        transfer.drop_timers_of(self.request.dropped_classes)
        try:
            self.verdict = judge.judge(prepared.findings)
        finally:
            judge.report_drops(self.machine.release)
        prepared.actors.update(self.verdict.converted)
        state = transfer.begin(self.verdict.plan)
        self._plan_rewrites(judge)
        return state

    def _check_datetimes(self, app: App) -> None:
        """Refuse a change in the meaning of datetimes when the App stays the same, and so gets no
        judge."""
        request = self.request
        is_rollback = goes_back(request.record, self.old_state)
        for fault in zone_faults(
            self.old_app, app, self.old_state, request.rules, is_rollback=is_rollback
        ):
            raise BuildRefused(fault)

    def _plan_rewrites(self, judge: Judge) -> None:
        """Plan how stored messages are rewritten for the new classes. The plan is applied in step
        4."""
        rules = self.request.rules
        if compares_values(self.old_state, rules):
            is_going_back = self.request.is_rollback_of(self.old_state)
            builds = BuildPair(
                judge.old, judge.new, rules, is_rollback=is_going_back, compares_values=True
            )
            self.rewrites = MessageRewrites(builds)
            self.rewrites.plan(judge.state)
            self.machine.release.warnings += skipped_hook_warnings(builds, judge.state)
            # A rollout gets these warnings before its entry is written, but a rollback does not.
            if is_going_back:
                self.machine.release.warnings += retyping_warnings(builds, judge.state)

    def _finish_preparation(self, app: App) -> Prepared:
        """End this replica's preparation, and return what it has converted. The result is empty
        unless the preparation was for this build."""
        preparation = self.machine.preparation
        self.machine.stop_preparing()
        if preparation is None or not preparation.is_for(app, self.request.build):
            return Prepared()
        # The preparation has judged the actors as for a rollout, and this counts as a rollback.
        if self.request.undoes_migrations:
            return Prepared()
        return preparation.finish()

    def _new_indexes(self) -> Indexes | None:
        """Return the indexes for the new build, or None if its executor has to fill them."""
        if self.takeover is not None:
            return self.takeover.indexes
        rules = self.request.rules
        return build_change.keep_indexes(self.old_app, self.old_state, rules, self.old_indexes)

    def _checkpoint_timers(self) -> Callable[[], None]:
        """Return a function that restores the timers. Both states may share one table of timers,
        which a failed migration must leave as it was."""
        may_fail = bool(self.migrations)
        with_schedules = may_fail and changes_zones(self.old_state.build, self.request.build)
        return self.machine.state.timers.checkpoint(with_schedules=with_schedules)

    def _record_build(self) -> Switch:
        """Record in the state which build is active, and to which build a rollback would return.
        Return both sides of the switch, for cluster_versions.py.

        If the code and the data files both stay, as when only the cluster version rises, the target
        of a rollback stays too.
        """
        request = self.request
        state = self.machine.state
        switch = Switch(
            old_app=self.old_app,
            old_state=self.old_state,
            old_build=self.old_state.build,
            old_rules=self.machine.active_rules,
            app=self.machine.app,
            state=state,
            record=request.record,
            rules=request.rules,
            is_same_build=self._is_same_build(),
        )
        # A build consists of code and data files. `has_other_data` means that only the files
        # differ.
        has_other_data = self.old_record and request.record.differs_only_in_data(self.old_record)
        if has_other_data or not switch.is_same_build:
            if has_other_data and request.rules.previous_code_kept:
                self._note_data_release(switch)
            else:
                # A rollback cannot itself be rolled back.
                is_final = request.withdrawn or request.undoes_migrations or self.undone.names
                state.previous_build = b"" if is_final else switch.old_build
                state.previous_code = b""
                state.fingerprints = {}
            state.withdrawn_build = request.withdrawn
            state.build_refusal = ""
        state.build = request.build
        return switch

    def _note_data_release(self, switch: Switch) -> None:
        """Record a release that changes only data files, so that a rollback to the previous code
        stays possible.

        `previous_build` is the target of the next rollback. While that has the same code as the
        active build, `previous_code` remembers the last build with other code. So a first rollback
        returns to the old data files, and a second to the old code.
        """
        state = switch.state
        previous = BuildRecord.read(state.previous_build)
        has_other_code = previous is not None and previous.name != self.request.record.name
        last_other_code = state.previous_build if has_other_code else state.previous_code
        if self.request.withdrawn:
            state.previous_build, state.previous_code = last_other_code, b""
        else:
            state.previous_build, state.previous_code = switch.old_build, last_other_code

    def _is_same_build(self) -> bool:
        """Return whether the entry names the active build, under any of that build's names."""
        if self.old_record is None:
            return False
        record = self.request.record
        return record.name == self.old_record.name or record.is_called(self.old_record.name)

    def _return_to_old_build(self, switch: Switch) -> None:
        """Undo the first two steps, after the migrations were rolled back."""
        machine = self.machine
        assert self.takeover is not None, "only another App has new migrations"
        # The two states share containers. If the new build has begun to track them, and the old
        # rules have no undo log, they must become plain containers again.
        if not switch.old_rules.transactions:
            adoption.release_all(machine.app, switch.state)
        machine.app = self.old_app
        machine.state = self.old_state
        self._reload_old_build()
        if self.takeover.undo(self.old_app, self.old_state):
            machine.renew_executor(indexes=self.old_indexes)
        else:
            machine.renew_executor()

    def _reason_for(self, refused: ActorsError) -> str:
        """Word a refusal. The strict judge does not check values that the decoder would refuse
        anyway. The decoder's error names no remedy, so one is added here."""
        is_strict = self.transfer and self.transfer.judge.new.is_strict_under(self.request.rules)
        if isinstance(refused, ActorDoesNotFit) and is_strict:
            is_going_back = self.request.is_rollback_of(self.old_state)
            return (
                f"{refused}; {fitting(refused.actor, refused.version, is_rollback=is_going_back)}"
            )
        return str(refused)

    def _refuse(self, reason: str) -> None:
        request = self.request
        _note_refusal(self.machine, request.record, reason, is_rollout=not request.withdrawn)

    def _reload_old_build(self) -> None:
        """Undo what the transfer has done so far, and load the old build's modules again."""
        machine = self.machine
        assert machine.load is not None, "only a build that was loaded can be refused"
        if self.transfer is not None:
            self.transfer.undo()
        # Handlers import from the modules of the build that was loaded last.
        machine.load(self.old_record or BuildRecord("", FIRST))


def migrate(
    machine: Upgradable, names: list[str], transfer: Transfer | None, indexes: Indexes | None
) -> str:
    """Run these migrations of the machine's App, if any, and make the machine ready for commands.
    If a migration fails, nothing changes, and the reason is returned."""
    failure = ""
    machine.migration_error = None
    if names:
        executor = machine.renew_executor(_limits_of_migrations(machine), indexes)
        indexes = machine.indexes
        failure = _run_migrations(machine, executor, names, transfer)
    machine.migrated = [] if failure else names
    machine.renew_executor(indexes=indexes)
    return failure


def _limits_of_migrations(machine: Upgradable) -> Limits:
    return evolve(machine.limits, outputs_per_command_max=MIGRATION_OUTPUTS_MAX)


def _run_in_active_build(
    machine: Upgradable,
    executor: Executor,
    routes: list[Route],
    review: Callable[[Iterable[Output]], None],
) -> str:
    """Run these functions as one transaction, for undoing.py. Return why it was rolled back, or
    ""."""
    assert isinstance(executor, TransactionExecutor), "only later rules have inverses"
    machine.on_migrations({route.message_id: route.method.name for route in routes})
    failure = executor.migrate(routes, review)
    machine.migration_error = executor.last_error
    return failure


def _run_migrations(
    machine: Upgradable, executor: Executor, names: list[str], transfer: Transfer | None
) -> str:
    """Run these migrations as one transaction, with access to the previous build's values. Return
    why it was rolled back, or ""."""
    if not isinstance(executor, TransactionExecutor):
        return f"the migration {names[0]} needs cluster version 6 or later"
    routes = [machine.app.migrations[name] for name in names]
    machine.on_migrations({route.message_id: route.method.name for route in routes})
    timers = machine.state.timers
    # A migration may take an old timer and set another in its place, which is its *successor*. The
    # successor inherits the old timer's *cause*, its identity (machine_state/timer_causes.py).
    successors = TimerSuccessors(timers, timers.next_id)
    keeps_causes = executor.rules.timer_causes_kept
    on_timer_set = successors.note_set if keeps_causes else None
    former = None
    review = None
    dropped_values: list[str] = []
    if transfer is not None:
        is_strict = machine.app.is_strict_under(executor.rules)
        by_name = is_strict and executor.rules.values_compared
        # This serves `former` and `take_timers`, with which a migration reads the previous build.
        former = FormerState(transfer.judge, transfer.timers, successors, is_strict, by_name)
        review = partial(_review, transfer.judge, machine.state, former, successors, dropped_values)
    with serving_former_state(former):
        failure = executor.migrate(routes, review, on_timer_set)
    if failure and former is not None and former.lacked_a_field:
        failure += "; if this cluster has skipped a release, activate that one first"
    if not failure and machine.app.is_strict_under(executor.rules):
        machine.release.warnings += _ended_schedules(machine, successors)
    if not failure and former is not None:
        machine.dropped_values = dropped_values
    if keeps_causes and not failure:
        successors.pass_on_causes()
    machine.migration_error = executor.last_error
    return failure


def _review(
    judge: Judge,
    state: State,
    former: FormerState,
    successors: TimerSuccessors,
    dropped: list[str],
    outputs: Iterable[Output],
) -> None:
    """Review the migrations' work before it commits, and add to `dropped` the values that they have
    not carried over. Raise BuildRefused if the migrations must be rolled back."""
    former.check_reads()
    replaced = successors.replaced_schedules()
    dropped += judge.judge_migrations(MigrationRun(state, list(outputs), former.seen, replaced))


def _ended_schedules(machine: Upgradable, successors: TimerSuccessors) -> list[str]:
    """Warn of the schedules that the migrations have replaced with single timers."""
    timers = machine.state.timers
    single_runs = successors.replaced_schedules() - timers.schedules.keys()
    counts = Counter(timers.by_id[id].message_id for id in single_runs if id in timers.by_id)
    return [
        f"A migration turns {counted(count, 'schedule')} into a single run of "
        f"{machine.app.timers[id].method.name}. Unless that method starts the schedule again, call "
        "`context.schedule` where a taken timer has `cron` or `every`."
        for id, count in sorted(counts.items())
    ]


def _transfer(
    machine: Upgradable,
    new: App,
    request: Request,
    state: State,
    *,
    is_rollout: bool = False,
    undone: UndoneMigrations | None = None,
) -> Transfer | None:
    """Create the judge and the transfer for this build. Return None under older rules, which have
    neither."""
    record = request.record
    newer_rules = Rules(max(machine.active_rules.version, record.rules))
    if machine.build is None or not newer_rules.values_kept:
        return None
    # `way_back` is what the judge needs if the switch is a rollback (judging/way_back.py).
    way_back = evolve(way_back_to(record, state, machine.load), undone=undone or UndoneMigrations())
    if request.undoes_migrations:
        way_back = evolve(way_back, options="--now --undo-migrations")
    return transfer_for(
        machine.app,
        new,
        state,
        request.rules,
        is_rollback=request.is_rollback_of(state),
        is_rollout=is_rollout,
        may_drop=request.may_drop,
        dropped_classes=request.dropped_classes,
        way_back=way_back,
    )


def preparation_for(machine: Upgradable, build: bytes, may_drop: bool) -> Preparation | None:
    """Begin to prepare for an entry with this build record. Returns None if that is not needed.

    With `may_drop`, the preparation does not fail because values or classes would be lost. The
    entry itself still decides whether that loss is allowed.
    """
    record = BuildRecord.read(build)
    state = machine.state
    if not (machine.load and record and machine.build and machine.indexes):
        return None
    try:
        app = machine.load(record)
        if app.written is machine.app.written or not is_worthwhile(machine.app, state, build):
            return None
        new = app.numbered(build_change.ids_with(app, machine.app, state))
        # The inverses of migrations run first, and would change the actors that are prepared.
        if invertible_migrations(machine.app, new):
            return None
        droppable_classes: tuple[str, ...] = ()
        if may_drop:
            droppable_classes = tuple(actor.name for actor in machine.app.actor_types.values())
        request = Request(
            record, build, withdrawn="", may_drop=may_drop, dropped_classes=droppable_classes
        )
        # Hide the timers from this judge. They are judged at the entry, since that may mean
        # examining each of them.
        transfer = _transfer(machine, new, request, evolve(state, timers=Timers()))
        return Preparation(
            machine.app,
            new,
            state,
            build,
            machine.limits,
            machine.indexes,
            transfer and transfer.judge,
            machine.load,
            None if may_drop else RefusalReasons.of(machine.app, new, state, record, machine.load),
        )
    # The entry will be refused before it converts anything, so there is nothing to prepare.
    except ActorsError:
        return None
    finally:
        machine.load(machine.build)  # Handlers import from the build that was loaded last.
