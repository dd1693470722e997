"""What an entry that names a build does to a machine: the build takes over the state, or is refused.

If its code cannot load the state, or a migration fails, the current build stays active with the state
as it was. That happens on all replicas, since all have the same code and state.
"""
# It is a part of the machine:
# pyright: reportPrivateUsage=false

from typing import TYPE_CHECKING

from attrs import evolve

from ...app import App
from ...clock.schedules import changes_zones, check_zones, follow_new_zones
from ...errors import ActorsError
from ...limits import MIGRATION_OUTPUTS_MAX
from ...machine_state.forgetting import Forgetting
from ...machine_state.jobs import Jobs
from ...machine_state.state import State
from ...machine_state.timers import Timers
from ...protocol.build_record import BuildRecord, is_rollback, may_drop_values
from ...protocol.rules import FIRST, Rules
from ...protocol.slot_layout import EntryKind
from ...snapshot.jobs import check_jobs_can_continue
from .. import adoption, lifetimes, quarantines
from ..transaction_executor import TransactionExecutor
from . import build_change, upgrade_checks
from .build_change import Indexes, Takeover
from .former_state import serving_former_state
from .handover import ABORTED, Handover
from .migration_code import applied_by
from .preparation import Preparation, is_worthwhile

if TYPE_CHECKING:
    from ..machine import Machine

REFUSAL_MAX = 4_000
"""The maximum stored length of the reason why a build could not load the state."""


def change_build(machine: "Machine", kind: int, body: bytes) -> None:
    """Switch to the build that the entry names, if any. An UPGRADE without a body rolls back to the
    previous build."""
    before, former, former_app = machine.build, machine.state, machine.app
    machine._position[1] = machine._position[2] = 0  # No command runs, whatever ends this process.
    if (former.index, 0) in machine._skips:
        _abort(machine, BuildRecord.read(body))
        return
    withdrawn, may_drop, handover = "", may_drop_values(body), None
    if kind == EntryKind.UPGRADE and is_rollback(body) and before is not None:
        body, withdrawn = former.previous_build, before.name
    record = BuildRecord.read(body)
    body = record.encode() if record and may_drop else body
    if record is None or body == former.build:
        return
    if kind == EntryKind.TERM_START and record.is_called(former.withdrawn_build):
        return
    machine.refused_name = machine.refused_build = ""
    machine.migrated, machine.dropped_values, pending = [], [], list[str]()
    taken: Takeover | None = None
    if machine._load is not None:
        app = machine._load(record)
        try:
            check_zones(former, body)
            check_jobs_can_continue(former.jobs, Rules(record.rules))
            is_other = app.written is not machine.app.written
            if is_other or build_change.resets_fields(app, machine.rules, record.rules):
                numbered = app.numbered(build_change.ids_with(app, machine.app, former))
                upgrade_checks.try_upcasters(machine.app, numbered, Rules(record.rules))
                handover = _handover(machine, numbered, record, former, may_drop)
                taken = _converted(machine, app, body, handover)
                machine.app, machine.state = app, taken.state
                pending = app.migrations_after(former.ids) if before else []
        except ActorsError as refused:
            _refuse(machine, record, str(refused), before, handover)
            return
    state = machine.state
    former_indexes = machine.indexes
    indexes = (
        taken.indexes
        if taken
        else build_change.keep_indexes(machine.app, state, Rules(record.rules), former_indexes)
    )
    restore_timers = state.timers.checkpoint(
        with_schedules=bool(pending) and changes_zones(former.build, body)
    )
    is_same = before is not None and (before.name == record.name or record.is_called(before.name))
    if not is_same:
        state.previous_build = b"" if withdrawn else former.build
        state.withdrawn_build = withdrawn
    former_build, state.build = former.build, body
    # A new release alone may change the name: of an app that includes the cache, or in a log
    # that has named no build so far.
    has_run = is_same or state.actors_count > 0
    old, new = machine.active_rules, Rules(record.rules)
    if has_run and new.calls_checked and not old.calls_checked:
        state.unchecked_build = record.name
    if new.differences_settled:
        if not old.differences_settled:
            quarantines.keep_all(state)
        elif not is_same:
            quarantines.end_all(state)
    for id in [] if is_same and new.transactions else list(state.timers.parked):
        state.timers.unpark(id)
    if old.runs_follow_zone_rules or new.runs_follow_zone_rules:
        follow_new_zones(state, former_build, new)
    if not new.values_kept:
        state.migrations = {}
    elif before is not None:  # Also for the same App, which another replica may import anew.
        state.migrations = applied_by(former_app, former)
    _drop_what_rules_lack(state, new)
    if new.transactions and not old.transactions:
        adoption.adopt_all(machine.app, state)
    elif old.transactions and not new.transactions:
        adoption.release_all(machine.app, state)
    if failure := migrate(machine, pending, handover, indexes):
        restore_timers()
        if not old.transactions:  # The two states share containers.
            adoption.release_all(machine.app, state)
        machine.app, machine.state = former_app, former
        _refuse(machine, record, failure, before, handover)
        is_intact = taken is not None and taken.undo(former_app, former)
        machine._prepare(indexes=former_indexes if is_intact else None)
        return
    if handover is not None:
        machine.dropped_values = handover.dropped
    if old.wills_admitted and not new.wills_admitted:
        state.wills.forget_admissions()
    if old.dropped_orphans_refused != new.dropped_orphans_refused:
        lifetimes.adapt_dropped(state, new)


def migrate(
    machine: "Machine", names: list[str], handover: Handover | None, indexes: Indexes | None
) -> str:
    """See `Machine.migrate`."""
    failure, error = "", None
    if names:
        machine._prepare(
            evolve(machine.limits, outputs_per_command_max=MIGRATION_OUTPUTS_MAX), indexes
        )
        indexes = machine.indexes
        if not isinstance(machine._executor, TransactionExecutor):
            failure = f"the migration {names[0]} needs cluster version 6 or later"
        else:
            routes = [machine.app.migrations[name] for name in names]
            machine.on_migrations({route.message_id: route.method.name for route in routes})
            with serving_former_state(handover):
                failure = machine._executor.migrate(routes, handover and handover.judge_timers)
            error = machine._executor.last_error
    machine.migrated, machine.migration_error = [] if failure else names, error
    machine._prepare(indexes=indexes)
    return failure


def _drop_what_rules_lack(state: State, new: Rules) -> None:
    if not new.jobs:
        state.jobs = Jobs()
    if not new.dropped_timers_kept:
        state.timers.dropped_timers.clear()
    if not new.old_data_forgotten:
        state.forgetting = Forgetting()


def _handover(
    machine: "Machine", new: App, record: BuildRecord, state: State, may_drop: bool = False
) -> Handover | None:
    """What decides whether this build may take over; None under older rules."""
    if machine.build is None or not Rules(max(machine.rules, record.rules)).values_kept:
        return None
    previous = BuildRecord.read(state.previous_build)
    goes_back = previous is not None and (record == previous or record.is_called(previous.name))
    return Handover(machine.app, new, state, goes_back, may_drop)


def _converted(machine: "Machine", app: App, build: bytes, handover: Handover | None) -> Takeover:
    """Convert the state for another App. Raises ActorsError."""
    preparation = machine.preparation
    machine.stop_preparing()
    is_expected = preparation is not None and preparation.is_for(app, build)
    prepared, losses = preparation.finish() if preparation and is_expected else ({}, None)
    if handover is not None:
        handover.judge(losses)
        handover.set_timers_aside()
    return build_change.take_over(
        machine.app,
        app,
        machine.state,
        machine.limits,
        machine.seed,
        build,
        machine.indexes,
        prepared,
    )


def _abort(machine: "Machine", record: BuildRecord | None) -> None:
    """An operator has skipped the entry that names this build. Like one that was rolled back, it
    is not tried again until an operator asks for that."""
    if record is None or machine.build is None or record.is_called(machine.build.name):
        return
    if Rules(record.rules).values_kept:
        machine.state.withdrawn_build = machine.refused_name = record.name
        machine.refused_build = ABORTED


def _refuse(
    machine: "Machine",
    record: BuildRecord,
    reason: str,
    active: BuildRecord | None,
    handover: Handover | None,
) -> None:
    assert machine._load is not None
    if handover is not None:
        handover.restore_timers()
    machine.refused_name, machine.refused_build = record.name, reason[:REFUSAL_MAX]
    # Handlers import from the modules of the build that was loaded last.
    machine._load(active or BuildRecord("", FIRST))


def preparation_for(machine: "Machine", build: bytes, may_drop: bool) -> Preparation | None:
    """None if the state needs no preparation for an entry with this build record. With `may_drop`,
    lost values are counted but are no failure; the entry still decides about them."""
    record, state = BuildRecord.read(build), machine.state
    if not (machine._load and record and machine.build and machine.indexes):
        return None
    try:
        app = machine._load(record)
        if app.written is machine.app.written or not is_worthwhile(machine.app, state, build):
            return None
        new = app.numbered(build_change.ids_with(app, machine.app, state))
        # Timers are judged at the switch, since that may take a look at each of them.
        handover = _handover(machine, new, record, evolve(state, timers=Timers()), may_drop)
        return Preparation(
            machine.app, new, state, build, machine.limits, machine.indexes, handover, machine._load
        )
    except ActorsError:  # The entry is refused before it converts anything.
        return None
    finally:
        machine._load(machine.build)
