"""Finds the timers that migrations set in place of those from `take_timers`, and passes on their causes
(machine_state/timer_causes.py).

Suppose that a migration takes each `Order.refund` timer, and sets an `Order.repay` timer in its
place. A timer's *cause* decides the idempotency keys of the effects that it starts. A cluster that
is restored from a backup may fire the original timer, so the replacement should keep the cause, or
the customer could be repaid twice.

The migration does not say which timer replaces which. A wrong guess would give one payment the key
of another, so equal deadlines are not enough. A new timer succeeds a taken one in two cases:

- It was set with the very object that is the taken timer's `due`, `cron` or `every`.
- It was only moved to another time: it has the same actor and the same message.

If a timer has several successors and exactly one is still the same call, that one keeps the keys.

While the migrations run, `note_taken` and `note_set` record the first case. Afterwards,
`pass_on_causes` looks for the second case among the remaining timers, and then hands on the causes.
A *call* is what a timer does, apart from when (`Call`).
"""

from collections.abc import Iterable, Iterator

from attrs import Factory, define, evolve

from ... import _native
from ...context import hash_of
from ...machine_state.timer_causes import cause_of, with_cause
from ...machine_state.timers import Timer, Timers
from ...migration import FormerTimer
from .former_timers import PendingTimer

Call = tuple[int, bytes, int, bytes, bool]
"""A timer's actor type, key, message id and body, and whether it recurs."""


@define(eq=False)
class TimerSuccessors:
    """A record of the timers that one upgrade's migrations take and set. It changes nothing before
    they have been committed."""

    _timers: Timers
    """The timers of the new build."""
    _first_new_id: int
    """A timer with this id or a higher one was set by the migrations."""
    _taken: dict[int, PendingTimer] = Factory(dict[int, PendingTimer])
    """The taken timers, by id."""
    _by_time: dict[int, FormerTimer] = Factory(dict[int, FormerTimer])
    """The descriptions that the migrations were given, by the address of their `due`, `cron` and
    `every`. Holding them keeps those addresses from being reused."""
    _predecessors: dict[int, int] = Factory(dict[int, int])
    """The id of the taken timer, for each new timer that was set with one of its times."""

    def note_taken(self, taken: PendingTimer, described: FormerTimer) -> FormerTimer:
        """Record that a migration takes this timer, and return the description to give to it."""
        # The string's address must identify this timer. Many schedules may share one string, so
        # make a copy.
        if described.cron:
            described = evolve(described, cron=described.cron.encode().decode())
        self._taken[described.id] = taken
        for time in described.due, described.cron, described.every:
            if time is not None:
                self._by_time[id(time)] = described
        return described

    def taken(self, timer_id: int) -> PendingTimer:
        """Return a timer that a migration has taken. Raises KeyError for any other."""
        return self._taken[timer_id]

    def note_set(self, timer_id: int, time: object) -> None:
        """Record that a migration has set a timer, with this as its `at`, `cron` or `every`."""
        if described := self._by_time.get(id(time)):
            self._predecessors[timer_id] = described.id
            _native.on_rollback(self._predecessors.pop, timer_id)

    def replaced_schedules(self) -> set[int]:
        """Return the ids of the new timers that were set with one of the times of a taken
        schedule."""
        return {new for new, old in self._predecessors.items() if self._taken[old].schedule}

    def pass_on_causes(self) -> None:
        """Give each successor the cause of its predecessor."""
        by_id = self._timers.by_id
        # Skip the taken timers that are still pending, since the call that took them was rolled
        # back.
        successors = {old_id: list[Timer]() for old_id in self._taken if old_id not in by_id}
        for new_id, old_id in self._predecessors.items():
            if new_id in by_id and old_id in successors:
                successors[old_id].append(by_id[new_id])
        for old, new in self._moved(self._may_have_moved(successors)):
            successors[old.timer.id].append(new)
        for old_id, found in successors.items():
            self._pass_on(self._taken[old_id], found)

    def _may_have_moved(self, successors: dict[int, list[Timer]]) -> Iterator[PendingTimer]:
        """Yield the taken timers that may have been moved to another time: those that have no
        successor with the same call.

        Timers without any successor come first. If such a timer has the same call as one that does
        have successors, only the first is yielded, so that the two do not compete for a new timer.
        """
        unmatched = [self._taken[old_id] for old_id, found in successors.items() if not found]
        yield from unmatched
        unmatched_calls = set(map(_taken_call, unmatched))
        for old_id, found in successors.items():
            old = self._taken[old_id]
            if _taken_call(old) not in unmatched_calls and not self._same_calls(old, found):
                yield old

    def _same_calls(self, old: PendingTimer, successors: list[Timer]) -> list[Timer]:
        return [new for new in successors if self._new_call(new) == _taken_call(old)]

    def _new_call(self, new: Timer) -> Call:
        return _call_of(new, recurs=new.id in self._timers.schedules)

    def _moved(self, taken: Iterable[PendingTimer]) -> Iterator[tuple[PendingTimer, Timer]]:
        """Pair these timers with the new ones that differ only in their time."""
        taken_by_call: dict[Call, list[PendingTimer]] = {}
        for old in sorted(taken, key=lambda old: (old.due_ns, old.timer.id)):
            taken_by_call.setdefault(_taken_call(old), []).append(old)

        new_by_call: dict[Call, list[Timer]] = {}
        owners = {(actor_type, key) for actor_type, key, *_ in taken_by_call}
        for actor_type, key in owners:
            for new in self._timers.of_actor(actor_type, key):
                if new.id >= self._first_new_id and new.id not in self._predecessors:
                    new_by_call.setdefault(self._new_call(new), []).append(new)

        for call, old_timers in taken_by_call.items():
            new_timers = sorted(
                new_by_call.get(call, ()), key=lambda new: (new.deadline_ns, new.id)
            )
            # With different counts, nothing says which timer replaces which.
            if len(new_timers) == len(old_timers):
                yield from zip(old_timers, new_timers, strict=True)

    def _pass_on(self, old: PendingTimer, successors: list[Timer]) -> None:
        """Give a taken timer's cause to its successors, adjusted for their new due times."""
        original = cause_of(old.timer)._replace(turn_delay_ns=0, utc_offset_s=0)
        original_due_ns = old.due_ns - original.delay_ns
        same_calls = self._same_calls(old, successors)
        for number, new in enumerate(successors):
            cause = original._replace(delay_ns=self._delay_ns(new, original_due_ns))
            if len(successors) > 1 and same_calls != [new]:
                # The timer was split. This part gets keys of its own, which are the same whenever
                # this migration runs.
                part_hash = hash_of((original.body, number, new.key, new.body))
                cause = cause._replace(body=part_hash)
            self._timers.restore(with_cause(new, cause))

    def _delay_ns(self, new: Timer, original_due_ns: int) -> int:
        """Return the delay to store in a successor's cause: how much later than the original timer
        it is due."""
        delay_ns = new.deadline_ns - original_due_ns
        schedule = self._timers.schedules.get(new.id)
        if schedule is None:
            return delay_ns
        if schedule.cron:
            return 0
        # A fixed interval now counts from the migration. Each new run takes the keys of the last
        # run that the original schedule would have had by then.
        return delay_ns % schedule.every_ns


def _taken_call(old: PendingTimer) -> Call:
    return _call_of(old.timer, recurs=old.schedule is not None)


def _call_of(timer: Timer, *, recurs: bool) -> Call:
    return timer.actor_type, timer.key, timer.message_id, timer.body, recurs
