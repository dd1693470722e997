"""Offers consensus the next batch of the running jobs, and tells operators how far they are.

An offer is sent after each batch, and whenever it changes. The report goes to `replica.json` and to
the metrics, at most twice a second.
"""

from collections.abc import Callable, Iterator
from heapq import nsmallest
from typing import Any

from attrs import asdict, define, field

from ...actors.machine.jobs.pacing import Pacer, awaited_hold
from ...actors.machine.machine import Machine
from ...actors.machine.requests.jobs import command_name
from ...actors.machine_state.jobs import Batch, encode_batch
from ...shm import Counters
from ..protocol.job_slots import Offer, pack_offer

REPORT_NS = 500_000_000
NAMED_MAX = 5

Fields = dict[str, Any]


@define(eq=False)
class JobDriver:
    """Logic's side of the jobs."""

    counters: Counters
    report: Callable[[Fields], None]
    clock_ns: Callable[[], int]
    _pacer: Pacer = field(factory=Pacer, init=False)
    _offer: Offer = field(default=Offer(), init=False)
    _situation: object = field(default=None, init=False)
    """What the offer was planned for. Planning may read all jobs, so most entries skip it."""
    _owes_offer: bool = field(default=False, init=False)
    _reported: Fields | None = field(default=None, init=False)
    _ended: int = field(default=0, init=False)
    _owes_report: bool = field(default=False, init=False)
    _report_due_ns: int = field(default=0, init=False)

    def applied(self, machine: Machine, batch: Batch, began_ns: int, output_bytes: int) -> None:
        """An entry with this batch has been applied."""
        self._pacer.learn(batch, machine.state, self.clock_ns() - began_ns, output_bytes)
        self._owes_offer = self._owes_report = True

    def poll(self, machine: Machine) -> bytes:
        """Call it between entries. Returns the slot to send to consensus, if any."""
        state, jobs = machine.state, machine.state.jobs
        is_active = jobs.running or self._offer.batch or self._owes_offer
        if is_active or self._owes_report or len(jobs.ended) != self._ended:
            self._report(machine)
        if not is_active:
            return b""
        situation = awaited_hold(state), len(jobs.running), self._report_due_ns
        if situation == self._situation and not self._owes_offer:
            return b""
        self._situation = situation
        plans = (self._pacer.plan(machine.app, state, must_free=must) for must in (False, True))
        offer = Offer(*map(encode_batch, plans))
        if offer == self._offer and not self._owes_offer:
            return b""
        self._offer, self._owes_offer = offer, False
        return pack_offer(state.index, offer)

    def _report(self, machine: Machine) -> None:
        self._owes_report = (now_ns := self.clock_ns()) < self._report_due_ns
        if self._owes_report:
            return
        self._report_due_ns = now_ns + REPORT_NS
        state, counters = machine.state, self.counters.counters
        running, self._ended = state.jobs.running.values(), len(state.jobs.ended)
        with_failures = sum(job.has_failures for job in state.jobs)
        summary = {
            "running": len(running),
            "oldest": [
                {"command": command_name(machine.app, job), **asdict(job.progress())}
                for job in nsmallest(NAMED_MAX, running, key=lambda job: job.id)
            ],
            "awaited_hold": awaited_hold(state) if running else None,
            "with_failures": with_failures,
        }
        counters["jobs_running"].set(len(running))
        counters["jobs_with_failures"].set(with_failures)
        counters["job_visits_left"].set(sum(job.left for job in running if job.waiting))
        if summary != self._reported:
            self._reported = summary
            self.report({"jobs": summary})


def counts_text(job: Fields) -> str:
    """The fields of a `Job`, as in "80 of 100 done, 2 failed"."""
    others = (f"{job[name]:,} {name}" for name in ("rejected", "failed", "deleted") if job[name])
    return ", ".join([f"{job['done']:,} of {job['total']:,} done", *others])


def waiting_line(hold: str) -> str:
    """Why no job advances."""
    return f"jobs wait until the exporter {hold!r} has caught up: see `leftfold streams`"


def job_lines(report: Fields | None) -> Iterator[str]:
    """A report as lines for `status` and `top`."""
    if report is None:
        return
    for job in report["oldest"]:
        yield f"job {job['id']}, {job['command']}: {counts_text(job)}"
    if more := report["running"] - len(report["oldest"]):
        yield f"{more:,} more jobs are running: see `leftfold jobs`"
    if hold := report["awaited_hold"]:
        yield waiting_line(hold)
    if count := report["with_failures"]:
        yield f"{'1 job has' if count == 1 else f'{count:,} jobs have'} failures: see `leftfold jobs`"
