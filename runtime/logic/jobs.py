"""Offers consensus the next batch of the running jobs, and tells operators how far they are.

A *job* runs a command on many actors, a *batch* of them in each entry of the log. It waits while an
exporter's *hold* of unread events is too large, or while there are too many timers. A *debt* is a
job that has left work undone, which an operator must complete or discard.

An *offer* is the batch that the consensus process should put into the log next. The leader's logic
process sends a new offer after each batch. Every replica's logic process also sends one when a job
starts, ends, or begins or ceases to wait. The report goes to `replica.json` and to the metrics, at
most twice a second.
"""

from collections.abc import Callable
from heapq import nsmallest
from typing import Any

from attrs import asdict, define, field

from ...actors.machine.jobs.pacing import Pacer, awaited_hold
from ...actors.machine.jobs.waits import Waits
from ...actors.machine.machine import Machine
from ...actors.machine.requests.jobs import command_name
from ...actors.protocol.time_bodies import encode_batch
from ...shm import Counters
from ..protocol.job_slots import Offer, pack_offer

REPORT_NS = 500_000_000
NAMED_MAX = 5
"""`status` names this many of the running jobs."""

Fields = dict[str, Any]


@define(eq=False)
class JobDriver:
    """Plans the batches of jobs, and reports their progress."""

    counters: Counters
    report: Callable[[Fields], None]
    clock_ns: Callable[[], int]
    memory_percent: Callable[[], int]
    _pacer: Pacer = field(factory=Pacer, init=False)
    _offer: Offer = field(default=Offer(), init=False)
    _situation: object = field(default=None, init=False)
    """The circumstances for which the offer was planned. Planning may read all jobs, so it is
    skipped while these stay the same."""
    _owes_offer: bool = field(default=False, init=False)
    """Whether consensus waits for a new offer, even one that equals the last."""
    _reported: Fields | None = field(default=None, init=False)
    _ended: int = field(default=0, init=False)
    """How many ended jobs the state had at the last report."""
    _owes_report: bool = field(default=False, init=False)
    """Whether something has changed that a report has yet to show."""
    _report_due_ns: int = field(default=0, init=False)

    def applied(
        self, machine: Machine, began_ns: int, output_bytes: int, *, may_lead: bool
    ) -> None:
        """Learn from the batch that the machine has just applied."""
        self._owes_report = True
        if not may_lead:
            # A follower needs only a cautious offer, with which to begin if it is elected.
            self._pacer.forget()
            return
        took_ns = self.clock_ns() - began_ns
        self._pacer.learn(machine.steps_taken, machine.state, took_ns, output_bytes)
        self._owes_offer = True

    def poll(self, machine: Machine) -> bytes:
        """Return the slot to send to consensus, if any. It is called between entries."""
        state = machine.state
        jobs = state.jobs
        is_active = jobs.running or self._offer.batch or self._owes_offer
        if is_active or self._owes_report or len(jobs.ended) != self._ended:
            self._report(machine)
        if not is_active:
            return b""
        waits = Waits(state, machine.active_limits.timers_max)
        memory_percent = self.memory_percent()
        situation = (
            awaited_hold(state, memory_percent),
            waits.has_timer_room,
            len(jobs.running),
            len(jobs.ended),
            len(jobs.debts),
            self._report_due_ns,  # Any other change is noticed with the next report.
        )
        if situation == self._situation and not self._owes_offer:
            return b""
        # Each offer has a second batch, of only `frees=True` jobs, for when memory is full.
        freeing_batch = self._offer.freeing_batch
        # If there was no batch that frees memory, and nothing has changed, there is still none.
        if freeing_batch or situation != self._situation:
            freeing = self._pacer.plan(machine.app, waits, memory_percent, must_free=True)
            freeing_batch = encode_batch(freeing.batch)
        self._situation = situation
        plan = self._pacer.plan(machine.app, waits, memory_percent)
        offer = Offer(
            batch=encode_batch(plan.batch),
            freeing_batch=freeing_batch,
            time_ns=round(plan.time_ns),
            copies_max=plan.copies_max,
        )
        if offer == self._offer and not self._owes_offer:
            return b""
        self._offer = offer
        self._owes_offer = False
        return pack_offer(state.index, offer)

    def _report(self, machine: Machine) -> None:
        # If it is too early for a report, it stays owed.
        now_ns = self.clock_ns()
        self._owes_report = now_ns < self._report_due_ns
        if self._owes_report:
            return
        self._report_due_ns = now_ns + REPORT_NS
        state = machine.state
        counters = self.counters.counters
        running = state.jobs.running.values()
        waits = Waits(state, machine.active_limits.timers_max)
        self._ended = len(state.jobs.ended)
        debts = [*state.jobs.debts.values(), *(job for job in running if job.is_debt)]
        with_failures = sum(job.has_failures for job in debts)
        summary = {
            "running": len(running),
            "oldest": [
                {
                    "command": command_name(machine.app, job),
                    "waits": waits.reason(job),
                    **asdict(job.progress()),
                }
                for job in nsmallest(NAMED_MAX, running, key=lambda job: job.id)
            ],
            "awaited_hold": awaited_hold(state, self.memory_percent()) if running else None,
            "with_failures": with_failures,
            "debts": len(debts),
        }
        counters["jobs_running"].set(len(running))
        counters["jobs_with_failures"].set(with_failures)
        counters["job_debts"].set(len(debts))
        counters["job_visits_left"].set(sum(job.left for job in running if job.waiting))
        if summary != self._reported:
            self._reported = summary
            self.report({"jobs": summary})
