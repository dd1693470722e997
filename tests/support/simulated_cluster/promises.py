"""What a cluster promises while no fault troubles it. It is checked under load, as time passes.

    A member that starts becomes ready.
    A snapshot succeeds.
    A job advances.
    Late timers catch up, so a schedule keeps its rate.
    No client waits much longer than the network, the disks and the handlers ahead of it explain.

A probe of its own measures the waits, with a command that every app accepts.
"""

import asyncio
import contextlib
from math import inf

from attrs import frozen

from leftfold import Disconnected, DiskFull, MemoryFull, SessionExpired
from leftfold.actors.system_messages.system_requests import NO_KEY, ReleaseHold

from .checks import require
from .loop import MS, SECOND, US

READY_WITHIN_S = 8
JOB_ADVANCES_WITHIN_S = 8
TIMERS_GAIN_WITHIN_S = 1
SETTLED_AFTER_S = 1
"""By then, whatever a fault has held up on the network has arrived."""
COMMITS_PER_WAIT = 4
"""A command travels to the leader and back, waits for the commit before its own, and may be held
back for a group commit."""
SLACK_NS = 25 * MS
"""For a few slices of a preparation, or batches of a job, of the intended length."""
VISITS_PER_WAIT = 500
"""A batch of a job cannot end early, so its visits may all turn out to be slow."""
TRIALS_PER_SCREENING = 50
"""Each new upcaster without a cache is called about 15 times, whatever the size of the state."""
TIMERS_NS = 300 * MS
"""The widest entry of timers has twice the room for 100 ms of them, and its pace is rounded."""
GROWTH_PER_HANDLER_NS = 10 * US
GROWN_SLICE_NS_MAX = 80 * MS
"""A slice of a preparation grows to keep up with the handlers that change its actors."""
POLL_S = 0.1
BUSY_PAUSE_S = 0.02
"""The probe's pause while a replica starts or a job runs. A slow disk takes longer for a sync."""


@frozen
class Backlog:
    """The most work that an app's clients may have sent ahead of the probe."""

    handlers: int = 10
    size_bytes: int = 200_000


def unblocked_jobs(machine):
    """The running jobs, except for backfills that wait for an operator to finish an earlier one."""
    jobs = machine.state.jobs
    first_debt = min(
        (job.id for job in jobs.ended.values() if job.migration_id and job.is_debt), default=inf
    )
    return [job for job in jobs.running.values() if not job.migration_id or job.id < first_debt]


def _lateness_ns(leader):
    """How long the first timer had been due at the last entry."""
    state = leader.machine.state
    return max(0, state.time_ns - (state.timers.next_deadline_ns or inf))


class Promises:
    """Watches from now until `stop`. It must begin when the last fault has been repaired."""

    def __init__(self, cluster, backlog):
        self.cluster = cluster
        self.hardware = cluster.hardware
        self.backlog = backlog
        self._began_s = cluster.now_s
        self._unchanged = {}
        """By subject: its last value, and since when it has had that."""
        self._last_late_ns = 0
        self._gains = 0
        """How often the timers were seen to be on time, or less late than before."""
        self._tasks = [cluster.spawn(self._watch()), cluster.spawn(self._probe())]

    def stop(self):
        for task in self._tasks:
            task.cancel()

    async def _watch(self):
        while True:
            for replica in self.cluster.running:
                self._check_readiness(replica)
                self._check_snapshots(replica)
                self._check_stretches(replica)
            self._check_jobs()
            self._check_timers()
            await asyncio.sleep(POLL_S)

    def _unchanged_s(self, subject, value):
        last = self._unchanged.get(subject)
        if last is None or last[0] != value:
            last = self._unchanged[subject] = value, self.cluster.now_s
        return self.cluster.now_s - last[1]

    def _situation(self):
        """It changes with each restart, election and switch of the build. All of those may take time."""
        now_ns = self.cluster.loop.now_ns
        situation = []
        for replica in self.cluster.running:
            switching_ns = min(now_ns, replica.generation.logic.switching_until_ns)
            situation.append((replica.generation, replica.state, replica.is_leader, switching_ns))
        return situation

    def _check_readiness(self, replica):
        waited_s = self._unchanged_s(replica, self._situation())
        require(
            replica.state != "starting" or waited_s < self.hardware.allow_s(READY_WITHIN_S),
            f"replica {replica.id} is not ready after {waited_s:.0f} s without a fault",
        )

    def _check_snapshots(self, replica):
        consensus = replica.generation.consensus.consensus
        if consensus is None:
            return
        snapshots = consensus.snapshots
        if snapshots.running is None and snapshots.began_ns > self._began_s * SECOND:
            is_overtaken = snapshots.taken >= snapshots.last_requested
            require(is_overtaken, f"a snapshot of replica {replica.id} fails: {snapshots.failure}")

    def _running_jobs(self):
        leader = self.cluster.current_leader()
        if leader is None:
            return []
        return [job.progress() for job in unblocked_jobs(leader.machine)]

    def _check_jobs(self):
        jobs = self._running_jobs()
        waited_s = self._unchanged_s("jobs", (jobs, self._situation()))
        require(
            not jobs or waited_s < self.hardware.allow_s(JOB_ADVANCES_WITHIN_S),
            f"no job has advanced in {waited_s:.0f} s without a fault: {jobs}",
        )

    def _check_timers(self):
        """A timer is late by a commit or two, or else the timers gain on the log's time."""
        leader, now_ns = self.cluster.current_leader(), self.cluster.loop.now_ns
        late_ns = 0 if leader is None else _lateness_ns(leader)
        is_on_time = late_ns <= self._explained_ns(now_ns - late_ns)
        if is_on_time or late_ns < self._last_late_ns:
            self._gains += 1
        self._last_late_ns = late_ns
        waited_s = self._unchanged_s("timers", (self._gains, self._situation()))
        require(
            waited_s < self.hardware.allow_s(TIMERS_GAIN_WITHIN_S),
            f"timers fall ever further behind without a fault, now by {late_ns // MS} ms",
        )

    # Waits

    def _allowed_ns(self, stretch):
        if stretch.is_screening:
            return TRIALS_PER_SCREENING * stretch.dearest_ns
        backlog_ns = self.backlog.handlers * stretch.dearest_ns
        if stretch.is_slice:
            growth_ns = stretch.handlers_before * GROWTH_PER_HANDLER_NS
            return backlog_ns + min(growth_ns, GROWN_SLICE_NS_MAX)
        allowed_ns = VISITS_PER_WAIT * stretch.dearest_ns if stretch.has_visits else backlog_ns
        return max(allowed_ns, TIMERS_NS) if stretch.has_timers else allowed_ns

    def _check_stretches(self, replica):
        """Any client would have waited for these, even if the probe has not."""
        for stretch in replica.generation.logic.stretches:
            if stretch.duration_ns > SLACK_NS and not stretch.is_switch:
                what = "one slice of a preparation" if stretch.is_slice else "one entry"
                require(
                    stretch.duration_ns <= self._allowed_ns(stretch),
                    f"replica {replica.id} keeps clients waiting for {what}: {stretch}",
                )

    async def _probe(self):
        while True:
            # A disk may count as full for another second.
            with contextlib.suppress(Disconnected, DiskFull, MemoryFull, SessionExpired):
                async with self.cluster.patient_client() as client:
                    await self._probe_with(client)
            await asyncio.sleep(POLL_S)

    async def _probe_with(self, client):
        """A wait counts only if the command before it was served in the same situation."""
        proven = None
        while True:
            situation = self._situation()
            is_settled = self.cluster.now_s > self._began_s + self.hardware.allow_s(SETTLED_AFTER_S)
            judge = self.cluster.spawn(self._judge_wait(proven))
            try:
                await client.ask(NO_KEY, ReleaseHold("probe"))
            finally:
                judge.cancel()
            is_whole = all(replica.is_ready for replica in self.cluster.running)
            proven = situation if is_settled and is_whole else None
            for _ in range(round(2 * POLL_S / BUSY_PAUSE_S)):
                await asyncio.sleep(BUSY_PAUSE_S)
                if not is_whole or self._running_jobs():
                    break

    async def _judge_wait(self, situation):
        """Raise Violation unless it is cancelled in time, or the situation changes."""
        loop = self.cluster.loop
        sent_ns = loop.now_ns
        self.cluster.reached["wait judged"] += self._situation() == situation
        while self._situation() == situation:
            waited_ns = loop.now_ns - sent_ns
            left_ns = self._explained_ns(sent_ns) - waited_ns
            require(left_ns > 0, f"a client waits for over {waited_ns // MS} ms without a fault")
            await asyncio.sleep(left_ns / SECOND)

    def _explained_ns(self, sent_ns):
        travel_ns = COMMITS_PER_WAIT * self.hardware.commit_ns
        travel_ns += self.hardware.transfer_ns(self.backlog.size_bytes)
        work_ns = 0
        for replica in self.cluster.running:
            for stretch in replica.generation.logic.stretches:
                if stretch.end_ns >= sent_ns:
                    work_ns = max(work_ns, self._allowed_ns(stretch))
        return SLACK_NS + travel_ns + work_ns
