"""How a command changes the state: from the bytes of a log entry to replies and events.

machine.py        `Machine`: applies entries, answers queries, takes and restores snapshots
execution.py      one command, timer or query, in every case       execution.c     the common case
transaction_executor.py  runs each as a transaction; transaction.c has its steps
transaction_context.py  the context of their handlers; context_calls.c has its common cases
timer_calls.c     those of timers       first_uuid.c    the first UUID of a command
lifetime_calls.c  creates and deletes actors
lifetimes.py      what follows from creating and deleting an actor
failures.py       the messages and stacks of recent failures, which are not state
second_references.py  warns of one object in two places
hidden_state.py   warns of state outside the fields
witness.py        tells tools about timers, results and commands inside system requests
slot_columns.c, field_changes.c  what SQL and the console do for each message (recording.h)
declaration_warnings.py   declared types that do not mean what they appear to
adoption.py       converts actors from older cluster versions for transactions
command_loop.c    the loop over an entry's commands    outputs.c       the outputs of an entry
entry_loop.c      consecutive entries of commands, from an entry_source.h
query_loop.c      a batch of queries
targets.py        for each message: its decoder, its method and its checks
quarantines.py    quarantines for divergence, and when quarantines end
sweeps.py         removes events and replies that are too old to keep
change_log.py     which actors recent entries have changed
creation_log.py   how many actors recent handlers have created, by caller
build_change.py   migrates the state to another build of the App
upgrade_checks.py  what another build would break although it can read the state
lost_writes.py    warns of writes by nested queries and to deleted actors
session_slots.py  opens and closes sessions
prefetch.c        fetches what the next commands will read
handler_times.c   how often each handler ran, and how long
self_test.py      checks that the patches to CPython work
strict_mode.py    for tests: finds state that no snapshot would keep
requests/         requests that the machine answers itself
legacy/           the executor for logs of cluster versions 1 to 5
"""
