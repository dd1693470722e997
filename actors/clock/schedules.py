"""Computes when each run of a schedule (a recurring timer) is due.

A schedule is a timer that is set again, under the same id, just before its method runs. Both happen in
one log entry, so each run happens exactly once. Cron expressions are read by cronsim, with the
active build's rules for their zone (zones.py).

A schedule has either a fixed period (`every_ns`) or a cron expression with a zone. A *build* is one
version of the app, and records the rules of all time zones. `rules`, in contrast, are leftfold's
own rules under the cluster version (protocol/rules.py).

`new_schedule` checks a schedule and finds its first run, and `take_run` sets each further run. When
a new build brings other time zone rules, `check_zones` and `follow_new_zones` adapt the pending
runs. All times of runs come from `_next_run_ns`.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo

from attrs import evolve
from msgspec import UNSET, UnsetType

# Few applications need cronsim, so it is imported on first use.
lazy from cronsim import CronSim, CronSimError

from .. import _native
from ..errors import ActorsError, ContextMisuse
from ..machine_state.pending_effects import NEVER_NS
from ..machine_state.ticks import Tick, tick_of_schedule
from ..machine_state.timer_causes import with_utc_offset
from ..machine_state.timers import Schedule, Timer
from ..protocol.build_record import environment_of
from ..protocol.rules import Rules
from .instants import datetime_of, duration_ns, instant_ns
from .zones import zone_of
lazy from ..machine_state.state import State

LIBRARIES = ("cronsim", "tzdata")
"""The libraries whose versions are part of the build of an app that has schedules."""
EVERY_MIN = timedelta(milliseconds=1)
CRON_LENGTH_MAX = 200
SHIFT_MAX_NS = 3 * 3600 * 10**9
"""How far a new release of tzdata is assumed to move a zone whose old rules are unknown."""


def new_schedule(
    cron: object,
    every: object,
    zone: object,
    catch_up: bool,
    now_ns: int,
    state: State,
    rules: Rules,
) -> tuple[Schedule, int]:
    """Check the arguments of `context.schedule`. Return the schedule, which has no id yet, and the
    time of its first run."""
    if (cron is None) == (every is None):
        raise ContextMisuse("schedule takes either a cron expression or every=timedelta")
    if every is not None:
        every_ns = duration_ns(every, "every")
        if zone is not None:
            raise ContextMisuse("`every` is a fixed duration: for a zone, write a cron expression")
        if every_ns < duration_ns(EVERY_MIN, "every"):
            raise ContextMisuse("`every` is at least a millisecond")
        schedule = Schedule(0, min(every_ns, NEVER_NS), "", "", bool(catch_up))
    elif type(cron) is not str or len(cron) > CRON_LENGTH_MAX or not isinstance(zone, str | None):
        raise ContextMisuse('write a schedule as text: "0 9 * * MON", zone="Europe/Berlin"')
    else:
        schedule = Schedule(0, 0, cron, "UTC" if zone is None else str(zone), bool(catch_up))
    # The first use imports modules and reads files, so suspend the checks of a handler's calls. The
    # work also gets a fixed stack allowance, whatever the handler has left of its own.
    mode = _native.swap_call_mode(0)
    try:
        first_ns = _native.call_with_stack(
            _native.STACK_CALLS_MIN, _next_run_ns, schedule, now_ns, now_ns, state.build, rules
        )
    finally:
        _native.swap_call_mode(mode)
    if first_ns is None:
        raise ContextMisuse("this schedule would never run")
    return schedule, first_ns


def take_run(state: State, timer: Timer, rules: Rules) -> Timer:
    """Remove a timer that is due, and return it as its method sees it. If it is a schedule, set it
    again for its next run."""
    timers = state.timers
    schedule = timers.schedules.get(timer.id)
    timers.take(timer.id)
    if schedule is None:
        return timer
    # A schedule that does not catch up skips the runs that are already overdue.
    after_ns = timer.deadline_ns if schedule.catch_up else state.time_ns
    next_ns = _next_run_ns(schedule, timer.deadline_ns, after_ns, state.build, rules)
    if next_ns is not None:
        # A schedule that was set under an older cluster version has no `tick` mark yet.
        tick = timer.tick or mark_of(schedule, rules)
        timers.restore(evolve(timer, deadline_ns=next_ns, tick=tick))
        timers.schedules[timer.id] = schedule
    # The timer carries the zone's offset, so that its method can read `context.local_due`.
    if schedule.cron and schedule.zone != "UTC" and rules.due_times_kept:
        return with_utc_offset(timer, _utc_offset_s(schedule.zone, timer.deadline_ns, state.build))
    return timer


def mark_of(schedule: Schedule, rules: Rules) -> Tick | UnsetType:
    """Return the `Timer.tick` of this schedule's runs, which marks a period of a second or less
    (machine_state/ticks.py)."""
    return tick_of_schedule(schedule) if rules.timers_awaited else UNSET


def _utc_offset_s(zone: str, time_ns: int, build: bytes) -> int:
    offset = datetime_of(time_ns).astimezone(_zone(zone, build)).utcoffset()
    assert offset is not None
    return offset // timedelta(seconds=1)


def run_after(state: State, timer: Timer, rules: Rules) -> int | None:
    """Return the time of the run that follows a schedule's pending run, or None if there is
    none."""
    schedule = state.timers.schedules[timer.id]
    return _next_run_ns(schedule, timer.deadline_ns, timer.deadline_ns, state.build, rules)


def overdue_runs(state: State, timer: Timer, rules: Rules) -> Iterator[int]:
    """Yield the times of a schedule's runs that are due by now, beginning with the pending run."""
    schedule = state.timers.schedules[timer.id]
    run_ns: int | None = timer.deadline_ns
    while run_ns is not None and run_ns <= state.time_ns:
        yield run_ns
        run_ns = _next_run_ns(schedule, run_ns, run_ns, state.build, rules)


def changes_zones(former_build: bytes, build: bytes) -> bool:
    """Return whether `build` records other time zone rules than `former_build`. Only then must its
    activation go through the schedules."""
    zones = environment_of(build).zones
    return bool(zones) and zones != environment_of(former_build).zones


def check_zones(state: State, build: bytes) -> None:
    """Raise ActorsError if this build cannot continue a schedule, because its tzdata lacks the
    zone."""
    zones = environment_of(build).zones
    if not changes_zones(state.build, build):
        return
    for schedule in state.timers.schedules.values():
        if schedule.cron and zone_of(schedule.zone, zones) is None:
            raise ActorsError(
                f"a schedule uses the time zone {schedule.zone}, which its tzdata lacks: "
                "install a newer tzdata"
            )


def follow_new_zones(state: State, former_build: bytes, rules: Rules) -> None:
    """Move each pending run so that it keeps its local time under a new build's time zone rules.

    Suppose that a run is due at 9:00, and the new rules put the zone's clocks back by an hour. Left
    at its instant, the run would come at 8:00, and again at 9:00. With clocks put forward, 9:00
    would pass without a run.
    """
    old_zones, new_zones = environment_of(former_build).zones, environment_of(state.build).zones
    timers = state.timers
    if not changes_zones(former_build, state.build):
        return
    for id, schedule in timers.schedules.items():
        if old_zones.get(schedule.zone) == new_zones.get(schedule.zone) or not schedule.cron:
            continue
        timer, parked = timers.by_id[id], timers.parked.get(id)
        # A schedule whose run has failed may be *parked*, which means set aside. Its due time is
        # then in the record of that parking.
        due_ns = (parked or timer).deadline_ns
        old_zone = zone_of(schedule.zone, old_zones) if old_zones else None
        moved_ns = _moved_run_ns(schedule, due_ns, old_zone, state.build, rules)
        if parked is not None:
            timers.parked[id] = evolve(parked, deadline_ns=moved_ns)
        elif moved_ns != due_ns:
            timers.restore(evolve(timer, deadline_ns=moved_ns))


def _moved_run_ns(
    schedule: Schedule, due_ns: int, old_zone: tzinfo | None, build: bytes, rules: Rules
) -> int:
    """Return the new due time of one pending run. `old_zone` is None if the former build recorded
    no rules for the zone."""
    # This is the first time from `due_ns` on that matches the expression under the new rules.
    match_ns = _next_run_ns(schedule, due_ns, due_ns - 1, build, rules) or due_ns
    # Without the old rules, only move the run later: a late run is harmless, while an early one
    # would be repeated.
    if old_zone is None:
        return match_ns if match_ns - due_ns <= SHIFT_MAX_NS else due_ns
    old_time = datetime_of(due_ns).astimezone(old_zone)
    new_zone = _zone(schedule.zone, build)
    has_same_offset = old_time.utcoffset() == old_time.astimezone(new_zone).utcoffset()
    # The run keeps its instant if the zone's offset at that instant has not changed, or if the
    # expression follows elapsed time and still matches then. Otherwise it keeps its local time.
    if has_same_offset or (match_ns == due_ns and not _has_fixed_times(schedule.cron)):
        return due_ns
    return instant_ns(_first_occurrence(old_time, new_zone), "cron")


def _next_run_ns(
    schedule: Schedule, last_ns: int, after_ns: int, build: bytes, rules: Rules
) -> int | None:
    """Return the time of the first run after `after_ns`, or None if log time ends first. A fixed
    period is counted from `last_ns`."""
    if schedule.every_ns:
        into_period_ns = (after_ns - last_ns) % schedule.every_ns
        next_ns = after_ns - into_period_ns + schedule.every_ns
        return next_ns if next_ns < NEVER_NS else None
    zone = _zone(schedule.zone, build)
    for moment in _matches(schedule.cron, datetime_of(after_ns), zone, rules):
        # In the hour that is repeated when clocks go back, the first match may be in the past.
        if (next_ns := instant_ns(moment, "cron")) > after_ns:
            return next_ns if next_ns < NEVER_NS else None
    return None


def _matches(cron: str, after: datetime, zone: tzinfo, rules: Rules) -> Iterator[datetime]:
    """Iterate over the times after `after` at which a cron expression matches in this zone."""
    local = after.astimezone(zone)
    try:
        # cronsim handles daylight saving time only for five fields. For six, match naive local
        # times here, and then find when the zone's clocks show each.
        has_six_fields = rules.six_fields_follow_clock_changes and len(cron.split()) == 6
        if has_six_fields and _has_fixed_times(cron):
            naive_matches = CronSim(cron, local.replace(tzinfo=None))
            return (_first_occurrence(time, zone) for time in naive_matches)
        return CronSim(cron, local)
    except CronSimError as error:
        raise ContextMisuse(f"{cron!r} is not a valid cron expression: {error}") from None


def _has_fixed_times(cron: str) -> bool:
    """Return whether the expression names its hours and minutes. If so, it follows the clock on the
    wall across a change to daylight saving time. With a `*` there, it follows elapsed time."""
    minute, hour = cron.split()[-5:-3]  # Count from the end, since seconds may come first.
    return not minute.startswith("*") and not hour.startswith("*")


def _first_occurrence(time: datetime, zone: tzinfo) -> datetime:
    """Return when the zone's clocks first show this time, or the end of the gap if they skip it."""
    local = time.replace(tzinfo=zone, fold=0)
    # A skipped time does not survive the round trip through UTC.
    while local != local.astimezone(UTC).astimezone(zone):
        local = local.replace(second=0) + timedelta(minutes=1)
    return local


def _zone(name: str, build: bytes) -> tzinfo:
    zone = zone_of(name, environment_of(build).zones)
    if zone is None:
        raise ContextMisuse(f"{name!r} is not a time zone: use a name such as 'Europe/Berlin'")
    return zone
