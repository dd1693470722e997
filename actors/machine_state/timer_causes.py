"""A timer's *cause*: the identity from which the effects and jobs of its method get their keys.

An effect has an idempotency key, by which its receiver recognizes a repetition. Suppose that a
timer starts a payment, and the cluster is then restored from an older backup. The timer fires
again, and its payment must get the same key as in the lost part of the log, or it is made twice. So
the key is derived from the timer as it was first set: its id, actor, due time and message.

Which cause a timer has:

- Most timers are their own cause, and store nothing in `Timer.cause`.
- A timer that an upcaster, a retry or a migration changes stores its original, from cluster version
  9 on. The change may have happened only before the restore, or only after it.
- If a timer, a job, an effect's result or an imported message sets a timer, a restored cluster sets
  that timer again, under another id. So the new timer stores a hash of what has set it, in place of
  its id and its message (`inherited_cause`). This applies only to a timer for a point in time. A
  timer with a delay is due at another time after a restore, so its effects count as new ones.

A stored original has the whole message, and not a hash of it. It then gives exactly the keys that
the timer gave as its own cause, whichever the cluster version. The id alone would not do, since a
restored cluster gives the ids of lost timers to new ones.

A cause also carries two numbers that are no part of the identity. `context.due` and
`context.local_due` need them besides the timer's deadline.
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
    """The key of the timer's actor."""
    body: bytes
    delay_ns: int = 0
    """How much later than the original the timer is due. Unlike a deadline, this holds for every run
    of a schedule."""
    turn_delay_ns: int = 0
    """How far the deadline lies after the *due time*, for which the app has asked. A timer that is
    set for a past time may get the present as its deadline, so that it does not jump the queue.
    Unlike `delay_ns`, this delay is not included in `context.due`."""
    utc_offset_s: int = 0
    """The offset of the schedule's zone at the due time, if the timer is a run of a schedule."""

    def encode(self) -> bytes:
        """Return the bytes of `Timer.cause`. The last two fields are left out if both are 0, since
        cluster versions up to 15 do not have them."""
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
