"""Adapts the state to the cluster version of a build that takes over.

A build record names a cluster version, so an activation may raise that version. In logs from before
version 16, a rollback may also lower it. Each version has a set of rules (protocol/rules.py), and
some rules keep data in the state. For example, the rule `jobs` keeps a table of jobs, which a
snapshot of an older version has no place for. So when that rule ends, the table has to be emptied.

`ADAPTATIONS` lists every such change. Each row names a rule, says whether the rule must begin,
continue or end, and gives the function to run. The rows run in order, and that order is replicated:
add new rows at the end of their stage.

The table is at the end of the file, and is the place to start. Most functions above it empty one
part of the state when its rule ends. protocol/rules.py explains each rule.
"""

from collections.abc import Callable
from enum import Enum, Flag, auto

from attrs import evolve, frozen
from msgspec import UNSET

from .. import _native
from ..app import App
from ..clock.schedules import follow_new_zones
from ..effect import options_by_id
from ..machine import adoption, lifetimes, quarantines
from ..machine.jobs import timer_jobs
from ..machine_state.first_events import FirstEvents
from ..machine_state.forgetting import Forgetting
from ..machine_state.jobs import Jobs
from ..machine_state.state import State
from ..protocol.build_record import BuildRecord
from ..protocol.rules import FIRST, Rules
from .converting.stored_messages import UNREADABLE_VERSION
from .inspecting.code_reading import applied_by

CODE_COMPATIBLE_SINCE = 12
"""Under versions 13 to 15, a rollback keeps the cluster version only for code that has run under
this version or a later one. This decides replicated state."""


@frozen
class Switch:
    """The two sides of an activation. If nothing was converted, both have the same App and state."""

    old_app: App
    old_state: State
    old_build: bytes
    """The record of the build that was active; empty if the log had named none."""
    old_rules: Rules
    app: App
    state: State
    record: BuildRecord
    rules: Rules
    is_same_build: bool
    """Whether the code stays, and only its cluster version, data files or names change."""


class Stage(Enum):
    """The point of an activation at which an adaptation runs."""

    BEFORE_MIGRATIONS = auto()
    AFTER_MIGRATIONS = auto()
    """The stage at which the build can no longer be refused. The parts that the old and the new
    state share may now change."""


class When(Flag):
    """What a switch of builds does to one rule."""

    BEGINS = auto()
    CONTINUES = auto()
    ENDS = auto()
    STAYS_OFF = auto()
    IS_ON = BEGINS | CONTINUES
    IS_OFF = ENDS | STAYS_OFF


_WHEN_BY_OLD_AND_NEW = {
    (False, True): When.BEGINS,
    (True, True): When.CONTINUES,
    (True, False): When.ENDS,
    (False, False): When.STAYS_OFF,
}


def adapt(switch: Switch, stage: Stage) -> None:
    """Run the adaptations of this stage that apply to the switch."""
    for rule, when, adaptation in ADAPTATIONS[stage]:
        was_on = getattr(switch.old_rules, rule)
        is_on = getattr(switch.rules, rule)
        if _WHEN_BY_OLD_AND_NEW[was_on, is_on] in when:
            adaptation(switch)


def _exempt_running_code(switch: Switch) -> None:
    """Exempt code that is already in service from the check of handlers' calls, which begins
    now."""
    # A new release of leftfold alone can give the same code another name: if the app includes the
    # cache, or if the log has named no build so far. So any code that has actors counts as in
    # service.
    has_run = switch.is_same_build or switch.state.actors_count > 0
    if has_run:
        switch.state.unchecked_build = switch.record.name


def _keep_quarantines(switch: Switch) -> None:
    quarantines.keep_all(switch.state)


def _end_quarantines_for_new_code(switch: Switch) -> None:
    if not switch.is_same_build:
        quarantines.end_all(switch.state)


def _unpark_timers(switch: Switch) -> None:
    """Give another try to the timers that were *parked*, which means held back after a failure."""
    timers = switch.state.timers
    for id in list(timers.parked):
        timers.unpark(id)


def _unpark_timers_for_new_code(switch: Switch) -> None:
    if not switch.is_same_build:
        _unpark_timers(switch)


def _follow_new_zones(switch: Switch) -> None:
    follow_new_zones(switch.state, switch.old_build, switch.rules)


def _remember_migrations(switch: Switch) -> None:
    """Record which migrations the old build has applied, and what their code reads."""
    # This also runs if the App stays the same. Another replica may have imported the same code
    # anew, which gives it another App, and both must record the same. Only the judge of older
    # releases (frozen/) needs the record.
    if switch.old_build and not switch.app.is_strict_under(switch.rules):
        switch.state.migrations = applied_by(switch.old_app, switch.old_state)


def _forget_migrations(switch: Switch) -> None:
    switch.state.migrations = {}


def _forget_jobs(switch: Switch) -> None:
    switch.state.jobs = Jobs()


def _orphan_jobs_of_missing_actors(switch: Switch) -> None:
    # The actor that has started a job may be gone: older rules deleted it without telling the job,
    # or a build has dropped its class.
    state = switch.state
    for actor_type, key in list(state.jobs.by_owner):
        if key not in state.actors.get(actor_type, ()):
            lifetimes.orphan_jobs(switch.app, state, (actor_type, key))


def _store_jobs_as_in_version_8(switch: Switch) -> None:
    switch.state.jobs = switch.state.jobs.as_in_version_8()


def _let_jobs_interleave(switch: Switch) -> None:
    switch.state.jobs.forget_schedules()
    timer_jobs.wake_all(switch.state.timers)


def _forget_dropped_timers(switch: Switch) -> None:
    switch.state.timers.dropped_timers.clear()


def _forget_given_up_effects(switch: Switch) -> None:
    switch.state.timers.given_up.clear()


def _forget_sweeps(switch: Switch) -> None:
    switch.state.forgetting = Forgetting()


def _track_containers(switch: Switch) -> None:
    adoption.adopt_all(switch.app, switch.state)


def _untrack_containers(switch: Switch) -> None:
    adoption.release_all(switch.app, switch.state)


def _repair_types(switch: Switch) -> None:
    # An earlier upgrade may have left a default of another type, such as the 0 of a Decimal.
    if switch.old_rules.transactions:
        adoption.convert_all(switch.app, switch.state)


def _give_up_outdated_timers(switch: Switch) -> None:
    """Mark the dropped timers that the old build can no longer decode, so that nobody retries
    them."""
    # Older rules noticed only at a retry that a build had removed an argument of a dropped timer.
    dropped = switch.state.timers.dropped_timers
    for id, item in [*dropped.items()]:
        try:
            switch.old_app.decode_whole(item.timer.message_id, item.timer.body, item.version or 0)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a validator may raise anything)
            dropped[id] = evolve(item, version=UNREADABLE_VERSION)


def _forget_notes_on_builds(switch: Switch) -> None:
    switch.state.fingerprints = {}
    switch.state.former_events = ()
    switch.state.former_keys = ()
    switch.state.build_refusal = ""


def _forget_unused_key_types(switch: Switch) -> None:
    """Forget the former key types of actor classes that no retained event needs any more."""
    # A judge does this too. But if the code stays the same, only a replica that has imported it
    # anew runs a judge. Doing it here as well makes all replicas agree.
    state = switch.state
    floor_index, _, _ = state.events.floor  # The retained events begin here.
    in_use = (former for former in state.former_keys if former.until_index > floor_index)
    state.former_keys = tuple(in_use) if state.events else ()


def _forget_timer_causes(switch: Switch) -> None:
    switch.state.timers.forget_causes()


def _forget_returned_posts(switch: Switch) -> None:
    switch.state.streams.returns = UNSET


def _forget_admissions(switch: Switch) -> None:
    switch.state.wills.forget_admissions()


def _end_admissions_to_missing_actors(switch: Switch) -> None:
    """Make the wills for deleted actors pass their guard again. A will that was admitted for one
    actor must not run unchecked on the next actor with that key. A *will* is a command that a
    client has left to be run when it is gone."""
    state = switch.state
    for id, route in switch.app.commands.items():
        if not route.method.leaves or route.actor.is_keyless:
            continue
        actors = state.actors.get(route.actor.id, ())
        for key in list(state.wills.admitted_by_key):
            if key not in actors:
                state.wills.forget_admissions_to(key, {id})


def _forget_first_events(switch: Switch) -> None:
    switch.state.first_events = FirstEvents()


def _end_eviction(switch: Switch) -> None:
    switch.state.sessions.end_eviction()


def _adapt_dropped_orphans(switch: Switch) -> None:
    lifetimes.adapt_dropped(switch.state, switch.rules)


def _follow_rates(switch: Switch) -> None:
    state = switch.state
    if state.timers.throttles.not_before_ns:
        options = options_by_id(switch.app.numbered(state.ids).messages)
        intervals_ns = {id: option.interval_ns for id, option in options.items()}
        state.timers.throttles.follow_rates(intervals_ns, state.time_ns)


def _forget_throttles(switch: Switch) -> None:
    switch.state.timers.throttles.clear()


def _forget_ramps(switch: Switch) -> None:
    switch.state.timers.throttles.forget_ramps()


def _forget_end_of_outage(switch: Switch) -> None:
    switch.state.resumed_ns = 0


def _forget_overrun(switch: Switch) -> None:
    switch.state.overrun_ns = 0


def _forget_origins(switch: Switch) -> None:
    switch.state.streams.forget_origins()


def _lift_limits_of_posts(switch: Switch) -> None:
    switch.state.streams.lift_limits_of_posts(switch.state.events)


def _number_objects(switch: Switch) -> None:
    """Give serial numbers to the objects of each actor that has undeclared fields."""
    for id, actor in switch.app.actor_types.items():
        instances = switch.state.actors.get(id)
        if not instances or not actor.graph_codec.is_always:
            continue
        for instance in instances.values():
            _native.begin_serials(switch.app.shapes.classes[actor.cls], instance)


def _raise_version_of_previous_build(switch: Switch) -> None:
    """Give the previous build's record the new cluster version, so that a rollback keeps that
    version."""
    state = switch.state
    state.previous_build = _with_raised_version(state.previous_build, switch)
    state.previous_code = _with_raised_version(state.previous_code, switch)


def _with_raised_version(build: bytes, switch: Switch) -> bytes:
    record = BuildRecord.read(build)
    oldest = FIRST if switch.rules.rollbacks_never_lower_version else CODE_COMPATIBLE_SINCE
    if record is not None and oldest <= record.rules < switch.rules.version:
        return evolve(record, rules=switch.rules.version).encode()
    return build


ADAPTATIONS: dict[Stage, list[tuple[str, When, Callable[[Switch], None]]]] = {
    Stage.BEFORE_MIGRATIONS: [
        ("calls_checked", When.BEGINS, _exempt_running_code),
        ("differences_settled", When.BEGINS, _keep_quarantines),
        ("differences_settled", When.CONTINUES, _end_quarantines_for_new_code),
        ("transactions", When.IS_OFF, _unpark_timers),
        ("transactions", When.IS_ON, _unpark_timers_for_new_code),
        ("runs_follow_zone_rules", When.IS_ON | When.ENDS, _follow_new_zones),
        ("values_kept", When.IS_ON, _remember_migrations),
        ("values_kept", When.IS_OFF, _forget_migrations),
        ("jobs", When.IS_OFF, _forget_jobs),
        ("dropped_timers_kept", When.IS_OFF, _forget_dropped_timers),
        ("old_data_forgotten", When.IS_OFF, _forget_sweeps),
        ("transactions", When.BEGINS, _track_containers),
        ("transactions", When.ENDS, _untrack_containers),
        ("jobs_accounted", When.IS_ON, _orphan_jobs_of_missing_actors),
        ("jobs_accounted", When.ENDS, _store_jobs_as_in_version_8),
        ("stored_values_checked", When.BEGINS, _repair_types),
    ],
    Stage.AFTER_MIGRATIONS: [
        ("wills_admitted", When.ENDS, _forget_admissions),
        ("dropped_orphans_refused", When.BEGINS | When.ENDS, _adapt_dropped_orphans),
        ("stored_values_checked", When.BEGINS, _give_up_outdated_timers),
        ("stored_values_checked", When.IS_OFF, _forget_notes_on_builds),
        ("timer_causes_kept", When.ENDS, _forget_timer_causes),
        ("posts_returned_once", When.ENDS, _forget_returned_posts),
        ("former_keys_expire", When.IS_ON, _forget_unused_key_types),
        ("given_up_effects_kept", When.ENDS, _forget_given_up_effects),
        ("sessions_evicted", When.ENDS, _end_eviction),
        ("class_audiences_marked", When.ENDS, _forget_first_events),
        ("rollbacks_keep_version", When.IS_ON, _raise_version_of_previous_build),
        ("admissions_end_with_actor", When.BEGINS, _end_admissions_to_missing_actors),
        ("effects_throttled", When.CONTINUES, _follow_rates),
        ("effects_throttled", When.ENDS, _forget_throttles),
        ("pauses_resume_near_limit", When.ENDS, _forget_ramps),
        ("leases_renewed", When.ENDS, _forget_end_of_outage),
        ("jobs_follow_runs", When.ENDS, _let_jobs_interleave),
        ("timers_ordered", When.ENDS, _forget_overrun),
        ("sources_recognized", When.ENDS, _forget_origins),
        ("owed_work_kept", When.BEGINS, _lift_limits_of_posts),
        ("objects_numbered", When.IS_ON, _number_objects),
    ],
}
"""The adaptations of each stage. A row has a rule of protocol/rules.py, what the switch must do to
that rule, and the function that then runs."""
