/* What the C files of the clients share: request.c, request_encoding.c, session.c and subscriptions.c.
 *
 * They are compiled into leftfold.actors._native, because they use its message codec. None of them does I/O.
 */
#pragma once
#include "message_base.h"
#include "objects.h"

#include <structmember.h>

#define FASTCALL(function) (PyCFunction)(void (*)(void))(function), METH_FASTCALL

/* A command or a query, from the call until its outcome. request.py documents the fields that Python sees. */
struct request {
    PyObject_VAR_HEAD /* its size is that of `content` */
    unsigned long long number;
    unsigned short message_id, version;
    char is_query;
    char in_flight; /* sent on the current connection, and not answered yet */
    char raw;       /* sent by the session itself, whose callback gets the reply whatever its status */
    char filler;    /* an empty command that only uses up its number */
    char exposed;   /* may be in a log, so its number must not be reused */
    char pinned;    /* its caller was told its number, which must not be reused either */
    char settled;   /* has its outcome, in `reply` or `error` */
    char overdue;   /* its deadline has passed */
    char blocking;  /* asyncio's `_asyncio_future_blocking` */
    double deadline_s;
    PyObject *key_type, *reason, *full, *settle;
    PyObject *call, *readers; /* decode the reply: `readers` in C, and `call` in Python (codec.py) */
    PyObject *recording;      /* is told the outcome, if the client records or traces its calls */
    PyObject *reply, *error;
    PyObject *loop, *callback, *context; /* of the task that awaits it */
    Py_ssize_t key_length;
    uint8_t content[]; /* the key, then the body */
};

extern PyTypeObject *request_type;

/* Store a new reference to `value` in the field, and then release the old value. */
static inline void replace(PyObject **field, PyObject *value)
{
    PyObject *old = *field;
    *field = Py_XNewRef(value);
    Py_XDECREF(old);
}

static inline int has_arguments(Py_ssize_t count, Py_ssize_t expected)
{
    if (count != expected)
        PyErr_Format(PyExc_TypeError, "expected %zd arguments, got %zd", expected, count);
    return count == expected;
}

struct span {
    const void *bytes; /* NULL if the span is absent */
    Py_ssize_t length;
};

static inline struct span span_of(PyObject *bytes)
{
    struct span span = {0};
    span.bytes = bytes_of(bytes, &span.length);
    return span;
}

/* Call `function(argument)`, and discard the result. Returns 0 after an exception. */
static inline int call_with(PyObject *function, PyObject *argument)
{
    PyObject *result = PyObject_Vectorcall(function, &argument, 1, NULL);
    Py_XDECREF(result);
    return result != NULL;
}

/* session.c: add all that these files define to the module. */
int add_client(PyObject *module);

/* request.c */

/* Create a request, which the garbage collector does not track until `track_request`. `key_type` may be NULL. */
struct request *new_request(struct span key, struct span body, PyObject *key_type);
void track_request(PyObject *request);
/* Check that a message id or a version fits into 16 bits. Returns 0 with an exception if it does not. */
int fits_16_bits(long number);
/* Cast an object to a request. Returns NULL with TypeError if it is not a Request. */
struct request *as_request(PyObject *object);
/* Decode a body with the reader for its message id (`Readers` in codec.py); a new reference. NULL without an exception
 * leaves the body to Python. */
PyObject *new_decoded(PyObject *readers, PyObject *message_id, unsigned long version, const uint8_t *body, size_t length);
int add_request(PyObject *module);

/* request_encoding.c */

PyObject *encode_request(PyObject *module, PyObject *const *arguments, Py_ssize_t count);
PyObject *submit_pairs(PyObject *module, PyObject *const *arguments, Py_ssize_t count);

/* subscriptions.c */

enum { EVENT_FIELDS = 8 }; /* of both EventFrame and Event */

/* Where the instances of EventFrame keep their fields. */
struct event_frame_class {
    PyTypeObject *type;
    size_t offsets[EVENT_FIELDS];
    PyObject *position_class; /* a ClusterPosition, so that the Event can share the frame's position */
};

int find_event_frame_class(struct event_frame_class *class, PyObject *type);
/* Create the EventFrame for a complete and valid frame. */
PyObject *new_event_frame(const struct event_frame_class *class, const struct event *head, const uint8_t *frame);
int add_subscriptions(PyObject *module);
