"""How a command changes the state: from the bytes of a log entry to replies and events.

machine.py        `Machine`: applies entries, answers queries, takes and restores snapshots
program.py        what it runs: the App, under the rules and limits of the active build
cursor.py         where it is within an entry
execution.py      one command, timer or query, in every case       execution.c     the common case
transaction_executor.py  runs each as a transaction; transaction.c has its steps
transaction_context.py  the context of their handlers; context_calls.c has its common cases
timer_calls.c     those of timers       first_uuid.c    the first UUID of a command
effect_calls.c    starts, leases and finishes the effects that simple_effects.py describes
lifetime_calls.c  creates and deletes actors
lifetimes.py      what follows from creating and deleting an actor
due_timers.py     fires the timers of a TIME entry
failures.py       the messages and stacks of recent failures, which are not state
explanations.py   names the real cause of some of them
interruptions.py  undoes an entry of a test that was cut short
adoption.py       converts actors from older cluster versions for transactions
command_loop.c    the loop over an entry's commands    outputs.c       the outputs of an entry
entry_loop.c      consecutive entries of commands, from an entry_source.h
query_loop.c      a batch of queries
guards.c          admits the callers that `allow=` names
named_callers.c   the commands and queries for which a client names a caller
web_calls.c       those within a web server's requests
live_queries.c    a live query, and the report of what it has read
reply_slots.h     the slots of replies and answers
targets.py        for each message: its decoder, its method and its checks
quarantines.py    quarantines for divergence, and when quarantines end
sweeps.py         removes events and replies that are too old to keep
session_slots.py  opens and closes sessions
prefetch.c        fetches what the next commands will read
self_test.py      checks that the patches to CPython work
jobs/             one command for many actors
upgrade/          hands the state to another build of the App
warnings/         finds code that would not do what its author expects
recording/        what web servers and tools observe
requests/         requests that the machine answers itself
legacy/           the executor for logs of cluster versions 1 to 5, and the frozen verdicts on builds
"""
