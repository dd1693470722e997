/* What the C files of leftfold.actors._native share; module.c lists them.
 *
 * References are borrowed, unless a name begins with `new_`. After a failure a Python exception is set. Functions that
 * return int return 0 then, unless Python itself calls them.
 */
#pragma once
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include "sessions.h"

/* Python 3.11 has this function, and 3.12 has taken it into the stable ABI as it was. */
PyAPI_FUNC(PyObject *) PyObject_Vectorcall(PyObject *, PyObject *const *, size_t, PyObject *);

struct slots {
    PyObject_HEAD
    struct fifo run;
};

struct sessions_object {
    PyObject_HEAD
    struct sessions table;
    uint64_t sessions_max;
    int64_t timeout_ns;
};

/* The handler that runs in a thread. */
struct running_handler {
    int mode;          /* 0: none does, or nothing of it is intercepted */
    PyObject *refusal; /* the first one, which counts even if the handler catches it */
};

/* A thread between begin_handlers and end_handlers. */
struct handler_thread {
    struct running_handler *running; /* NULL: there is none */
    int was_collecting;
};

struct handler_times {
    PyObject_HEAD
    Py_buffer words;
    size_t rows;     /* 0: nothing is counted */
    uint32_t until;  /* calls until one is timed again */
    uint32_t chance;
    int mode;        /* in which handlers are called: see call_in_mode */
    struct handler_thread thread; /* while the commands of an entry run */
};

struct retained_events {
    PyObject_HEAD
    struct fifo kept;
    uint64_t kept_max, kept_bytes_max;
    uint64_t floor_index; /* of the newest event that is no longer kept */
    uint32_t floor_ordinal, floor_number;
    /* Offsets count the bytes of all events that were ever kept here, so they stay true when the oldest go. */
    uint64_t first_offset;
    uint64_t hold_offset; /* of the first event behind the hold; NO_HOLD without one */
    struct fifo marks;    /* an index: the offset of one event in each MARK_BYTES */
    uint64_t next_mark_offset;
};

/* Each is defined next to its spec. module.c sets them, once in a process, and no file depends on module.c. */
extern PyTypeObject *slots_type, *sessions_type, *retained_events_type, *command_loop_type, *handler_times_type,
    *message_type;
extern PyType_Spec slots_spec, sessions_spec, retained_events_spec, command_loop_spec, handler_times_spec, message_spec;

/* As memcmp, without a call: for names and keys, which are short. */
static inline int are_equal(const uint8_t *one, const uint8_t *other, size_t length)
{
    if (length < 4)
        return !length || (one[0] == other[0] && one[length / 2] == other[length / 2] && one[length - 1] == other[length - 1]);
    for (size_t at = 0; at + 4 < length; at += 4)
        if (memcmp(one + at, other + at, 4) != 0)
            return 0;
    return memcmp(one + length - 4, other + length - 4, 4) == 0;
}

/* conversions.c */

/* The bytes of a `bytes`; NULL with TypeError if it is none. */
const uint8_t *bytes_of(PyObject *object, Py_ssize_t *length);
/* The same of a session's id; ValueError if its length is not an id's. */
const uint8_t *id_of(PyObject *object);
PyObject *bytes_from(const uint8_t *bytes, size_t length);
/* The bytes of a padded slot whose head has at least `head_bytes`; NULL with ValueError if it is none. */
const uint8_t *slot_of(PyObject *object, size_t head_bytes, size_t *length);
/* Append one padded slot. */
int fifo_append(struct fifo *fifo, const uint8_t *slot, size_t length);
/* The slots of a fifo as a list of bytes. */
PyObject *fifo_list(const struct fifo *fifo);
/* The arguments of a vectorcall as a tuple, behind `first` if that is given, and a dict if there are names. The caller
 * releases `*new_named` also after a failure. */
PyObject *pack_arguments(PyObject *first, PyObject *const *arguments, Py_ssize_t count, PyObject *names,
                         PyObject **new_named);
/* An instance with zeros for its fields. */
void *new_instance(PyTypeObject *type);
void end_instance(PyObject *self);

/* handler_calls.c */

/* The bits of a mode: which calls of a handler are intercepted. */
enum { PORTABLE_FLOATS = 1, CHECKED_CALLS = 2 };
/* Call with the three arguments, or with none if they are NULL; a new reference, or NULL with what it raised or was refused. */
PyObject *call_in_mode(int mode, PyObject *call, PyObject *instance, PyObject *message, PyObject *context);
int add_handler_calls(PyObject *module);
/* The parts of call_in_mode, for many calls in a row. No garbage is collected from begin to end. */
struct handler_thread begin_handlers(void);
void end_handlers(struct handler_thread *thread);
PyObject *end_refused(PyObject *new_result);

static inline PyObject *call_in_thread(struct running_handler *running, int mode, PyObject *call, PyObject *instance,
                                       PyObject *message, PyObject *context)
{
    int outer = running->mode;
    running->mode = mode;
    PyObject *new_result = PyObject_Vectorcall(call, (PyObject *[]){instance, message, context}, instance ? 3 : 0, NULL);
    running->mode = outer;
    return running->refusal ? end_refused(new_result) : new_result;
}

/* outputs.c */

void clear_outputs(struct slots *slots);

/* nested_values.c */

int add_nested_values(PyObject *module);

/* handler_times.c */

/* Call a handler, and count it in this row; a new reference, or NULL with what it raised. */
PyObject *call_handler(struct handler_times *handlers, size_t row, PyObject *call, PyObject *instance,
                       PyObject *message, PyObject *context);
/* Whether there is this row. */
int has_handler_row(const struct handler_times *handlers, size_t row);

/* message_base.c */

/* An instance whose fields are not set. */
PyObject *empty_message(PyTypeObject *type);
/* As Py_DECREF, for an object that may be a message. */
void release_message(PyObject *message);
/* (class, the names of its fields in order): a call of the class with all fields by position sets them in C. */
PyObject *set_by_position(PyObject *module, PyObject *arguments);
PyObject *convert_instances(PyObject *module, PyObject *arguments);
PyObject *plain_sets(PyObject *module, PyObject *const *arguments, Py_ssize_t count);
PyObject *keys_before(PyObject *module, PyObject *arguments);

/* retained_events.c */

/* One event goes out, and is kept. What `event` says of its length and type is set here. */
int put_event(struct slots *slots, struct retained_events *events, struct event *event, const uint8_t *key,
              const uint8_t *body, size_t body_length);
PyObject *put_event_from_python(PyObject *module, PyObject *arguments);
