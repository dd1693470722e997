"""Makes a command all-or-nothing: the undo log, and the state that writes to it.

A handler changes the state in place, and may raise halfway, as when it has debited one account and
cannot credit the other. So fields and containers are *tracked*: each write first records the old
value in an undo log, and a failure plays that log backward. A commit checks that a snapshot can
hold what was written, so that a replica which restarts behaves like one that did not.

A *shape* describes a type to C. A *location* is anything that holds a value: a field, or an item or
a key of a container. The code calls it a `place`, and calls it `open` if its type is undeclared. To
*adopt* a value is to make it a part of the state.

undo_log.c         the changes of the running transaction; start at undo_log.h
tracked_fields.c   fields of actors and of nested state objects
tracked_list.c, tracked_dict.c, tracked_set.c, tracked_table.c   containers in the state
tracked_deque.c, tracked_collections.py   a deque, a defaultdict and a Counter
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
shapes.py          an app's declared types, for C; shape.c is their class
definitions.py     the kinds, flags and traits of a shape
check_value.c      whether a snapshot can hold a written value
conversion.py      gives a value its declared type, unless a later command could tell
deviations.c       how a message differs from its declared classes
sent_values.py     refuses a message whose receiver would take an enum or a record for another
shared_objects.c   finds a mutable object to which an actor refers twice
used_items.c       the items that a command has used, which guide that search
hook_runs.py       runs validators and `__post_init__` on what has changed
adopt_value.c      makes a written value a part of the state

An actor that shares objects, or holds undeclared ones, is a *graph*. Start at graph.h.

owners.c           which actor holds an object
serials.c          the lasting number of each object
open_shapes.py     the shapes of undeclared values
open_values.c      logs the writes to plain objects, and visits their parts
bare_values.py     refuses the attributes of values that are stored without any
bare_values.c      watches those values once stored, and knows a function's actor
shallow_conversion.py  converts a container, and leaves its items what they are
own_code.py        prepares the app's own modules and classes for addresses.c and twin_keys.c
addresses.c        keeps `id()` and `hash()` from giving a handler an address
twin_keys.c        finds the keys whose hashes collide, which may become equal
stored_keys.c      the order of sets, and keys whose hash may change
deep_hashes.c      finds the keys whose hash reads inside their parts
cached_results.py, cache_keys.c   drop what a function has cached for an object that can change
placement.c        finds the objects that a restart would not restore faithfully
buffers.c          finds the writes to bytearrays and arrays
moves.c            proves that a moved object has left its former actor
adopt_graph.c      makes a value a part of a graph
graph_commit.c     the steps of a transaction that concern graphs
unreached.c        finds the objects that have left a graph

machine/transaction.c runs handlers on top of these.
"""
