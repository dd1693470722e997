"""Applies a sweep (machine_state/forgetting.py): removes the state's copies of past data.

With `--forget-after`, personal data must be gone once that *period* has passed. A *sweep* is a TIME
entry that does the state's part of this. Stored replies have no dates, so sweeps leave *marks*,
which record the time at which the log had reached an index.

Events, stored replies, the dropped items of deleted actors, ended jobs and the reasons of dead
letters are removed once they are older than a quarter of the period. The rest of the period is the
time for removing the snapshots and the log, which hold them too
(runtime/consensus/compaction/forgetting_schedule.py).

A reply loses only its content. Its request stays answered, so a retry never runs again (I9). Events
that an exporter still needs stay. All that is owed stays too: parked timers, jobs that are debts,
and the dropped items and given-up effects of living actors. The state then records which of these
is the oldest.

A *copy* is anything in the state that may still hold deleted data. A *dead letter* records an
imported message that has failed, and a *parked* timer is one whose method has failed.
A *debt* is an ended job with undone work. *Dropped items* are the timers and results that their
method has rejected, which are kept for an operator. The *cutoff* is the log time up to which copies
have expired. Several functions return the date of the oldest copy that they have left, and `apply`
records the earliest of these dates in the sweep's mark.
"""

import sys

from attrs import evolve
from msgspec import UNSET

from ..machine_state.forgetting import MARKS_PER_PERIOD, Forgetting, Mark
from ..machine_state.pending_effects import CANCELLED_NS, NEVER_NS
from ..machine_state.state import State
from ..protocol.rules import Rules
from ..protocol.time_bodies import Sweep
from ..releases.converting.build_change import rules_of

KEPT_SHARE = 4
"""Copies in the state are kept for the period divided by this."""
OWED_PER_ENTRY = 1_000
"""An entry forgets at most this many dropped items and given-up effects. More entries follow."""
EXPIRED_TEXT = b"the reply has expired, since the cluster forgets old data"
EXPIRED_REASON = "the reason has expired, since the cluster forgets old data"


def apply(state: State, sweep: Sweep, rules: Rules) -> None:
    """Set the period, and remove what has expired."""
    if not sweep.period_ns:
        state.forgetting = Forgetting()
        return
    forgetting, now_ns = state.forgetting, state.time_ns
    forgetting.period_ns = sweep.period_ns
    marks = forgetting.marks
    if not marks:  # The age of the replies so far is unknown, so they count from here.
        marks.append(_mark(state, state.index - 1, state.events.oldest_ns or now_ns))
    cutoff_ns = now_ns - sweep.period_ns // KEPT_SHARE
    state.events.expire(cutoff_ns)
    state.jobs.expire(cutoff_ns)
    dropped_ns = _expire_dropped(state, cutoff_ns, rules)
    replies_ns = _expire_replies(state, cutoff_ns)
    others_ns = _oldest_copy(state, replies_ns, cutoff_ns)
    if rules.debts_outlast_cleanups:
        _note_owed_item(state, min(others_ns, cutoff_ns))
    oldest_ns = min(dropped_ns, others_ns)
    mark = forgetting.swept = _mark(state, state.index, oldest_ns)
    # Keep a mark at intervals, and drop the marks that are more than a period old, except the last.
    progress_ns = max(now_ns - marks[-1].time_ns, oldest_ns - marks[-1].oldest_ns)
    if progress_ns >= sweep.period_ns // MARKS_PER_PERIOD:
        marks.append(mark)
    while len(marks) > 1 and marks[1].time_ns <= now_ns - sweep.period_ns:
        del marks[0]
    # A member that the leader does not hear from removes nothing, so its oldest copy keeps the date
    # that was recorded when the member first went absent.
    newly_absent_ns = sweep.oldest_ns or oldest_ns
    forgetting.absent = {id: forgetting.absent.get(id, newly_absent_ns) for id in sweep.absent}


def is_unfinished(state: State) -> bool:
    """Whether the last sweep has left expired timers, results or effects to the entries after it."""
    if not state.forgetting.period_ns:
        return False
    cutoff_ns = _last_cutoff_ns(state.forgetting)
    # This is asked after every entry, so the cheap test comes first.
    if state.forgetting.swept.oldest_ns > cutoff_ns:
        return False
    rules = rules_of(state.build)
    if rules.debts_outlast_cleanups:
        return state.timers.oldest_orphan_ns() <= cutoff_ns
    return rules.owed_work_kept and state.timers.oldest_owed_ns() <= cutoff_ns


def proceed(state: State) -> None:
    """Forget the next expired items, if the last sweep has not finished."""
    if is_unfinished(state):
        _expire_dropped(state, _last_cutoff_ns(state.forgetting), rules_of(state.build))


def _expire_dropped(state: State, cutoff_ns: int, rules: Rules) -> int:
    """Remove expired items, and return the date of the oldest dropped item or given-up effect that
    is left.

    Which items expire depends on the cluster version. Under the newest rules, only those of deleted
    actors do. Under the rules before, all old items do, OWED_PER_ENTRY at a time, and under the
    oldest rules all at once.
    """
    timers = state.timers
    if rules.debts_outlast_cleanups:
        timers.expire_orphans(cutoff_ns, OWED_PER_ENTRY)
        earliest = timers.earliest_dropped()
        return NEVER_NS if earliest is None else earliest.timer.deadline_ns
    if rules.owed_work_kept:
        timers.expire_owed(cutoff_ns, OWED_PER_ENTRY)
        return timers.oldest_owed_ns()
    timers.expire_dropped_timers(cutoff_ns)
    timers.expire_owed(cutoff_ns, sys.maxsize)
    deadlines_ns = (item.timer.deadline_ns for item in timers.dropped_timers.values())
    return min([timers.oldest_owed_ns(), *deadlines_ns])


def _note_owed_item(state: State, until_ns: int) -> None:
    """Record that the oldest copy is a dropped item or a given-up effect, if there is one from
    `until_ns` or earlier. It then replaces the exporter or timer that `_oldest_copy` has named."""
    forgetting = state.forgetting
    forgetting.dropped_item = forgetting.given_up_effect = UNSET
    item = state.timers.earliest_dropped()
    if item is None or item.timer.deadline_ns > until_ns:
        return
    forgetting.exporter, forgetting.parked_timer = "", 0
    if item.is_given_up:
        forgetting.given_up_effect = item.timer.id
    else:
        forgetting.dropped_item = item.timer.id


def _last_cutoff_ns(forgetting: Forgetting) -> int:
    return forgetting.swept.time_ns - forgetting.period_ns // KEPT_SHARE


def note_jump(state: State, index: int, time_ns: int) -> None:
    """Note that log time is about to jump, as it does after an outage. Marks on both sides of the
    jump let the next sweep remove all that has expired meanwhile."""
    forgetting = state.forgetting
    if forgetting.period_ns and time_ns - state.time_ns >= forgetting.period_ns // MARKS_PER_PERIOD:
        before = _mark(state, state.index, forgetting.swept.oldest_ns)
        forgetting.marks += [before, evolve(before, index=index, time_ns=time_ns)]


def _mark(state: State, index: int, oldest_ns: int) -> Mark:
    """Make a mark for the present. It also has the number of each source's latest dead letter
    (`set_aside`), by which a later sweep knows which reasons have expired."""
    set_aside = {
        name: source.set_aside
        for name, source in state.streams.sources.items()
        if source.dead_letters and source.dead_letters[-1].reason != EXPIRED_REASON
    }
    return Mark(index, state.time_ns, state.clock_ns, oldest_ns, set_aside)


def _expire_reasons(state: State, mark: Mark) -> None:
    """Erase the reasons of the dead letters up to the mark. A handler's reason for refusing an
    imported message may quote the message, or the state."""
    for name, number_at_mark in mark.set_aside.items():
        if (source := state.streams.sources.get(name)) is not None:
            letters = source.dead_letters
            # The letters are oldest first, and `set_aside` is the number of the latest. Those that
            # came after the mark keep their reasons.
            newer_count = max(0, source.set_aside - number_at_mark)
            for at in range(len(letters) - newer_count):
                letters[at] = evolve(letters[at], reason=EXPIRED_REASON)


def _expire_replies(state: State, cutoff_ns: int) -> int:
    """Erase the expired replies, and return a time before which no remaining reply was made."""
    forgetting = state.forgetting
    expired = [mark for mark in forgetting.marks if mark.time_ns <= cutoff_ns]
    if not expired:
        return forgetting.marks[0].time_ns
    last = expired[-1]
    if last != forgetting.expired:
        forgetting.expired = last
        state.sessions.erase_replies(last.index, EXPIRED_TEXT)
        state.receipts.erase_replies(last.clock_ns, EXPIRED_TEXT)
        _expire_reasons(state, last)
    # The remaining replies are from the entry after `last` or later. That entry has a mark of its
    # own after a jump of log time (`note_jump`), which then gives a later time.
    return max(mark.time_ns for mark in forgetting.marks if mark.index <= last.index + 1)


def _oldest_copy(state: State, replies_ns: int, cutoff_ns: int) -> int:
    """Return the date of the oldest reply, event, parked timer or job that is left. If it should be
    gone, record the exporter or the timer that keeps it."""
    forgetting = state.forgetting
    forgetting.exporter, forgetting.parked_timer = "", 0
    events_ns = state.events.oldest_ns or state.time_ns
    # Find the oldest parked timer or job. A timer counts from its deadline. That may have been set
    # in the past, so it counts at the earliest from the oldest copy that the last sweep has left.
    swept_ns = forgetting.swept.oldest_ns
    parked_timers = (
        (max(parked.deadline_ns, swept_ns), id)
        for id, parked in state.timers.parked.items()
        if parked.deadline_ns > CANCELLED_NS or swept_ns
    )
    oldest_parked = min(parked_timers, default=(state.time_ns, 0))
    jobs = ((job.started_ns, job.id) for job in state.jobs)
    work_ns, work_id = min([oldest_parked, *jobs])
    # If an expired event is the oldest of these, name the exporter that is furthest behind.
    if events_ns <= min(work_ns, cutoff_ns):
        holds = state.streams.holds.items()
        waiting = ((hold.position, name) for name, hold in holds if not hold.dropped)
        _, forgetting.exporter = min(waiting, default=(None, ""))
    elif work_ns <= cutoff_ns:
        forgetting.parked_timer = work_id  # This field holds the id of a job too.
    return min(replies_ns, events_ns, work_ns)
