"""Bugs to plant in the product, which a campaign must find without a case written for them."""

from unittest import mock

from leftfold.actors.context import Context, JobSteps
from leftfold.actors.machine.due_timers import DueTimers
from leftfold.actors.machine.jobs import pacing
from leftfold.actors.machine.replay_only.listed_timers import fire_listed
from leftfold.actors.machine_state.jobs import BATCH_STEPS_MAX, Jobs
from leftfold.actors.protocol.rules import Rules
from leftfold.actors.releases.converting import stored_messages
from leftfold.actors.snapshot import writer
from leftfold.raft import core, repair
from leftfold.runtime.consensus.fast_path.leader import LeaderLoop
from leftfold.runtime.consensus.leader_commit import LeaderCommit
from leftfold.runtime.consensus.proposing.timers_first import TimersFirst
from leftfold.runtime.consensus.readiness import Readiness
from leftfold.runtime.journal import dropped_batch, vote_copy
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.logic import preparer
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.clock import LogTime


def ready_too_early():
    """A follower trusts its own commit index."""
    return mock.patch.object(LeaderCommit, "index", lambda self, *_: self.raft.commit or None)


def commit_without_quorum():
    return mock.patch.object(core, "agreed", lambda quorum, indexes: max(indexes.values()))


def stale_read():
    """The leader's loop in C takes heartbeats from before a query for its confirmation."""
    run = LeaderLoop.run

    def with_all_rounds_answered(self, *times):
        lead = self._lead
        for peer in lead.peers:
            peer.round = 1 << 60
        reason = run(self, *times)
        for peer in lead.peers:
            peer.round = lead.round
        return reason

    return mock.patch.object(LeaderLoop, "run", with_all_rounds_answered)


def reply_before_sync():
    return mock.patch.object(Journal, "sync", lambda self: setattr(self, "_unsynced", False))


def vote_not_persisted():
    pack = slots.pack_hard_state
    return mock.patch.object(
        slots, "pack_hard_state", lambda term, _, commit: pack(term, 0, commit)
    )


def emptied_member_counts_early():
    is_over = repair.Repair.is_over
    return mock.patch.object(
        repair.Repair, "is_over", lambda self, **state: state["term"] > 0 or is_over(self, **state)
    )


def caches_never_swept():
    """A warm replica answers from what it has cached for a stored object."""
    return mock.patch.object(Rules, "caches_swept", False)


def sessions_left_out_of_snapshots():
    items = writer.Writer._items

    def without_sessions(self, kind, rows, *rest):
        return items(self, kind, () if kind == writer.Kind.SESSIONS else rows, *rest)

    return mock.patch.object(writer.Writer, "_items", without_sessions)


# Bugs of release 0.3.0


def slower_disk_never_ready():
    """A follower must also have applied what the others have committed since it started."""
    has_caught_up = Readiness.has_caught_up

    def is_level(self, now_ns, applied, serve_from):
        is_behind = serve_from is None and applied < self.raft.commit
        return has_caught_up(self, now_ns, applied, serve_from) and not is_behind

    return mock.patch.object(Readiness, "has_caught_up", is_level)


def slice_ends_by_count():
    return mock.patch.object(preparer, "SLICE_NS", 1 << 60)


def batch_sized_by_the_last_one():
    return mock.patch.object(pacing, "PACE_MAX", BATCH_STEPS_MAX)


def ended_jobs_not_checked():
    """A release may change what the command of a job means before that is retried."""
    job_items = stored_messages._job_items
    return mock.patch.object(
        stored_messages,
        "_job_items",
        lambda jobs: job_items(job for job in jobs if not job.ended_ns),
    )


def effect_keys_depend_on_the_job():
    """A timer that fires again after a restore starts a job with another id."""
    identity = JobSteps.identity
    return mock.patch.object(
        JobSteps, "identity", lambda self, ordinal: (self.job.id, identity(self, ordinal))
    )


def timers_forget_their_causes():
    """A timer that a migration has replaced gives its effects new keys."""
    return mock.patch.object(Rules, "timer_causes_kept", property(lambda _: False))


def timers_inherit_no_causes():
    """A timer that another one sets again after a restore gives its effects new keys."""
    return mock.patch.object(Context, "_is_repeated_by_restore", lambda _: False)


# Bugs of release 0.4.0


def block_taken_for_one_batch():
    """The header of the first unreadable batch says where the log ended."""
    return mock.patch.object(dropped_batch, "_is_last_batch", lambda *_: True)


def vote_lost_with_its_block():
    return mock.patch.object(vote_copy, "read", lambda _: vote_copy.Copy())


# Bugs of release 0.9.0


def log_time_keeps_nanoseconds():
    """`at=context.now + delay` is earlier than `after=delay`, so a deposit misses its last period."""

    def at(self, monotonic_ns):
        return self.base_log_ns + (max(0, monotonic_ns - self.base_monotonic_ns) >> self.halvings)

    return mock.patch.object(LogTime, "at", at)


def entry_fixes_its_timers_first():
    """After an outage, a deposit matures before the missed runs of its schedule."""

    def fire(self, pace, rooms=1):
        fire_listed(self, pace)

    return mock.patch.object(DueTimers, "fire", fire)


def jobs_of_a_schedule_interleave():
    """After missed nights, accounts get their interest in the wrong order."""
    return mock.patch.object(Jobs, "awaits_earlier_run", lambda *_: False)


def new_leader_takes_requests_first():
    """After an outage, a card is used before the timer that resets its limit."""
    return mock.patch.multiple(TimersFirst, _knows_timers=True, _is_starting=lambda *_: False)


def no_entry_ahead_of_requests():
    """On a busy cluster, bids overtake the close of a lot."""
    return mock.patch.object(TimersFirst, "go_ahead_of", lambda *_: False)


def requests_wait_only_with_the_option():
    """On a healthy cluster, a hold is captured after it has expired among many others."""
    first_holding_ns = TimersFirst._first_holding_ns

    def only_at_first(self, now_ns):
        return first_holding_ns(self, now_ns) if self._is_starting(now_ns) else 1 << 63

    return mock.patch.object(TimersFirst, "_first_holding_ns", only_at_first)


def schedule_runs_once_per_entry():
    """With replicas far apart, a game ticks at the rate of the commits."""
    next_timer = DueTimers._next

    def unless_it_has_run(self, turn):
        timer = next_timer(self, turn)
        return None if timer and any(run.id == timer.id for run in self.fired) else timer

    return mock.patch.object(DueTimers, "_next", unless_it_has_run)


PLANTED = {
    bug.__name__: bug
    for bug in (
        ready_too_early,
        commit_without_quorum,
        stale_read,
        reply_before_sync,
        vote_not_persisted,
        emptied_member_counts_early,
        sessions_left_out_of_snapshots,
        slower_disk_never_ready,
        slice_ends_by_count,
        batch_sized_by_the_last_one,
        ended_jobs_not_checked,
        effect_keys_depend_on_the_job,
        timers_forget_their_causes,
        timers_inherit_no_causes,
        block_taken_for_one_batch,
        vote_lost_with_its_block,
        log_time_keeps_nanoseconds,
        entry_fixes_its_timers_first,
        jobs_of_a_schedule_interleave,
        new_leader_takes_requests_first,
        no_entry_ahead_of_requests,
        requests_wait_only_with_the_option,
        schedule_runs_once_per_entry,
        caches_never_swept,
    )
}
