/* What the C files of the clients share: request.c, request_encoding.c, session.c and subscriptions.c.
 *
 * They are compiled into leftfold.actors._native, because they use its message codec. None of them does I/O.
 */
#pragma once
#include "message_base.h"
#include "objects.h"

#include <structmember.h>

#define FASTCALL(function) (PyCFunction)(void (*)(void))(function), METH_FASTCALL

/* A command or a query, from the call until its outcome. request.py documents the fields. */
struct request {
    PyObject_VAR_HEAD /* its size is that of `content` */
    unsigned long long number;
    unsigned short message_id, version;
    char is_query, in_flight, raw, filler, exposed, pinned, settled, overdue, blocking;
    double deadline_s;
    PyObject *key_type, *reason, *full, *settle;
    PyObject *call, *readers, *recording;
    PyObject *reply, *error;
    PyObject *loop, *callback, *context; /* of the task that awaits it */
    Py_ssize_t key_length;
    uint8_t content[]; /* the key, then the body */
};

extern PyTypeObject *request_type;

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
    const void *bytes; /* NULL: there is none */
    Py_ssize_t length;
};

static inline struct span span_of(PyObject *bytes)
{
    struct span span = {0};
    span.bytes = bytes_of(bytes, &span.length);
    return span;
}

static inline int call_with(PyObject *function, PyObject *argument)
{
    PyObject *result = PyObject_Vectorcall(function, &argument, 1, NULL);
    Py_XDECREF(result);
    return result != NULL;
}

/* session.c: add all that these files define to the module. */
int add_client(PyObject *module);

/* request.c */

/* The garbage collector does not track it until `track_request`. `key_type` may be NULL. */
struct request *new_request(struct span key, struct span body, PyObject *key_type);
void track_request(PyObject *request);
/* 0 with an exception if a message id or a version does not. */
int fits_16_bits(long number);
/* NULL with TypeError if the object is not a Request. */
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
/* The EventFrame for a complete and valid frame. */
PyObject *new_event_frame(const struct event_frame_class *class, const struct event *head, const uint8_t *frame);
int add_subscriptions(PyObject *module);
