/* Makes the Request for a key and a message, by the `Route` of its class (codec.py).
 *
 * A *route* is a tuple that Python caches for each message class, with all that is needed to encode it: the message's
 * id and version, the class of its key, and its encoders. There are two entry points: `encode_request` for one call, and
 * `submit_pairs` for the commands of `ask_many`. Both go through `new_encoded`, which finds the route, `new_routed`, which
 * encodes the key and the message (the *body*), and `new_with_bytes`, which creates the Request.
 *
 * This repeats `Codec._encode` in codec.py, and `_encode` in callers.py for a call that names a caller. Every unusual
 * message is left to those functions, so this file never has to describe an error.
 *
 * A *span* is a pointer and a length.
 * A function that returns a span returns an absent one, whose `bytes` is NULL, if it cannot encode its input.
 */
#include "client_request.h"
#include "default_marks.h"
#include "for_callers.h"
#include "message_base.h"

/* The fields of `Route` in codec.py. */
enum { KEY_CLASS, MESSAGE_ID, VERSION, KEY_TYPE, CODEC, ENCODE, READERS, CALL, ENCODE_KEY, NAME, DEFAULTS, ROUTE_FIELDS };

/* A body of the usual limit fits. A larger one is left to msgspec. */
enum { BODY_BYTES_MAX = 64 << 10 };

/* A reusable buffer for one body, which may be too large for a thread's stack. It is NULL while in use, since Python
 * may run meanwhile and encode another message. */
static uint8_t *spare_buffer;

struct call {
    PyObject *key, *message;
    PyObject *caller; /* None for the session's own caller */
    int is_query, may_call_python;
};

/* Return the bytes of a str, bytes or int key. They lie in the key itself or, for an int, in `number`. Other keys give
 * an absent span, with or without an exception. */
static struct span key_span(PyObject *key, int64_t *number)
{
    struct span span = {0};
    if (PyUnicode_CheckExact(key)) {
        span.bytes = PyUnicode_AsUTF8AndSize(key, &span.length);
    } else if (PyBytes_CheckExact(key)) {
        span = span_of(key);
    } else if (PyLong_CheckExact(key)) {
        int overflow = 1;
        *number = PyLong_AsLongLongAndOverflow(key, &overflow);
        if (!overflow)
            span = (struct span){number, sizeof *number};
    }
    return span;
}

/* Encode a message into `buffer`, if the codec in C can. */
static struct span body_span(PyObject *route, PyObject *message, uint8_t buffer[BODY_BYTES_MAX])
{
    PyObject *codec = PyTuple_GetItem(route, CODEC);
    if (!Py_IS_TYPE(codec, message_codec_type) || !Py_IS_TYPE(message, ((struct message_codec *)codec)->type))
        return (struct span){0};
    size_t length = codec_encode_within((struct message_codec *)codec, message, buffer, BODY_BYTES_MAX, AS_GIVEN);
    return (struct span){length ? buffer : NULL, (Py_ssize_t)length};
}

static struct byte_run utf8_of(PyObject *text)
{
    Py_ssize_t length = 0;
    const char *bytes = PyUnicode_CheckExact(text) ? PyUnicode_AsUTF8AndSize(text, &length) : NULL;
    return (struct byte_run){(const uint8_t *)bytes, (uint64_t)length};
}

/* Wrap a message in the system request AskAs or QueryAs, which names its caller. Returns NULL, with or without an
 * exception, to leave that to Python. */
static struct request *new_for_caller(PyObject *route, const struct call *call, struct for_caller *parts)
{
    parts->key_type = utf8_of(PyTuple_GetItem(route, KEY_TYPE));
    parts->name = utf8_of(PyTuple_GetItem(route, NAME));
    parts->caller = utf8_of(call->caller);
    if (!parts->key_type.bytes || !parts->name.bytes || !parts->caller.bytes)
        return NULL;
    /* A message that does not fit is left to Python, whose overhead matters little for a large message. */
    uint8_t buffer[8 * CODEC_TEXT_BYTES], *at = buffer;
    if (!write_for_caller(&at, buffer + sizeof buffer, parts))
        return NULL;
    struct request *request = new_request((struct span){"", 0}, (struct span){buffer, at - buffer}, NULL);
    if (request) /* A system request has no version: that field says which system request it is. */
        request->version = call->is_query ? QUERY_AS : ASK_AS;
    return request;
}

/* Create the request for an encoded key and body. */
static struct request *new_with_bytes(PyObject *route, const struct call *call, struct span key, struct span body)
{
    long message_id = PyLong_AsLong(PyTuple_GetItem(route, MESSAGE_ID));
    if (!fits_16_bits(message_id))
        return NULL;
    long version = PyLong_AsLong(PyTuple_GetItem(route, VERSION));
    if (!fits_16_bits(version))
        return NULL;
    if (call->caller != Py_None) {
        struct for_caller parts = {
            .key = {key.bytes, (uint64_t)key.length},
            .body = {body.bytes, (uint64_t)body.length},
            .message_id = (uint64_t)message_id,
            .version = (uint64_t)version,
        };
        return new_for_caller(route, call, &parts);
    }
    struct request *request = new_request(key, body, PyTuple_GetItem(route, KEY_TYPE));
    if (request) {
        request->message_id = (unsigned short)message_id;
        request->version = (unsigned short)version;
    }
    return request;
}

/* Encode a value with a Python function, unless that is None or the call forbids running Python. `*new_bytes` gets the
 * object that owns the bytes. */
static struct span encode_in_python(const struct call *call, PyObject *function, PyObject *value, PyObject **new_bytes)
{
    if (call->may_call_python && function != Py_None)
        *new_bytes = PyObject_Vectorcall(function, &value, 1, NULL);
    return *new_bytes ? span_of(*new_bytes) : (struct span){0};
}

/* Return the body with its omitted arguments marked (default_marks.py). If it has any, `*new_bytes` gets the object
 * that owns the new bytes. The span is absent after an exception. */
static struct span with_omissions_marked(PyObject *route, PyObject *message, struct span body, PyObject **new_bytes)
{
    PyObject *defaults = PyTuple_GetItem(route, DEFAULTS);
    uint64_t omitted = PyTuple_Size(defaults) ? omitted_arguments(message) : 0;
    if (!omitted)
        return body;
    *new_bytes = new_marked_body(body.bytes, (size_t)body.length, defaults, omitted);
    return *new_bytes ? span_of(*new_bytes) : (struct span){0};
}

/* Encode a call's key and body by their route. Returns a Request, None to leave it to Python, or NULL after an
 * exception. */
static PyObject *new_routed(PyObject *route, const struct call *call, uint8_t buffer[BODY_BYTES_MAX])
{
    PyObject *new_key = NULL, *new_body = NULL, *new_marked = NULL;
    int64_t number;
    struct span key = key_span(call->key, &number);
    if (!key.bytes)
        key = encode_in_python(call, PyTuple_GetItem(route, ENCODE_KEY), call->key, &new_key);
    struct request *request = NULL;
    if (key.bytes) {
        struct span body = body_span(route, call->message, buffer);
        if (!body.bytes)
            body = encode_in_python(call, PyTuple_GetItem(route, ENCODE), call->message, &new_body);
        if (body.bytes)
            body = with_omissions_marked(route, call->message, body, &new_marked);
        if (body.bytes)
            request = new_with_bytes(route, call, key, body);
    }
    if (request) {
        request->is_query = (char)call->is_query;
        request->readers = Py_NewRef(PyTuple_GetItem(route, READERS));
        request->call = Py_NewRef(PyTuple_GetItem(route, CALL));
    }
    Py_XDECREF(new_key);
    Py_XDECREF(new_body);
    Py_XDECREF(new_marked);
    if (request)
        return (PyObject *)request;
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

/* Look up the route of a call's message, and encode the call. Returns as `new_routed` does. */
static PyObject *new_encoded(PyObject *routes, const struct call *call)
{
    PyObject *route = PyDict_GetItemWithError(routes, (PyObject *)Py_TYPE(call->message));
    if (!route)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    if (!PyTuple_Check(route) || Py_SIZE(route) != ROUTE_FIELDS)
        return PyErr_Format(PyExc_TypeError, "expected a Route");
    if (PyTuple_GetItem(route, KEY_CLASS) != (PyObject *)Py_TYPE(call->key))
        Py_RETURN_NONE;
    uint8_t *buffer = spare_buffer ? spare_buffer : PyMem_Malloc(BODY_BYTES_MAX);
    if (!buffer)
        return PyErr_NoMemory();
    spare_buffer = NULL;
    Py_INCREF(route); /* Another thread may replace it while the body is encoded. */
    PyObject *request = new_routed(route, call, buffer);
    Py_DECREF(route);
    if (spare_buffer) /* Another call has run meanwhile, and has left a buffer of its own. */
        PyMem_Free(spare_buffer);
    spare_buffer = buffer;
    return request;
}

/* encode_request(routes, key, message, is_query, caller): return the Request for one call, or None
 * to leave the call to Python. */
PyObject *encode_request(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 5))
        return NULL;
    struct call call = {
        .key = arguments[1], .message = arguments[2], .is_query = arguments[3] == Py_True, .caller = arguments[4], .may_call_python = 1};
    PyObject *request = new_encoded(arguments[0], &call);
    if (!request && (PyErr_ExceptionMatches(PyExc_UnicodeEncodeError) || PyErr_ExceptionMatches(PyExc_RecursionError))) {
        PyErr_Clear(); /* Python raises it as a BadRequest. */
        Py_RETURN_NONE;
    }
    track_request(request);
    return request;
}

/* The Request for an item of `ask_many`, or None. No Python runs, so an error cannot come from a signal handler. */
static PyObject *new_encoded_pair(PyObject *routes, PyObject *item, PyObject *caller)
{
    if (!PyTuple_CheckExact(item) || Py_SIZE(item) != 2)
        Py_RETURN_NONE;
    struct call call = {.key = PyTuple_GetItem(item, 0), .message = PyTuple_GetItem(item, 1), .caller = caller};
    PyObject *request = new_encoded(routes, &call);
    if (request || !PyErr_ExceptionMatches(PyExc_UnicodeError))
        return request;
    PyErr_Clear();
    Py_RETURN_NONE;
}

/* Clear the current exception, and pass it to the function. */
static void hand_over_error(PyObject *function)
{
    PyObject *type, *error, *traceback;
    PyErr_Fetch(&type, &error, &traceback);
    PyErr_NormalizeException(&type, &error, &traceback);
    if (traceback)
        PyException_SetTraceback(error, traceback);
    call_with(function, error);
    Py_XDECREF(type);
    Py_XDECREF(error);
    Py_XDECREF(traceback);
}

/* submit_pairs(routes, iterator, append, submit, fail, caller): encode each (key, command) of the
 * iterator, and pass its Request to `append` and `submit`. An Exception from the iterator goes to
 * `fail`. Returns a tuple that holds the first item that C cannot encode, or an empty tuple once
 * the iterator has ended. */
PyObject *submit_pairs(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 6))
        return NULL;
    PyObject *routes = arguments[0], *pairs = arguments[1], *append = arguments[2], *submit = arguments[3];
    PyObject *fail = arguments[4], *caller = arguments[5];
    if (!PyIter_Check(pairs))
        return PyErr_Format(PyExc_TypeError, "expected an iterator");
    for (PyObject *item; (item = PyIter_Next(pairs));) {
        PyObject *request = new_encoded_pair(routes, item, caller);
        int is_encoded = request && request != Py_None;
        int submitted = is_encoded && call_with(append, request) && call_with(submit, request);
        /* The result if the loop ends here: the item if it is left to Python, or NULL after an exception. */
        PyObject *unhandled = request == Py_None ? PyTuple_Pack(1, item) : NULL;
        PyObject *message = submitted ? Py_NewRef(PyTuple_GetItem(item, 1)) : NULL;
        Py_XDECREF(request);
        Py_DECREF(item);
        if (!submitted)
            return unhandled;
        release_message(message);
    }
    if (PyErr_Occurred() && PyErr_ExceptionMatches(PyExc_Exception))
        hand_over_error(fail);
    return PyErr_Occurred() ? NULL : PyTuple_New(0);
}
