"""The logic process's report of the running jobs (runtime/logic/jobs.py), as text for operators.

A *job* sends a command to many actors, in batches (see `leftfold jobs`).
"""

from collections.abc import Iterator
from typing import Any

Fields = dict[str, Any]


def counts_text(job: Fields) -> str:
    """Describe the progress of a `Job`, as in "80 of 100 done, 2 failed"."""
    others = (f"{job[name]:,} {name}" for name in ("rejected", "failed", "deleted") if job[name])
    return ", ".join([f"{job['done']:,} of {job['total']:,} done", *others])


def waiting_line(hold: str) -> str:
    """Say that no job advances until the exporter named `hold` has caught up."""
    return f"jobs wait until the exporter {hold!r} has caught up: see `leftfold streams`"


def job_lines(report: Fields | None) -> Iterator[str]:
    """Yield a report as lines for `status` and `top`."""
    if report is None:
        return
    for job in report["oldest"]:
        yield f"job {job['id']}, {job['command']}: {counts_text(job)}"
        if reason := job.get("waits"):
            yield f"job {job['id']} waits {reason}"
    if more := report["running"] - len(report["oldest"]):
        yield f"{more:,} more jobs are running: see `leftfold jobs`"
    if hold := report["awaited_hold"]:
        yield waiting_line(hold)
    with_failures = report["with_failures"]
    if with_failures:
        yield f"{_jobs_have(with_failures)} failures: see `leftfold jobs`"
    # "debts" counts the jobs that have failures or have missed actors. Release 0.3.0 does not
    # report it.
    if others := report.get("debts", with_failures) - with_failures:
        yield f"{_jobs_have(others)} missed actors: finish or discard each with `leftfold jobs`"


def _jobs_have(count: int) -> str:
    return "1 job has" if count == 1 else f"{count:,} jobs have"
