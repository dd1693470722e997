/* What a handler asks of the running transaction: `send`, `emit` and `ask` of its context.
 *
 * The common case is done here. Whatever is unusual or wrong goes to the method of the same name with a leading
 * underscore (transaction_context.py), so no rule and no error message is defined twice.
 */
#include "transaction.h"

#define FAST(function) ((PyCFunction)(void (*)(void))(function))

static PyObject *call_python(struct transaction *self, const char *name, PyObject *const *arguments, Py_ssize_t count,
                             PyObject *names)
{
    PyObject *new_method = PyObject_GetAttrString(self->context, name);
    PyObject *new_result = new_method ? PyObject_Vectorcall(new_method, arguments, (size_t)count, names) : NULL;
    Py_XDECREF(new_method);
    return new_result;
}

PyObject *encode_key(const struct transaction *self, const struct actors *actors, PyObject *key)
{
    PyObject *new_bytes = NULL;
    if (Py_TYPE(key) != actors->key_type)
        return NULL;
    if (PyUnicode_CheckExact(key)) {
        Py_ssize_t length;
        const char *text = PyUnicode_AsUTF8AndSize(key, &length);
        new_bytes = text ? PyBytes_FromStringAndSize(text, length) : NULL;
    } else if (PyLong_CheckExact(key)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(key, &overflow);
        new_bytes = overflow ? NULL : bytes_from((const uint8_t *)&number, sizeof number);
    } else if (PyBytes_CheckExact(key)) {
        new_bytes = Py_NewRef(key);
    }
    if (!new_bytes)
        PyErr_Clear();
    else if (Py_SIZE(new_bytes) > self->key_bytes_max)
        Py_CLEAR(new_bytes);
    return new_bytes;
}

static int has_room(const struct transaction *self)
{
    return Py_SIZE(self->outputs) + (Py_ssize_t)self->sends.count < self->outputs_max;
}

/* The message as its receiver would decode it; NULL, without an exception: it is left to Python. */
static PyObject *copy_message(const struct transaction *self, const struct route *route, PyObject *message)
{
    const struct message_codec *codec = route->codec;
    Py_ssize_t bytes = 1;
    for (size_t at = 0; codec && at < codec->count; at++) {
        const struct codec_field *field = &codec->fields[at];
        PyObject *value = *place_of(message, field);
        unsigned int kind = value && !field->lists ? kind_of(value) & field->holds : 0;
        Py_ssize_t length = kind == HOLDS_BYTES ? Py_SIZE(value) : 0;
        int overflow = 0;
        if (kind == HOLDS_INT)
            PyLong_AsLongLongAndOverflow(value, &overflow);
        if (!kind || overflow || (kind == HOLDS_STR && !PyUnicode_AsUTF8AndSize(value, &length))) {
            PyErr_Clear();
            return NULL;
        }
        bytes += (Py_ssize_t)field->name_bytes + 9 + length; /* at least what it takes */
    }
    PyObject *new_copy = codec && bytes <= self->message_bytes_max ? empty_message(codec->type) : NULL;
    for (size_t at = 0; new_copy && at < codec->count; at++)
        *place_of(new_copy, &codec->fields[at]) = Py_NewRef(*place_of(message, &codec->fields[at]));
    if (!new_copy)
        PyErr_Clear();
    return new_copy;
}

/* The route of a call (key, message) of a command that needs no Python, with its key and a copy of its message. */
static const struct route *prepare_call(struct transaction *self, PyObject *const *arguments, Py_ssize_t count,
                                        PyObject *names, PyObject **new_key, PyObject **new_message)
{
    const struct route *route = count == 2 && !names ? route_for(self, (PyObject *)Py_TYPE(arguments[1])) : NULL;
    if (!route || !route->is_command || self->is_read_only || PyDict_Size(self->quarantined) ||
        !(*new_key = encode_key(self, route->actors, arguments[0])))
        return NULL;
    if ((*new_message = copy_message(self, route, arguments[1])))
        return route;
    Py_DECREF(*new_key);
    return NULL;
}

static PyObject *add_send(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    struct visit send = {.route = route, .key = key, .object = message, .depth = self->send_depth + 1};
    return add_visit(&self->sends, send) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *send_message(PyObject *module, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *new_key, *new_message;
    if (!self)
        return NULL;
    const struct route *route = self->send_depth < self->send_depth_max && has_room(self)
                                    ? prepare_call(self, arguments, count, names, &new_key, &new_message)
                                    : NULL;
    if (!route)
        return call_python(self, "_send", arguments, count, names);
    PyObject *new_none = add_send(self, route, new_key, new_message);
    Py_DECREF(new_key);
    Py_DECREF(new_message);
    return new_none;
}

static PyObject *ask(PyObject *module, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *new_key, *new_message;
    if (!self)
        return NULL;
    const struct route *route = prepare_call(self, arguments, count, names, &new_key, &new_message);
    if (!route)
        return call_python(self, "_ask", arguments, count, names);
    PyObject *new_reply = call_route(self, route, new_key, new_message);
    Py_DECREF(new_key);
    release_message(new_message);
    if (!new_reply || !route->is_boxed)
        return new_reply;
    PyObject *new_value = PyObject_GetAttrString(new_reply, "value");
    release_message(new_reply);
    return new_value;
}

static PyObject *emit(PyObject *module, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)module;
    struct transaction *self = active_transaction();
    if (!self)
        return NULL;
    int is_common = count == 1 && !names && self->current && !self->is_read_only && has_room(self);
    PyObject *known = is_common ? PyDict_GetItem(self->current->emits, (PyObject *)Py_TYPE(arguments[0])) : NULL;
    uint8_t body[CODEC_TEXT_BYTES];
    size_t length = known ? codec_encode((struct message_codec *)PyTuple_GetItem(known, 1), arguments[0], body) : 0;
    if (!length || (Py_ssize_t)length > self->message_bytes_max)
        return call_python(self, "_emit", arguments, count, names);
    PyObject *new_body = bytes_from(body, length);
    PyObject *new_event =
        new_body ? PyTuple_Pack(4, self->current->id, *context_slot(self, self->key_at), PyTuple_GetItem(known, 0), new_body) : NULL;
    int done = new_event && PyList_Append(self->outputs, new_event) == 0;
    Py_XDECREF(new_body);
    Py_XDECREF(new_event);
    return done ? Py_NewRef(Py_None) : NULL;
}

/* For transaction_context.py, which has checked the arguments */

static const struct route *parse_call(struct transaction *self, PyObject *arguments, PyObject **key, PyObject **message)
{
    if (!self || !PyArg_ParseTuple(arguments, "SO", key, message))
        return NULL;
    const struct route *route = route_for(self, (PyObject *)Py_TYPE(*message));
    if (!route)
        PyErr_SetString(PyExc_TypeError, "no route takes this message");
    return route;
}

static PyObject *queue_send(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *key, *message;
    const struct route *route = parse_call(self, arguments, &key, &message);
    return route ? add_send(self, route, key, message) : NULL;
}

static PyObject *call_actor(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *key, *message;
    const struct route *route = parse_call(self, arguments, &key, &message);
    return route ? call_route(self, route, key, message) : NULL;
}

static PyObject *sends_so_far(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    struct transaction *self = active_transaction();
    return self ? Py_BuildValue("ni", (Py_ssize_t)self->sends.count, self->send_depth) : NULL;
}

static PyObject *on_rollback(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *function, *argument;
    int also_at_commit = 0;
    return self && PyArg_ParseTuple(arguments, "OO|p", &function, &argument, &also_at_commit) &&
                   log_callback(&self->log, function, argument, also_at_commit)
               ? Py_NewRef(Py_None)
               : NULL;
}

int add_context_calls(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"send", FAST(send_message), METH_FASTCALL | METH_KEYWORDS, "Context.send"},
        {"ask", FAST(ask), METH_FASTCALL | METH_KEYWORDS, "Context.ask"},
        {"emit", FAST(emit), METH_FASTCALL | METH_KEYWORDS, "Context.emit"},
        {"queue_send", queue_send, METH_VARARGS, "(key as bytes, message): deliver it when the first handler has returned."},
        {"call_actor", call_actor, METH_VARARGS, "(key as bytes, message): run its handler now, behind a savepoint."},
        {"sends_so_far", sends_so_far, METH_NOARGS, "How many there are, and how many led to the running handler."},
        {"on_rollback", on_rollback, METH_VARARGS, "(function, argument[, also at a commit]): call it then."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, DEPTH_MAX) == 0 &&
           PyModule_AddIntMacro(module, CALL_DEPTH_MAX) == 0;
}
