/* The objects and functions that the C files of leftfold.actors._native share; module.c lists the files.
 *
 * References are borrowed, unless a name begins with `new_`. After a failure a Python exception is set. Functions that
 * return int return 0 then, unless Python itself calls them.
 */
#pragma once
#include "conversions.h"
#include "handler_calls.h"
#include "stopwatch.h"

/* `Slots`: the replies and events of an entry, in order, each as the bytes of one message (outputs.c). */
struct slots {
    PyObject_HEAD
    struct fifo run;
};

/* `Sessions`: the clients' sessions, with the replies that are kept for repeated requests (session_table.c). */
struct sessions_object {
    PyObject_HEAD
    struct sessions table;
    uint64_t sessions_max;
    int64_t timeout_ns;
    uint64_t large_replies_bytes; /* the size of the kept large replies, or more: it may include some that are gone */
};

/* `HandlerTimes`: calls handlers, and counts each call in the method's row of the stopwatch (handler_times.c). */
struct handler_times {
    PyObject_HEAD
    struct stopwatch *stopwatch; /* a reference */
    uint32_t until;  /* nested calls of quick methods until one is timed again */
    uint32_t random;
    int mode;        /* in which handlers are called: see call_in_mode */
    int calls_max;   /* how many calls they may nest: see allow_stack */
    struct handler_thread thread; /* while the commands of an entry run */
};

/* `RetainedEvents`: the most recent events, for subscribers that reconnect. retained_events.c defines the floor and
 * the hold. */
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

/* Each type is defined in the file of its spec, so that no file depends on module.c. That file creates the types,
 * once in a process. */
extern PyTypeObject *slots_type, *sessions_type, *retained_events_type, *command_loop_type, *handler_times_type,
    *message_type;
extern PyType_Spec slots_spec, sessions_spec, retained_events_spec, command_loop_spec, handler_times_spec, message_spec;

/* session_table.c */

/* Count a large reply that a session has kept. If the large replies together exceed `bytes_max`, erase the older
 * ones. 0: an exception is set. */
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

/* cache/plain_sets.c and cache/dict_keys.c */

PyObject *plain_sets(PyObject *module, PyObject *const *arguments, Py_ssize_t count);
PyObject *keys_before(PyObject *module, PyObject *arguments);

/* retained_events.c */

/* Emit and retain one event. This sets the length and type in `event`. */
int put_event(struct slots *slots, struct retained_events *events, struct event *event, const uint8_t *key,
              const uint8_t *body, size_t body_length);
PyObject *put_event_from_python(PyObject *module, PyObject *arguments);

/* Append an item, and steal the reference to it. If the item is NULL or the append fails, release the list and set
 * `*new_list` to NULL. */
static inline void append_or_clear(PyObject **new_list, PyObject *new_item)
{
    if (!new_item || PyList_Append(*new_list, new_item) < 0)
        Py_CLEAR(*new_list);
    Py_XDECREF(new_item);
}
