/* Calls a handler with its nondeterministic calls intercepted; see handler_calls.c. */
#pragma once
#include "conversions.h"

/* The handler that runs in a thread. */
struct running_handler {
    int mode;          /* 0: no handler is running, or nothing is intercepted */
    PyObject *refusal; /* the first one, which applies even if the handler catches it */
};

/* A thread between begin_handlers and end_handlers. */
struct handler_thread {
    struct running_handler *running; /* NULL: there is none */
    int was_collecting;
};

/* The bits of a mode: which calls of a handler are intercepted. */
enum { PORTABLE_FLOATS = 1, CHECKED_CALLS = 2, TRACKED_WRITES = 4, SORTED_SETS = 16 };
/* Like PyObject_Vectorcall: a new reference, or NULL with the handler's exception or the
 * refusal. */
PyObject *call_in_mode(int mode, PyObject *call, PyObject *const *arguments, size_t count, PyObject *names);
/* The members of a set or a frozenset, as a new list; sorted if any app declares a set. */
PyObject *sorted_members(PyObject *set);
/* PySequence_List, which keeps the order that a handler sees in a set. */
PyObject *list_of_items(PyObject *items);
int add_handler_calls(PyObject *module);
/* The parts of call_in_mode, for many calls in a row. Garbage collection is off from begin to
 * end. */
struct handler_thread begin_handlers(void);
void end_handlers(struct handler_thread *thread);
PyObject *end_refused(PyObject *new_result);

static inline PyObject *call_in_thread(struct running_handler *running, int mode, PyObject *call, PyObject *const *arguments,
                                       size_t count, PyObject *names)
{
    int outer = running->mode;
    running->mode = mode;
    PyObject *new_result = PyObject_Vectorcall(call, arguments, count, names);
    running->mode = outer;
    return running->refusal ? end_refused(new_result) : new_result;
}
