"""Recurring timers: when each run is due.

A schedule is a timer that is set again, under the same id, just before its method runs. Both happen in
one log entry, so each run happens exactly once. Cron expressions are read by cronsim, in zones from the
tzdata package: the machine's own zone files could differ between replicas.
"""

from datetime import UTC, timedelta, tzinfo
from functools import cache

from attrs import evolve

from .. import _native
from ..errors import ContextMisuse
from ..machine_state.pending_effects import NEVER_NS
from ..machine_state.timers import Schedule, Timer, Timers
from .instants import datetime_of, duration_ns, instant_ns

LIBRARIES = ("cronsim", "tzdata")
"""Their versions are part of the build of an app that has schedules."""
EVERY_MIN = timedelta(milliseconds=1)
CRON_LENGTH_MAX = 200


def new_schedule(
    cron: object, every: object, zone: object, catch_up: bool, now_ns: int
) -> tuple[Schedule, int]:
    """The schedule that a handler asks for, still without an id, and the time of its first run."""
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
    mode = _native.swap_call_mode(0)  # Loading a zone reads a file.
    try:
        first_ns = _next_run_ns(schedule, now_ns, now_ns)
    finally:
        _native.swap_call_mode(mode)
    if first_ns is None:
        raise ContextMisuse("this schedule would never run")
    return schedule, first_ns


def take_run(timers: Timers, timer: Timer, now_ns: int) -> None:
    """Remove a timer that is due. If it is a schedule, set it again for its next run."""
    schedule = timers.schedules.get(timer.id)
    timers.take(timer.id)
    if schedule is None:
        return
    after_ns = timer.deadline_ns if schedule.catch_up else now_ns
    next_ns = _next_run_ns(schedule, timer.deadline_ns, after_ns)
    if next_ns is not None:
        timers.restore(evolve(timer, deadline_ns=next_ns))
        timers.schedules[timer.id] = schedule


def _next_run_ns(schedule: Schedule, last_ns: int, after_ns: int) -> int | None:
    """The first run after `after_ns`; None if there is none before log time ends."""
    if schedule.every_ns:
        next_ns = after_ns + schedule.every_ns - (after_ns - last_ns) % schedule.every_ns
        return next_ns if next_ns < NEVER_NS else None
    from cronsim import CronSim, CronSimError  # Few applications need it.

    try:
        moments = CronSim(schedule.cron, datetime_of(after_ns).astimezone(_zone(schedule.zone)))
    except CronSimError as error:
        raise ContextMisuse(f"{schedule.cron!r} is not a valid cron expression: {error}") from None
    for moment in moments:
        # In the hour that is repeated when clocks go back, the first match may be in the past.
        if (next_ns := instant_ns(moment, "cron")) > after_ns:
            return next_ns if next_ns < NEVER_NS else None
    return None


@cache
def _zone(name: str) -> tzinfo:
    if name == "UTC":
        return UTC
    from importlib.resources import files
    from zoneinfo import ZoneInfo

    package = files("tzdata")
    if name not in package.joinpath("zones").read_text().split():
        raise ContextMisuse(f"{name!r} is not a time zone: use a name such as 'Europe/Berlin'")
    with package.joinpath(f"zoneinfo/{name}").open("rb") as file:
        return ZoneInfo.from_file(file, key=name)
