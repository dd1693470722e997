"""How a command changes the state: from the bytes of a log entry to replies and events.

A `Machine` applies entries in order, and hands each command to an executor, which runs its handler
as a transaction. Python defines the behavior, and C repeats the common case: change both together.

The path of a command
---------------------
machine.py               `Machine`: applies entries, answers queries, takes and restores snapshots
program.py               what it runs: the App, under the rules and limits of the active build
cursor.py                where it is within an entry
session_slots.py         opens and closes sessions
targets.py               for each message: its decoder, its method and its checks
dispatch.py              the targets of clients, actors, timers and importers
execution.py             `Executor`: one command, timer or query, from its bytes to its answer
answers.py               its refusals, and the limits on keys and replies
committer.py             gives effect to a handler's outputs, and parks the timers that fail
transaction_executor.py  the executor that runs each as a transaction
message_encoding.py      encodes what its handlers send, emit and return
transaction_context.py   the context of its handlers

The rest of the Python
----------------------
nested_guards.py   runs a guard for a call between actors
cancellations.py   checks what a handler cancels, also by deleting its actor
lost_writes.py     fails the writes of queries, and those to deleted actors
lifetimes.py       what follows from creating and deleting an actor
time_consumers.py  all that log time changes, in the order in which a TIME entry does it
due_timers.py      fires the timers of a TIME entry
simple_effects.py  describes the effects that C can handle
sweeps.py          removes events and replies that are too old to keep
quarantines.py     quarantines for divergence, and when quarantines end
failures.py        the messages and stacks of recent failures, which are not state
explanations.py    names the real cause of some of them
drop_warnings.py   warns a test of timers and results that their methods have rejected
interruptions.py   undoes an entry of a test that was cut short
withdrawn_methods.py  keeps pages from what a release no longer exposes
adoption.py        converts actors from older cluster versions for transactions
dropped_cycles.py  frees the cycles that have left the state
self_test.py       checks that the patches to CPython work
jobs/              one command for many actors
recording/         what web servers and tools observe
requests/          requests that the machine answers itself
replay_only/       the executor for cluster versions 1 to 5, and other frozen behavior

Fast paths in C
---------------
Each leaves whatever is unusual to the Python that it repeats, and the test compares the two. A test
without a folder is in tests/actors/machine/.

entry_loop.c       consecutive entries of commands, from an entry_source.h
                   repeats `apply_entry` in machine.py
                   tests/runtime/logic/test_entry_io.py
execution.c        one command, from its bytes to its reply, which reply_slots.h writes
                   repeats `run_command` in execution.py
                   test_command_loop.py
query_loop.c       a batch of queries
                   repeats `answer_one` in runtime/logic/query_guard.py
                   tests/runtime/logic/test_query_guard.py
guards.c           admits the callers that `allow=` names, and never refuses; see guards.h
                   repeats `check_access` in execution.py
                   test_guards_in_c.py
named_callers.c    the commands and queries for which a client names a caller
                   repeats `ask_as` in requests/operator_commands.py
                   test_guards_in_c.py
import_calls.c     an imported command that is next in its source
                   repeats `take` in requests/imports.py
                   requests/test_imports.py
web_calls.c        the commands and queries within a web server's requests
                   repeats `run_imported` and `run_query` in execution.py
                   test_guards_in_c.py
live_queries.c     a live query for one admitted caller, and the report of what it has read
                   repeats `track` in requests/tracked_queries.py
                   test_live_query_loop.py
context_calls.c    `send`, `emit` and `ask` of the context
                   repeats `_send` and `_ask` in transaction_context.py, `emit` in actors/context.py
                   test_context_shortcuts.py
timer_calls.c      sets, cancels and fires timers
                   repeats `set_timer` and `cancel_timer` in actors/context.py, and due_timers.py
                   test_context_shortcuts.py
lifetime_calls.c   deletes an actor, and creates every one
                   repeats `delete` in transaction_context.py, `refusal_for` in answers.py
                   test_context_shortcuts.py
effect_calls.c     starts, leases and finishes an effect that goes well
                   repeats `start` in actors/context.py, `lease` and `finish` in requests/effects.py
                   test_untuned_paths.py
jobs/visit_loop.c  visits a job's actors
                   repeats `_step` in jobs/visits.py
                   tests/actors/machine/jobs/test_jobs.py
recording/slot_columns.c
                   splits an entry into columns, for SQL and the console
                   repeats tools/history/steps.py
                   tests/tools/history/test_batches.py

Only in C
---------
No Python repeats these, so the test checks their behavior.

command_loop.c     the loop over an entry's commands, which runs each request once; command_loop.h
                   test_machine.py
transaction.c      begins, commits and rolls back, for both C and Python; see transaction.h
                   tests/actors/transaction/test_plain_twin.py
savepoints.c       nested calls, which roll back on their own; it shares transaction_steps.h
                   tests/actors/transaction/test_plain_twin.py
transaction_type.c the class by which Python takes those steps
                   tests/actors/transaction/test_plain_twin.py
unsent_messages.c  fails a handler that builds a message and drops it
                   test_lost_calls.py
lost_writes.c      finds the writes that lost_writes.py has to judge
                   test_lost_writes.py
outputs.c          the buffer for an entry's replies and events
                   test_command_loop.py
uuid_text.c        the text of an effect's key
                   test_context_shortcuts.py
prefetch.c         loads what the next commands will read into the CPU cache, and changes no result
                   test_message_reuse.py
recording/handler_times.c
                   counts the calls of each handler, and times the nested ones
                   tests/actors/machine/recording/test_handler_times.py
recording/stopwatch.c
                   divides the thread's time among methods and other activities
                   tests/actors/machine/recording/test_stopwatch.py
recording/field_changes.c
                   finds the fields that a command has changed, for the console
                   tests/tools/console/test_console_api.py
recording/written_objects.c
                   notes the objects that commits write to, for the console and the mirror
                   tests/tools/objects/test_graph.py
replay_only/former_heapq.c
                   runs `heapq` on a stored list, up to cluster version 17
                   tests/actors/machine/replay_only/test_former_heapq.py
replay_only/nested_values.c
                   checks a sample of an actor's values, under cluster version 5
                   tests/actors/machine/replay_only/test_nested_values.py
"""
