/* `Request`: one command or query of a client. It is made by request_encoding.c, holds its outcome, and can be awaited.
 *
 * This file decodes only ordinary replies, with the `Readers` that codec.py has prepared for the message's class. It
 * leaves every other reply to codec.py, and so never has to describe an error. A function signals that by returning
 * NULL without an exception. Functions and variables named `new_...` return or hold a new reference.
 *
 * A Request follows asyncio's protocol for future-like objects. With an asyncio.Future, each reply would schedule a
 * callback of its own, which costs more than all the rest of a call; `wake` resumes a whole batch of tasks from one.
 *
 * So a task awaits a request like this. `request_next` yields the request to the task, which registers its own
 * resumption with `add_done_callback`. If session.c takes the reply, it lists the request for `wake`. If Python settles
 * the request, or its wait is cancelled or times out, `wake_soon` resumes the task through the event loop.
 *
 * request.py describes the fields. The key and the body lie one after the other in `content`, at the end of the object,
 * so Py_SIZE of a request is the sum of their lengths.
 */
#include "client_request.h"
#include "field_names.h"

#include <math.h>

PyTypeObject *request_type;
static PyObject *empty_string, *run_name, *outcome_name, *rejection_name, *call_soon_name, *popleft_name, *value_name, *context_keyword;

struct request *as_request(PyObject *object)
{
    if (Py_IS_TYPE(object, request_type))
        return (struct request *)object;
    PyErr_SetString(PyExc_TypeError, "expected a Request");
    return NULL;
}

struct request *new_request(struct span key, struct span body, PyObject *key_type)
{
    struct request *request = PyObject_GC_NewVar(struct request, request_type, key.length + body.length);
    if (!request)
        return NULL;
    memset((char *)request + sizeof(PyVarObject), 0, offsetof(struct request, content) - sizeof(PyVarObject));
    request->key_length = key.length;
    memcpy(request->content, key.bytes, (size_t)key.length);
    memcpy(request->content + key.length, body.bytes, (size_t)body.length);
    request->key_type = Py_NewRef(key_type ? key_type : empty_string);
    /* Both are texts. `reason` says why the request was last rejected, and `full` says the same if the cause was a full
     * disk or full memory. */
    request->reason = Py_NewRef(empty_string);
    request->full = Py_NewRef(empty_string);
    request->deadline_s = INFINITY;
    return request;
}

/* The thousands of requests of `ask_many` would make every collection slow. They cannot be in a reference cycle until
 * one is awaited or gets its outcome from Python, so they are tracked only from then on. */
void track_request(PyObject *request)
{
    if (request && Py_IS_TYPE(request, request_type) && !PyObject_GC_IsTracked(request))
        PyObject_GC_Track(request);
}

int fits_16_bits(long number)
{
    if (number >= 0 && number <= UINT16_MAX)
        return 1;
    if (!PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "message ids and versions have 16 bits");
    return 0;
}

static PyObject *request_new(PyTypeObject *Py_UNUSED(type), PyObject *arguments, PyObject *named)
{
    static char *names[] = {"message_id", "key", "body", "settle", "version", "key_type", "is_query", NULL};
    long message_id, version = 0;
    int is_query = 0;
    PyObject *key, *body, *settle = Py_None, *key_type = empty_string;
    if (!PyArg_ParseTupleAndKeywords(arguments, named, "lSS|OlUp", names, &message_id, &key, &body, &settle, &version,
                                     &key_type, &is_query) ||
        !fits_16_bits(message_id) || !fits_16_bits(version))
        return NULL;
    struct request *request = new_request(span_of(key), span_of(body), key_type);
    if (request) {
        request->message_id = (unsigned short)message_id;
        request->version = (unsigned short)version;
        request->is_query = (char)is_query;
        request->settle = settle == Py_None ? NULL : Py_NewRef(settle);
    }
    track_request((PyObject *)request);
    return (PyObject *)request;
}

static int request_traverse(struct request *self, visitproc visit, void *arg)
{
    PyObject *held[] = {self->key_type,  self->reason,   self->full,  self->settle, self->call,     self->readers,
                        self->recording, self->reply, self->error, self->loop,   self->callback, self->context};
    for (size_t at = 0; at < sizeof held / sizeof *held; at++)
        Py_VISIT(held[at]);
    Py_VISIT(Py_TYPE((PyObject *)self));
    return 0;
}

static int request_clear(struct request *self)
{
    PyObject **held[] = {&self->key_type,  &self->reason,   &self->full,  &self->settle, &self->call,     &self->readers,
                         &self->recording, &self->reply, &self->error, &self->loop,   &self->callback, &self->context};
#pragma GCC unroll 12
    for (size_t at = 0; at < sizeof held / sizeof *held; at++)
        replace(held[at], NULL);
    return 0;
}

static void request_dealloc(struct request *self)
{
    PyObject_GC_UnTrack(self);
    request_clear(self);
    end_instance((PyObject *)self);
}

/* Decoding */

/* The fields of `Reader` in codec.py. */
enum { READER_VERSION, READER_DECODE, READER_IS_BOXED, READER_OUTLINE, READER_FIELDS };

/* Decode a body with a codec in C. A *boxed* message only wraps a reply of another type, so its one field is
 * returned. */
static PyObject *new_decoded_in_c(const struct message_codec *codec, int is_boxed, const uint8_t *body, size_t length)
{
    PyObject *message = codec_decode(codec, body, length);
    if (!message || !is_boxed)
        return message;
    PyObject *value = Py_XNewRef(*field_address(message, &codec->fields[0]));
    release_message(message);
    return value;
}

/* Decode a body with a Python function. If that raises, the exception is dropped and the body is left to Python. */
static PyObject *new_decoded_by(PyObject *decode, int is_boxed, const uint8_t *body, size_t length)
{
    PyObject *new_bytes = bytes_from(body, length);
    PyObject *decoded = new_bytes ? PyObject_Vectorcall(decode, &new_bytes, 1, NULL) : NULL;
    Py_XDECREF(new_bytes);
    if (decoded && is_boxed)
        Py_SETREF(decoded, PyObject_GetAttr(decoded, value_name));
    if (!decoded && PyErr_ExceptionMatches(PyExc_Exception))
        PyErr_Clear(); /* Python decodes the body again, and raises only after the earlier messages are delivered. */
    return decoded;
}

/* Decode a body with the reader for its message id. Leave it to Python if there is no reader, if the body has another
 * version, or if it has an unknown field. The reader's *outline* lists the names of the fields that its class knows. */
PyObject *new_decoded(PyObject *readers, PyObject *message_id, unsigned long version, const uint8_t *body, size_t length)
{
    /* The key None holds the reader for all other ids. A reader that is None means that the body decodes as None. */
    PyObject *reader = PyDict_GetItemWithError(readers, message_id);
    if (!reader && !PyErr_Occurred())
        reader = PyDict_GetItemWithError(readers, Py_None);
    if (!reader || reader == Py_None)
        return Py_XNewRef(reader);
    if (!PyTuple_Check(reader) || PyTuple_GET_SIZE(reader) != READER_FIELDS)
        return PyErr_Format(PyExc_TypeError, "expected a Reader");
    if (PyLong_AsLong(PyTuple_GET_ITEM(reader, READER_VERSION)) != (long)version)
        return NULL;
    PyObject *decode = PyTuple_GET_ITEM(reader, READER_DECODE), *outline = PyTuple_GET_ITEM(reader, READER_OUTLINE);
    int is_boxed = PyTuple_GET_ITEM(reader, READER_IS_BOXED) == Py_True;
    if (Py_IS_TYPE(decode, message_codec_type))
        return new_decoded_in_c((struct message_codec *)decode, is_boxed, body, length);
    if (outline != Py_None && !follows_outline(body, length, outline))
        return NULL;
    return new_decoded_by(decode, is_boxed, body, length);
}

/* Create the `Rejected` for a body that holds only a reason.
 *
 * A subclass of Rejected has its name and fields in the body too, after the byte 0xFF, which no UTF-8 text contains.
 * Such a body is left to Python. */
static PyObject *new_rejection(PyObject *call, const char *body, size_t length)
{
    if (memchr(body, 0xFF, length))
        return NULL;
    PyObject *reason = PyUnicode_DecodeUTF8(body, (Py_ssize_t)length, "replace");
    if (!reason)
        return NULL;
    PyObject *rejection = PyObject_CallMethodObjArgs(call, rejection_name, reason, NULL);
    Py_DECREF(reason);
    return rejection;
}

/* Decode a request's reply. For a rejection, set `is_rejected`, and return the exception without raising it. */
static PyObject *new_outcome(const struct request *self, int *is_rejected)
{
    if (!self->readers || !self->call || !PyBytes_CheckExact(self->reply) || Py_SIZE(self->reply) < REPLY_BYTES)
        return NULL;
    const uint8_t *frame = (const uint8_t *)PyBytes_AsString(self->reply);
    struct reply head;
    memcpy(&head, frame, sizeof head);
    size_t length = (size_t)Py_SIZE(self->reply) - REPLY_BYTES;
    *is_rejected = head.status == STATUS_REJECTED;
    if (*is_rejected)
        return new_rejection(self->call, (const char *)frame + REPLY_BYTES, length);
    if (head.status != STATUS_OK)
        return NULL;
    PyObject *message_id = PyLong_FromLong(head.tag); /* A reply's tag is the id of its message class. */
    if (!message_id)
        return NULL;
    PyObject *reply = new_decoded(self->readers, message_id, head.version, frame + REPLY_BYTES, length);
    Py_DECREF(message_id);
    return reply;
}

/* `request.outcome()`: return the reply, or raise the error. What C cannot decode goes to `Call.outcome` in codec.py. */
static PyObject *request_outcome(struct request *self, PyObject *Py_UNUSED(unused))
{
    if (self->error) {
        PyErr_SetObject((PyObject *)Py_TYPE(self->error), self->error);
        return NULL;
    }
    if (!self->reply || !self->call)
        return PyErr_Format(PyExc_AssertionError, "the request has no outcome");
    int is_rejected = 0;
    PyObject *reply = new_outcome(self, &is_rejected);
    if (reply && is_rejected) {
        PyErr_SetObject((PyObject *)Py_TYPE(reply), reply);
        Py_CLEAR(reply);
    }
    if (reply || PyErr_Occurred())
        return reply;
    return PyObject_CallMethodObjArgs(self->call, outcome_name, self->reply, NULL);
}

/* Move the outcome of a deque's first request to a list, and remove the request with the deque's `popleft`. Return
 * whether that was done. A rejection is moved like a reply. */
static int take_first_reply(PyObject *requests, PyObject *popleft, PyObject *outcomes)
{
    PyObject *first = PySequence_GetItem(requests, 0), *removed = NULL;
    struct request *request = first ? as_request(first) : NULL;
    int is_rejected;
    /* `recording` is set if the call is traced, or is written to the client's history of calls (history.py). Python has
     * to report the outcome there. Testing only for NULL is safe: a None just takes the slow path. */
    int is_fast_path = request && request->reply && !request->error && !request->recording;
    PyObject *outcome = is_fast_path ? new_outcome(request, &is_rejected) : NULL;
    if (outcome && PyList_Append(outcomes, outcome) == 0)
        removed = PyObject_Vectorcall(popleft, NULL, 0, NULL);
    int is_taken = removed != NULL;
    Py_XDECREF(removed);
    Py_XDECREF(outcome);
    Py_XDECREF(first);
    return is_taken;
}

/* Move the outcomes of a deque's first requests to a list. It stops at a request that has no reply, is being recorded,
 * or is left to Python. */
static PyObject *take_replies(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 2))
        return NULL;
    PyObject *requests = arguments[0], *outcomes = arguments[1];
    PyObject *popleft = PyObject_GetAttr(requests, popleft_name);
    if (!popleft)
        return NULL;
    while (PySequence_Size(requests) > 0) {
        if (!take_first_reply(requests, popleft, outcomes))
            break;
    }
    Py_DECREF(popleft);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* Awaiting */

/* Resume the task that awaits the request, in the event loop's next iteration, by calling
 * `loop.call_soon(callback, request, context=context)`. Returns 0 with an exception if that fails. */
static int wake_soon(struct request *self)
{
    if (!self->callback || !self->loop)
        return 1;
    PyObject *callback = self->callback, *context = self->context;
    self->callback = self->context = NULL;
    PyObject *call_soon = PyObject_GetAttr(self->loop, call_soon_name), *handle = NULL;
    if (call_soon)
        handle = PyObject_Vectorcall(call_soon, (PyObject *[]){callback, (PyObject *)self, context}, 2, context_keyword);
    Py_XDECREF(handle);
    Py_XDECREF(call_soon);
    Py_DECREF(callback);
    Py_DECREF(context);
    return handle != NULL;
}

/* Run the task that awaits the request, until that task waits again. */
static int wake_now(struct request *self)
{
    PyObject *callback = self->callback, *context = self->context;
    self->callback = self->context = NULL;
    PyObject *result = PyObject_CallMethodObjArgs(context, run_name, callback, self, NULL);
    Py_XDECREF(result);
    Py_DECREF(callback);
    Py_DECREF(context);
    return result != NULL;
}

/* Resume the tasks of a list's first `limit` requests, and remove those requests from the list. */
static PyObject *wake(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 2))
        return NULL;
    PyObject *requests = arguments[0];
    Py_ssize_t limit = PyLong_AsSsize_t(arguments[1]), woken = 0;
    for (Py_ssize_t at = 0; at < limit && at < PyList_Size(requests) && !PyErr_Occurred(); at++) {
        struct request *request = as_request(PyList_GetItem(requests, at));
        if (request && request->callback) {
            Py_INCREF((PyObject *)request);
            wake_now(request);
            Py_DECREF(request);
        }
    }
    if (PyErr_Occurred())
        return NULL; /* A task raised KeyboardInterrupt or SystemExit. The next call skips those that were woken. */
    /* Count the requests to remove. Waking has cleared their callbacks, so a request that has a callback now is being
     * awaited again. That request and all after it stay in the list. */
    for (; woken < limit && woken < PyList_Size(requests); woken++) {
        struct request *request = as_request(PyList_GetItem(requests, woken));
        if (!request || request->callback)
            break;
    }
    if (PyErr_Occurred() || PyList_SetSlice(requests, 0, woken, NULL) < 0)
        return NULL;
    return Py_NewRef(Py_None);
}

/* Give each request of a list the same deadline. */
static PyObject *set_deadlines(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    double deadline_s = has_arguments(count, 2) ? PyFloat_AsDouble(arguments[1]) : 0;
    if (PyErr_Occurred())
        return NULL;
    for (Py_ssize_t at = PyList_Size(arguments[0]); at > 0; at--) {
        struct request *request = as_request(PyList_GetItem(arguments[0], at - 1));
        if (!request)
            break;
        request->deadline_s = deadline_s;
    }
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* `request(reply, error)` *settles* the request: it stores the outcome, and wakes the awaiting task. A later call
 * cannot replace that outcome. */
static PyObject *request_call(struct request *self, PyObject *arguments, PyObject *Py_UNUSED(named))
{
    PyObject *reply, *error;
    if (!PyArg_ParseTuple(arguments, "OO", &reply, &error))
        return NULL;
    if (error != Py_None && !PyExceptionInstance_Check(error))
        return PyErr_Format(PyExc_TypeError, "expected an exception");
    track_request((PyObject *)self);
    if (!self->settled) {
        self->settled = 1;
        self->reply = reply == Py_None ? NULL : Py_NewRef(reply);
        self->error = error == Py_None ? NULL : Py_NewRef(error);
    }
    return wake_soon(self) ? Py_NewRef(Py_None) : NULL;
}

/* The step of `await request`: it ends if the request is settled or overdue, and otherwise yields the request to the
 * task. */
static PyObject *request_next(struct request *self)
{
    if (self->settled || self->overdue)
        return NULL;
    self->blocking = 1; /* asyncio.Task accepts a yielded object only if its `_asyncio_future_blocking` is set. */
    return Py_NewRef((PyObject *)self);
}

/* `request.add_done_callback(callback, context=context)`, which is how asyncio.Task calls it. The keyword's value
 * follows the positional argument in `arguments`. */
static PyObject *add_done_callback(struct request *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (!has_arguments(count + (names ? PyTuple_Size(names) : 0), 2))
        return NULL;
    if (self->callback)
        return PyErr_Format(PyExc_RuntimeError, "another task already awaits this request");
    track_request((PyObject *)self);
    self->callback = Py_NewRef(arguments[0]);
    self->context = Py_NewRef(arguments[1]);
    if ((self->settled || self->overdue) && !wake_soon(self))
        return NULL;
    Py_RETURN_NONE;
}

/* A request cannot be cancelled, so this returns False. The task then raises CancelledError itself when it is next
 * woken, and this wakes it. */
static PyObject *request_cancel(struct request *self, PyObject *Py_UNUSED(arguments), PyObject *Py_UNUSED(named))
{
    return wake_soon(self) ? Py_NewRef(Py_False) : NULL;
}

static PyObject *request_time_out(struct request *self, PyObject *Py_UNUSED(unused))
{
    self->overdue = 1;
    self->deadline_s = INFINITY;
    return wake_soon(self) ? Py_NewRef(Py_None) : NULL;
}

/* asyncio.Task calls this when it is woken. The outcome is not passed on that way: the client calls `outcome` after its
 * `await`. */
static PyObject *request_result(PyObject *Py_UNUSED(self), PyObject *Py_UNUSED(unused))
{
    Py_RETURN_NONE;
}

static PyObject *request_done(struct request *self, PyObject *Py_UNUSED(unused))
{
    return PyBool_FromLong(self->settled || self->overdue);
}

static PyObject *request_cancelled(PyObject *Py_UNUSED(self), PyObject *Py_UNUSED(unused))
{
    Py_RETURN_FALSE;
}

static PyObject *request_get_loop(struct request *self, PyObject *Py_UNUSED(unused))
{
    return Py_NewRef(self->loop ? self->loop : Py_None);
}

/* Return the callback for the request's outcome. By default that is the request itself: see `request_call`. */
static PyObject *request_settle(struct request *self, void *Py_UNUSED(closure))
{
    return Py_NewRef(self->settle ? self->settle : (PyObject *)self);
}

static PyObject *request_is_ready(struct request *self, void *Py_UNUSED(closure))
{
    /* `recording` is NULL until Python assigns it. Both NULL and None mean that the call is not traced or recorded. */
    int is_recorded = self->recording && self->recording != Py_None;
    return Py_NewRef(self->settled && !is_recorded ? Py_True : Py_False);
}

static PyObject *request_key(struct request *self, void *Py_UNUSED(closure))
{
    return bytes_from(self->content, (size_t)self->key_length);
}

static PyObject *request_body(struct request *self, void *Py_UNUSED(closure))
{
    return bytes_from(self->content + self->key_length, (size_t)(Py_SIZE((PyObject *)self) - self->key_length));
}

#define MEMBER(name, type, flags) {#name, type, offsetof(struct request, name), flags, NULL}

static PyMemberDef members[] = {
    MEMBER(number, T_ULONGLONG, 0),
    MEMBER(message_id, T_USHORT, 0),
    MEMBER(version, T_USHORT, 0),
    MEMBER(key_type, T_OBJECT_EX, 0),
    MEMBER(is_query, T_BOOL, READONLY),
    MEMBER(in_flight, T_BOOL, 0),
    MEMBER(raw, T_BOOL, 0), /* the session's own request; `settle` gets any reply */
    MEMBER(filler, T_BOOL, 0), /* it only uses up a request number */
    MEMBER(exposed, T_BOOL, 0), /* it may be in a log, so its number must not be reused */
    MEMBER(pinned, T_BOOL, 0), /* its caller knows its number, and has stopped waiting */
    MEMBER(reason, T_OBJECT_EX, 0),
    MEMBER(full, T_OBJECT_EX, 0),
    MEMBER(call, T_OBJECT, 0),
    MEMBER(recording, T_OBJECT, 0),
    MEMBER(settled, T_BOOL, READONLY),
    MEMBER(reply, T_OBJECT, READONLY),
    MEMBER(loop, T_OBJECT, 0),
    MEMBER(deadline_s, T_DOUBLE, 0),
    MEMBER(overdue, T_BOOL, 0),
    {"_asyncio_future_blocking", T_BOOL, offsetof(struct request, blocking), 0, NULL},
    {0},
};

static PyMethodDef methods[] = {
    {"outcome", (PyCFunction)request_outcome, METH_NOARGS, "Return the reply, or raise the error."},
    {"time_out", (PyCFunction)request_time_out, METH_NOARGS, "End the wait of the task that awaits the request."},
    {"add_done_callback", FASTCALL(add_done_callback) | METH_KEYWORDS, "For asyncio.Task."},
    {"cancel", (PyCFunction)(void (*)(void))request_cancel, METH_VARARGS | METH_KEYWORDS, "For asyncio.Task."},
    {"get_loop", (PyCFunction)request_get_loop, METH_NOARGS, "For asyncio.Task."},
    {"result", request_result, METH_NOARGS, "For asyncio.Task."},
    {"done", (PyCFunction)request_done, METH_NOARGS, "For libraries that inspect what a task awaits."},
    {"cancelled", request_cancelled, METH_NOARGS, "For libraries that inspect what a task awaits."},
    {0},
};

static PyGetSetDef properties[] = {
    {"key", (getter)request_key, NULL, NULL, NULL},
    {"body", (getter)request_body, NULL, NULL, NULL},
    {"is_ready", (getter)request_is_ready, NULL, NULL, NULL},
    {"settle", (getter)request_settle, NULL, NULL, NULL},
    {0},
};

static PyType_Slot slots[] = {
    {Py_tp_new, request_new},           {Py_tp_dealloc, request_dealloc},
    {Py_tp_traverse, request_traverse}, {Py_tp_clear, request_clear},
    {Py_tp_call, request_call},         {Py_am_await, PyObject_SelfIter},
    {Py_tp_iter, PyObject_SelfIter},    {Py_tp_iternext, request_next},
    {Py_tp_members, members},           {Py_tp_methods, methods},
    {Py_tp_getset, properties},         {0, NULL},
};

static PyType_Spec spec = {"leftfold.actors._native.Request", offsetof(struct request, content), 1,
                           Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC | Py_TPFLAGS_IMMUTABLETYPE, slots};

static PyMethodDef functions[] = {
    {"encode_request", FASTCALL(encode_request), "(routes, key, message, is_query, caller or None): a Request; None leaves it to Python."},
    {"submit_pairs", FASTCALL(submit_pairs),
     "(routes, iterator, append, submit, fail, caller or None): pass the Request of each (key, command) to `append` and `submit`, and an "
     "Exception of the iterator to `fail`. Returns a tuple with the first item that is left to Python, or an empty one."},
    {"take_replies", FASTCALL(take_replies),
     "(deque of requests, list): move replies and rejections to the list, up to a request that is unanswered or left "
     "to Python."},
    {"set_deadlines", FASTCALL(set_deadlines), "(list of requests, deadline_s): give each of them this deadline."},
    {"wake", FASTCALL(wake), "(requests, limit): remove up to `limit` requests from the list, and resume their tasks."},
    {0},
};

int add_request(PyObject *module)
{
    return (empty_string = PyUnicode_InternFromString("")) && (run_name = PyUnicode_InternFromString("run")) &&
           (outcome_name = PyUnicode_InternFromString("outcome")) &&
           (rejection_name = PyUnicode_InternFromString("rejection")) &&
           (popleft_name = PyUnicode_InternFromString("popleft")) &&
           (value_name = PyUnicode_InternFromString("value")) &&
           (call_soon_name = PyUnicode_InternFromString("call_soon")) &&
           (context_keyword = Py_BuildValue("(N)", PyUnicode_InternFromString("context"))) &&
           (request_type = (PyTypeObject *)PyType_FromSpec(&spec)) && PyModule_AddType(module, request_type) == 0 &&
           PyModule_AddFunctions(module, functions) == 0;
}
