"""Makes a command all-or-nothing: the undo log, and the state that writes to it.

A handler changes the state in place, and may raise halfway, as when it has debited one account and
cannot credit the other. So fields and containers are *tracked*: each write first records the old
value in an undo log, and a failure plays that log backward. If the handler succeeds, the commit
checks what it has written (declared/ and undeclared/), and the log is dropped.

undo_log.c         the changes of the running transaction; start at undo_log.h
tracked_fields.c   fields of actors and of nested state objects
tracked_list.c, tracked_dict.c, tracked_set.c, tracked_table.c   containers in the state
tracked_deque.c, tracked_collections.py   a deque, a defaultdict and a Counter; the C logs a deque's writes
tracked.py         the less common methods of containers, heapq, and `decimal`
priority_queues.c  heapq for a list in the state
set_pop.py         `pop` of a large set
instance_dicts.c   the __dict__ of a stored object
attributes.py      refuses attributes that are not fields
finalizers.py, finalizers.c   run the finalizers of a failed handler before its rollback
savepoint.c        covers containers that are new in this transaction
dict_positions.c   puts a deleted key back at its position
dict_loops.c       fails a loop over a dict that has gained a key
dict_iterators.c   lets loops over a dict continue after a rollback to a savepoint
trial_rollback.c   a rollback without a machine, for the self-test

machine/transaction.c runs handlers on top of these.
"""
