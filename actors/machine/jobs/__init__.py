"""Jobs: one command for many actors, each in a transaction of its own (machine_state/jobs.py).

starting.py    what `context.for_each` stores
visits.py      applies a batch; visit_loop.c has the common case
waits.py       which jobs must not take a step
pacing.py      chooses the next batch, outside of the state
"""
