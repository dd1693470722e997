/* Calls a handler with its nondeterministic calls intercepted; handler_calls.c explains how.
 *
 * A handler must give the same result on every replica, so functions such as `time.time` and `math.exp` behave
 * differently while one runs. The thread's *mode* is a set of bits that says which functions do. A call that cannot
 * be made deterministic, such as opening a file, raises an exception: a *refusal*.
 */
#pragma once
#include "stack_allowance.h"

/* The handler that runs in a thread. */
struct running_handler {
    int mode;          /* 0: no handler is running, or nothing is intercepted */
    PyObject *refusal; /* the first refusal, or NULL; it fails the handler even if the handler catches it */
};

/* A thread between begin_handlers and end_handlers. */
struct handler_thread {
    struct running_handler *running; /* NULL outside of those two calls */
    int was_collecting;              /* whether garbage collection was on before begin_handlers */
};

/* The bits of a mode: which calls of a handler are intercepted. */
enum {
    PORTABLE_FLOATS = 1, /* `math` and `**` give the same bits with every C library */
    CHECKED_CALLS = 2,   /* calls of the clock, of randomness and of I/O are checked */
    TRACKED_WRITES = 4,  /* functions such as those of heapq write through the undo log */
    REVERSED_SETS = 8,   /* in tests: see address_hashes.py */
    SORTED_SETS = 16,    /* sets are read in sorted order */
    TABLE_ORDER = 32, /* an exception to SORTED_SETS, for old entries: see in_reading_order */
    /* At most one of these: `sum` gives the results of that version of Python. */
    SUM_3_11 = 64,
    SUM_3_12 = 128,
    SUM_3_14 = 256,
    ANY_SUM = SUM_3_11 | SUM_3_12 | SUM_3_14,
    BREAKPOINTS = 512,     /* `breakpoint()` goes to breakpoints.py */
    LOGGED_SOURCES = 1024, /* the log answers the clock and randomness; see logged_sources.py */
    ENCODING = 2048,       /* a value is being encoded, which sorts even the sets that have inherited an order */
};

/* The mode of this thread's handler; 0 without one. */
int running_mode(void);
void set_running_mode(int mode);
/* Call a Python function with interception off. This steals the reference to the tuple of arguments. That may be
 * NULL with an exception set, and the result is then NULL too. */
PyObject *call_unintercepted(PyObject *function, PyObject *new_arguments, PyObject *named);
/* Call a handler in this mode. Like PyObject_Vectorcall, it returns a new reference, or NULL with an exception. If
 * one of the handler's calls was refused, that refusal is the exception, even if the handler has caught it. */
PyObject *call_in_mode(int mode, PyObject *call, PyObject *const *arguments, size_t count, PyObject *names);
int add_handler_calls(PyObject *module);
/* The parts of call_in_mode, for many calls in a row: begin_handlers once, call_in_thread for each handler, and then
 * end_handlers. Garbage collection is off from begin to end. */
struct handler_thread begin_handlers(void);
void end_handlers(struct handler_thread *thread);
/* End a handler that has met a refusal: release its result, which may be NULL, raise the refusal, and return NULL. A
 * pending MemoryError or KeyboardInterrupt is kept instead. */
PyObject *end_refused(PyObject *new_result);

/* PyObject_Vectorcall, or what that would call. */
typedef PyObject *(*invoker)(PyObject *call, PyObject *const *arguments, size_t count, PyObject *names);

static inline PyObject *call_in_thread(struct running_handler *running, int mode, invoker invoke, PyObject *call,
                                       PyObject *const *arguments, size_t count, PyObject *names)
{
    int outer = running->mode;
    running->mode = mode;
    PyObject *new_result = invoke(call, arguments, count, names);
    running->mode = outer;
    return running->refusal ? end_refused(new_result) : new_result;
}

/* sorted_sets.c */

/* The members of a set as a new list, in the order of its hash table, which depends on the process. */
PyObject *members_in_table_order(PyObject *set);
/* The members of a set or a frozenset, as a new list; sorted if any app declares a set. */
PyObject *sorted_members(PyObject *set);
/* PySequence_List, which keeps the order that a handler sees in a set. */
PyObject *list_of_items(PyObject *items);
/* Return a new reference to the items or, in place of a set, to a list of its members. This is for `repr`, `join`,
 * assignment to a slice and `*`. Up to cluster version 6, these used the order of the hash table if Python 3.13 or
 * later wrote the entry, and the mode TABLE_ORDER repeats that. */
PyObject *in_reading_order(PyObject *items);
int add_sorted_sets(PyObject *module);
int add_random_bits(PyObject *module);

/* portable_sum.c */

/* Compute `sum(iterable, start)`, where `start` may be NULL. `choose_version` is called only if the versions of
 * Python may differ in the result. It returns one bit of ANY_SUM, or 0 with an exception set. */
PyObject *portable_sum(PyObject *iterable, PyObject *start, int (*choose_version)(void));
