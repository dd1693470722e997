"""What identifies a timer in the keys of the effects and jobs that its method starts.

A restored cluster fires a timer again, and must give its effects the keys that they had in the lost
history. The keys depend on the timer as it was first set. An upcaster, a retry or a migration may have
changed it in only one of the two histories, so from cluster version 9 on, whatever changes a timer
records the original in `Timer.cause`.

The cause has the whole message, and not its hash, so that a timer's keys are the same under every
cluster version. It cannot do without the message: a restored cluster gives the ids of lost timers to
new ones.

A restored cluster also sets some timers again, under other ids. These are the timers that a timer,
a job, a result or an imported message has set. If one of them is set for a point in time, it
inherits its cause from what has set it. A timer that is set with a delay does not. After a restore
it is due at a time that the lost history never reached, so its payment may be a new one.

The cause also has what `context.due` and `context.local_due` need besides the timer's deadline.

All other timers are their own cause, and store nothing.
"""

from typing import NamedTuple

from attrs import evolve
from msgspec import UNSET

from ..codec.integers import decode_untyped, encode
lazy from .timers import Timer


class TimerCause(NamedTuple):
    """A timer as it was first set."""

    id: int
    actor_type: int
    key: bytes
    body: bytes
    delay_ns: int = 0
    """How much later than the original the timer is due. Unlike a deadline, this holds for every run
    of a schedule."""
    turn_delay_ns: int = 0
    """How much later than its due time the timer takes its turn, which is its deadline."""
    utc_offset_s: int = 0
    """The offset of the schedule's zone at the due time, if the timer is a run of a schedule."""

    def encode(self) -> bytes:
        """The bytes of `Timer.cause`. Cluster version 15 lacks the last two fields."""
        is_short = not self.turn_delay_ns and not self.utc_offset_s
        return encode(self[:-2] if is_short else tuple(self))


def cause_of(timer: Timer) -> TimerCause:
    """Return the original for which this timer stands."""
    if timer.cause is UNSET:
        return TimerCause(timer.id, timer.actor_type, timer.key, timer.body)
    return TimerCause(*decode_untyped(timer.cause))


def with_cause(timer: Timer, cause: TimerCause) -> Timer:
    """Return the timer, made to stand for this original."""
    if cause == cause_of(timer):
        return timer
    return evolve(timer, cause=cause.encode())


def inherited_cause(actor_type: int, key: bytes, identity: bytes) -> bytes:
    """Return the `Timer.cause` of a timer whose id and body are replaced by this hash. No timer has
    the id 0, so it differs from every other kind of cause."""
    return TimerCause(0, actor_type, key, identity).encode()


def due_ns_of(timer: Timer) -> int:
    """Return the time for which the timer was set."""
    if timer.cause is UNSET:
        return timer.deadline_ns
    return timer.deadline_ns - cause_of(timer).turn_delay_ns


def with_utc_offset(run: Timer, utc_offset_s: int) -> Timer:
    """Return the run of a schedule, with the offset of its zone."""
    return with_cause(run, cause_of(run)._replace(utc_offset_s=utc_offset_s))
