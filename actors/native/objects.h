/* The objects and functions that the C files of leftfold.actors._native share; module.c lists the files.
 *
 * References are borrowed, unless a name begins with `new_`. After a failure a Python exception is set. Functions that
 * return int return 0 then, unless Python itself calls them.
 */
#pragma once
#include "conversions.h"
#include "handler_calls.h"
#include "stopwatch.h"

struct slots {
    PyObject_HEAD
    struct fifo run;
};

struct sessions_object {
    PyObject_HEAD
    struct sessions table;
    uint64_t sessions_max;
    int64_t timeout_ns;
    uint64_t large_replies_bytes; /* an upper bound: it may include some that are gone */
};

struct handler_times {
    PyObject_HEAD
    struct stopwatch *stopwatch; /* a reference */
    uint32_t until;  /* nested calls of quick methods until one is timed again */
    uint32_t random;
    int mode;        /* in which handlers are called: see call_in_mode */
    int calls_max;   /* how many calls they may nest: see allow_stack */
    struct handler_thread thread; /* while the commands of an entry run */
};

struct retained_events {
    PyObject_HEAD
    struct fifo blocks;
    uint64_t count, kept_max, kept_bytes_max;
    uint64_t floor_index; /* of the newest event that is no longer kept */
    uint32_t floor_ordinal, floor_number;
    /* Offsets count the bytes of all events that were ever kept here, so they stay valid when the oldest are
     * dropped. */
    uint64_t first_offset, end_offset;
    uint64_t hold_offset; /* of the first event after the hold; NO_HOLD without one */
};

/* Each is defined next to its spec. module.c sets them, once in a process, and no file depends on module.c. */
extern PyTypeObject *slots_type, *sessions_type, *retained_events_type, *command_loop_type, *handler_times_type,
    *message_type;
extern PyType_Spec slots_spec, sessions_spec, retained_events_spec, command_loop_spec, handler_times_spec, message_spec;

/* session_table.c */

/* A session has kept a large reply. If all of those exceed `bytes_max`, erase the older ones. 0: an exception is set. */
int count_large_reply(struct sessions_object *sessions, size_t length, uint64_t bytes_max);

/* outputs.c */

void clear_outputs(struct slots *slots);

/* nested_values.c */

int add_nested_values(PyObject *module);

/* handler_times.c */

/* Call a handler, and count it in this row; a new reference, or NULL with what it raised. */
PyObject *call_handler(struct handler_times *handlers, size_t row, PyObject *call, PyObject *const *arguments,
                       size_t count, PyObject *names);
/* Whether this row exists. */
int has_handler_row(const struct handler_times *handlers, size_t row);

/* plain/method.c: a plain method as a handler. Calling it directly saves a detour through the interpreter. */

extern PyTypeObject *unpacking_type;
PyObject *call_unpacked(PyObject *self, PyObject *const *passed, size_t flagged_count, PyObject *names);

/* message_base.c */

/* (class, the names of its fields in order): a call of the class with all fields by position sets them in C. */
PyObject *set_by_position(PyObject *module, PyObject *arguments);
PyObject *plain_sets(PyObject *module, PyObject *const *arguments, Py_ssize_t count);
PyObject *keys_before(PyObject *module, PyObject *arguments);

/* retained_events.c */

/* Emit and retain one event. This sets the length and type in `event`. */
int put_event(struct slots *slots, struct retained_events *events, struct event *event, const uint8_t *key,
              const uint8_t *body, size_t body_length);
PyObject *put_event_from_python(PyObject *module, PyObject *arguments);

/* Steals the item, which may be NULL. Clears the list after a failure. */
static inline void append_or_clear(PyObject **new_list, PyObject *new_item)
{
    if (!new_item || PyList_Append(*new_list, new_item) < 0)
        Py_CLEAR(*new_list);
    Py_XDECREF(new_item);
}
