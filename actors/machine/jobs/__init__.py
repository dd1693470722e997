"""Jobs: one command for many actors, each in a transaction of its own (machine_state/jobs.py).

starting.py    what `context.for_each` stores
visits.py      applies a batch; visit_loop.c has the common case
timer_jobs.py  the jobs of timers and schedules, and timers that wait for room
waits.py       which jobs must not take a step
pacing.py      chooses the next batch, outside of the state

A job is a stored command and the keys that matched when it started. A *visit* runs the command on
one actor. A *step* is a visit, or the call of the job's final method. It advances only in TIME
entries that name it and a number of steps, so the pace is in the log. The logic process sizes each
batch by the cost of earlier steps. Consensus proposes one batch at a time, or among distant
replicas enough to cover a round trip (runtime/consensus/job_batches.py). A committed batch cannot
end early, since no replica may decide by its own clock.

The state alone decides whether a job must wait. A batch skips a waiting job, so it does no harm if
the leader planned that batch before the wait began.
"""
