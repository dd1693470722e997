"""Shows a job as one row in the console's list of commands.

A *job* sends a command to many actors, in batches, and each of those commands is a step. The
indexer records the job's progress after each batch (`record_batch`), and the page's queries read
it.

The row stands where the job took its first step, so it stays in place while the job runs.
"""

import json
import sqlite3

from attrs import asdict

from ...actors.machine.machine import Machine
from ...actors.machine.requests.jobs import command_name
from ..history.steps import Step
from ..replicas.job_lines import counts_text
from .index_writer import Rows
from .values import Row


def record_batch(rows: Rows, machine: Machine, steps: list[Step], last_step: int) -> None:
    """Record the steps of the batch that the machine has just applied, and how far its jobs are."""
    for number, step in enumerate(steps, last_step - len(steps) + 1):
        rows.job_steps += step.job, number
    jobs = machine.state.jobs
    for id, _ in machine.steps_taken:  # The jobs that this batch has advanced.
        if (job := jobs.find(id)) is None:
            continue
        progress = job.progress()
        if id in jobs.running:
            state = "running"
        elif job.has_failures:
            state = "failed"
        elif progress.is_complete:
            state = "complete"
        else:
            state = "incomplete"
        summary = {
            "id": str(id),  # The id may be too large for a JavaScript number.
            "command": command_name(machine.app, job),
            "counts": counts_text(asdict(progress)),
            "state": state,
        }
        rows.job_progress += id, last_step, json.dumps(summary)


def first_steps(database: sqlite3.Connection, first: int, last: int, count: int) -> dict[int, int]:
    """Return the ids of the newest jobs in a range of steps, by their first step within it."""
    statement = """
        select (select min(step) from job_steps where job = known.job and step >= ?) as step, job
        from (select distinct job from job_progress) as known
        where step <= ? order by step desc limit ?"""
    return dict(database.execute(statement, (first, last, count)).fetchall())


def summary_at(database: sqlite3.Connection, id: int, at: int) -> Row:
    """Return a job's progress after its last batch up to this step, or else after its first batch."""
    statement = """
        select summary from job_progress
        where job = :id and step <= max(:at, (select min(step) from job_progress where job = :id))
        order by step desc, rowid desc limit 1"""
    (summary,) = database.execute(statement, {"id": id, "at": at}).fetchone()
    return json.loads(summary)
