/* Implements `send`, `ask` and `emit` of a handler's context, for the common case. A handler's *outputs* are its
 * events, timers and the like, which wait for the commit.
 *
 * - `send` queues a message, which is delivered when the first handler has returned.
 * - `ask` runs another handler at once, behind a savepoint.
 * - `emit` adds an event to the outputs, which take effect at the commit.
 *
 * Each takes a copy of its message at once, or encodes it, so that a later change by the handler has no effect on
 * it.
 *
 * A public event is encoded straight into the transaction's buffer, without any Python object. Any other output goes
 * into the list `outputs`. Invariant: the buffered outputs precede all those in the list, so nothing is buffered
 * once the list has an item.
 *
 * Whatever is unusual or wrong goes to the context's method of the same name with a leading underscore
 * (transaction_context.py). So no rule and no error text is defined twice.
 *
 * A message's *codec* encodes and decodes its class in C. If the codec `has_forms`, some fields are more than
 * scalars, such as lists or records. An event's *audience* is the callers who may read it, and a public event has
 * none. In the functions that Python calls, `names` is the tuple of keywords, or NULL, and the keywords' values
 * follow the `count` positional `arguments`.
 *
 * A *route* is the handler for one class of message. A *savepoint* lets a nested call be rolled back by itself. A
 * variable whose name begins with `new_` owns a reference.
 *
 * The file has four parts: helpers that the context's other C methods share, `send` and `ask`, events, and the
 * functions that transaction_context.py calls back.
 */
#include "guards.h"

#define FAST(function) ((PyCFunction)(void (*)(void))(function))

/* Helpers for keys and outputs. transaction.h describes those that other files use. */

PyObject *call_context_method(PyObject *context, const char *name, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    PyObject *new_method = PyObject_GetAttrString(context, name);
    PyObject *new_result = new_method ? PyObject_Vectorcall(new_method, arguments, (size_t)count, names) : NULL;
    Py_XDECREF(new_method);
    return new_result;
}

PyObject *encode_in_python(struct transaction *self, PyObject *message, PyObject *id)
{
    static PyObject *name;
    if (!name)
        name = PyUnicode_InternFromString("_encode_output");
    if (!name)
        return NULL;
    PyObject *new_body = PyObject_CallMethodObjArgs(self->context, name, message, id, NULL);
    /* PyBytes_AsString raises unless the body is bytes. */
    if (new_body && !PyBytes_AsString(new_body))
        Py_CLEAR(new_body);
    return new_body;
}

/* Return whether a key is a tuple whose items have exactly the classes that these actors declare. */
static int is_plain_tuple_key(const struct actors *actors, PyObject *key)
{
    if (!PyTuple_CheckExact(key) || !Py_SIZE(key) || Py_SIZE(key) != Py_SIZE(actors->key_parts))
        return 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(key); at++)
        if ((PyObject *)Py_TYPE(PyTuple_GetItem(key, at)) != PyTuple_GetItem(actors->key_parts, at))
            return 0;
    return 1;
}

PyObject *encode_key(const struct transaction *self, const struct actors *actors, PyObject *key)
{
    PyObject *new_bytes = NULL;
    if (Py_TYPE(key) != actors->key_type) {
        if (!is_plain_tuple_key(actors, key))
            return NULL;
        new_bytes = PyObject_Vectorcall(actors->encode_json, &key, 1, NULL);
    } else if (PyUnicode_CheckExact(key)) {
        Py_ssize_t length;
        const char *text = PyUnicode_AsUTF8AndSize(key, &length);
        new_bytes = text ? PyBytes_FromStringAndSize(text, length) : NULL;
    } else if (PyLong_CheckExact(key)) {
        int overflow;
        int64_t number = PyLong_AsLongLongAndOverflow(key, &overflow);
        new_bytes = overflow ? NULL : bytes_from((const uint8_t *)&number, sizeof number);
    } else if (PyBytes_CheckExact(key)) {
        new_bytes = Py_NewRef(key);
    } else { /* a UUID */
        static PyObject *name;
        if (!name)
            name = PyUnicode_InternFromString("bytes");
        new_bytes = name ? PyObject_GetAttr(key, name) : NULL;
        if (new_bytes && !PyBytes_CheckExact(new_bytes))
            Py_CLEAR(new_bytes);
    }
    if (!new_bytes)
        PyErr_Clear();
    else if (Py_SIZE(new_bytes) > self->key_bytes_max)
        Py_CLEAR(new_bytes);
    return new_bytes;
}

/* Return the number of sends, events and timers that count against the limit of outputs, but are not in `outputs`. */
static Py_ssize_t count_buffered(const struct transaction *self) { return (Py_ssize_t)(self->sends.count + self->buffered.count); }

int has_room(const struct transaction *self) { return Py_SIZE(self->outputs) + count_buffered(self) < self->outputs_max; }

struct transaction *ready_for_output(PyObject *context)
{
    struct transaction *self = active_log ? active_transaction() : NULL;
    if (!self || self->context != context)
        return NULL;
    int is_in_command = self->current && !self->is_read_only;
    return is_in_command && has_room(self) ? self : NULL;
}

PyObject *make_output(const struct output_class *class, PyObject *const *new_values)
{
    PyObject *new_output = PyType_GenericAlloc(class->type, 0);
    int has_all_values = 1;
    for (size_t at = 0; at < class->count; at++) {
        has_all_values = has_all_values && new_values[at];
        if (new_output)
            *(PyObject **)((char *)new_output + class->offsets[at]) = new_values[at];
        else
            Py_XDECREF(new_values[at]);
    }
    if (!has_all_values)
        Py_CLEAR(new_output);
    return new_output;
}

int add_output(struct transaction *self, const struct output_class *class, PyObject *const *new_values)
{
    PyObject *new_output = make_output(class, new_values);
    int done = new_output && PyList_Append(self->outputs, new_output) == 0;
    Py_XDECREF(new_output);
    return done;
}

int find_output_fields(struct output_class *class, const char *const *fields)
{
    for (; fields[class->count]; class->count++)
        if (!(class->offsets[class->count] = slot_offset(class->type, fields[class->count])))
            return 0;
    return 1;
}

/* `send` and `ask` */

/* Copy a message that holds lists, records or other values that are not scalars, by encoding and decoding it. */
static PyObject *copy_by_encoding(const struct transaction *self, const struct message_codec *codec, PyObject *message)
{
    uint8_t body[CODEC_TEXT_BYTES];
    size_t length = codec_encode(codec, message, body, AS_GIVEN);
    PyObject *new_copy = length && (Py_ssize_t)length <= self->message_bytes_max ? codec_decode(codec, body, length) : NULL;
    if (!new_copy)
        PyErr_Clear();
    return new_copy;
}

/* Return a new copy of a message, as its receiver would decode it. Returns NULL without an exception to leave that
 * to Python. If all fields are scalars of their declared types, the copy shares them. */
static PyObject *copy_message(const struct transaction *self, const struct route *route, PyObject *message)
{
    const struct message_codec *codec = route->codec;
    if (!codec) {
        PyErr_Clear();
        return NULL;
    }
    if (codec->has_forms)
        return copy_by_encoding(self, codec, message);
    /* The message is not encoded, so check that it could be, and estimate its size. */
    Py_ssize_t bytes = 1;
    for (size_t at = 0; at < codec->count; at++) {
        const struct codec_field *field = &codec->fields[at];
        PyObject *value = *field_address(message, field);
        /* `kind` is the HOLDS_ bit of the value's type, or 0 if the field does not allow that type. */
        unsigned int kind = value ? kind_of(value) & field->holds : 0;
        Py_ssize_t length = kind == HOLDS_BYTES ? Py_SIZE(value) : 0;
        int is_encodable = kind != 0;
        if (kind == HOLDS_INT) {
            int overflow = 0;
            PyLong_AsLongLongAndOverflow(value, &overflow);
            is_encodable = !overflow;
        } else if (kind == HOLDS_STR) {
            is_encodable = PyUnicode_AsUTF8AndSize(value, &length) != NULL;
        }
        if (!is_encodable) {
            PyErr_Clear();
            return NULL;
        }
        /* an upper bound: no msgpack header or number has more than 9 bytes */
        bytes += (Py_ssize_t)field->name_bytes + 9 + length;
    }
    PyObject *new_copy = bytes <= self->message_bytes_max ? empty_message(codec->class, codec->type) : NULL;
    for (size_t at = 0; new_copy && at < codec->count; at++)
        *field_address(new_copy, &codec->fields[at]) = Py_NewRef(*field_address(message, &codec->fields[at]));
    if (!new_copy)
        PyErr_Clear();
    return new_copy;
}

/* Prepare a `send` or an `ask` whose arguments are (key, message). Returns the route, and sets the encoded key and a
 * copy of the message. Returns NULL without an exception to leave the call to Python. */
static const struct route *prepare_call(struct transaction *self, PyObject *const *arguments, Py_ssize_t count,
                                        PyObject *names, PyObject **new_key, PyObject **new_message)
{
    if (count != 2 || names)
        return NULL;
    PyObject *key = arguments[0], *message = arguments[1];
    const struct route *route = route_for(self, (PyObject *)Py_TYPE(message));
    if (!route || !route->is_command || self->is_read_only || PyDict_Size(self->quarantined))
        return NULL;
    *new_key = encode_key(self, route->actors, key);
    if (!*new_key)
        return NULL;
    *new_message = copy_message(self, route, message);
    if (!*new_message) {
        Py_DECREF(*new_key);
        return NULL;
    }
    /* A handler fails if it builds a message and never sends it, so take this one off the list of unsent messages. */
    if (self->unsent_count)
        note_sent(self, &message, 1);
    /* The original's memory can serve for a later message. `emit` says why one with records is excluded. */
    if (!route->codec->has_forms)
        reuse_later(self, message);
    return route;
}

/* Queue a send. Its depth is the number of sends that have led to it, which is limited so that chains end. */
static PyObject *add_send(struct transaction *self, const struct route *route, PyObject *key, PyObject *message)
{
    struct visit *send = add_visit(&self->sends, route, key, message);
    if (!send)
        return NULL;
    send->depth = self->send_depth + 1;
    Py_RETURN_NONE;
}

static PyObject *send_message(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)context;
    struct transaction *self = active_transaction();
    PyObject *new_key, *new_message;
    if (!self)
        return NULL;
    int is_within_limits = self->send_depth < self->send_depth_max && has_room(self);
    const struct route *route = is_within_limits ? prepare_call(self, arguments, count, names, &new_key, &new_message) : NULL;
    if (!route)
        return call_context_method(self->context, "_send", arguments, count, names);
    PyObject *new_none = add_send(self, route, new_key, new_message);
    Py_DECREF(new_key);
    Py_DECREF(new_message);
    return new_none;
}

static PyObject *ask(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)context;
    struct transaction *self = active_transaction();
    PyObject *new_key, *new_message;
    if (!self)
        return NULL;
    const struct route *route = prepare_call(self, arguments, count, names, &new_key, &new_message);
    if (!route)
        return call_context_method(self->context, "_ask", arguments, count, names);
    PyObject *new_reply = call_route(self, route, new_key, new_message);
    Py_DECREF(new_key);
    release_message_of(route->codec, new_message);
    if (!new_reply || !route->is_boxed)
        return new_reply;
    /* A *boxed* reply is a message that wraps the method's plain return value. */
    PyObject *new_value = PyObject_GetAttrString(new_reply, "value");
    release_message(new_reply);
    return new_value;
}

/* Events */

/* Turn a buffered event into an `Emit` of context.py: (actor type, key, message id, body). In the buffer, an event is
 * its header, its actor's key and its body, one after the other. */
static PyObject *event_tuple(const struct buffered_output *event)
{
    const char *key = (const char *)(event + 1);
    return Py_BuildValue("Hy#Hy#", event->actor_type, key, (Py_ssize_t)event->key_length, event->id, key + event->key_length,
                         (Py_ssize_t)(event->length - sizeof *event - event->key_length));
}

/* Turn the buffered outputs into Python objects, and move them to the front of `outputs`. The buffer is emptied even
 * after an error. */
int unbuffer_outputs(struct transaction *self)
{
    if (!self->buffered.count)
        return 1;
    PyObject *new_outputs = PyList_New((Py_ssize_t)self->buffered.count);
    for (Py_ssize_t at = 0; self->buffered.count; at++, fifo_drop_first(&self->buffered)) {
        const struct buffered_output *output = first_buffered(self);
        if (!new_outputs)
            continue;
        PyObject *new_output = output->kind == BUFFERED_EVENT ? event_tuple(output)
                                                              : unbuffered_timer(self, (const struct buffered_timer *)output);
        if (!new_output || PyList_SetItem(new_outputs, at, new_output) < 0)
            Py_CLEAR(new_outputs);
    }
    int done = new_outputs && PyList_SetSlice(self->outputs, 0, 0, new_outputs) == 0;
    Py_XDECREF(new_outputs);
    return done;
}

/* Encode an event in the free room of the buffer, without adding it. NULL, without an exception: it is left to Python. */
static const struct buffered_output *encode_event(struct transaction *self, PyObject *id, const struct message_codec *codec,
                                                 PyObject *message)
{
    PyObject *key = *context_slot(self, self->key_at);
    size_t key_length = (size_t)Py_SIZE(key), head_bytes = sizeof(struct buffered_output) + key_length;
    /* Encoding a message with more than scalars may allocate, which may run a finalizer that emits and so moves the
     * buffer. Such a message is encoded on the stack first. */
    uint8_t body[CODEC_TEXT_BYTES];
    size_t length = codec->has_forms ? codec_encode(codec, message, body, self->output_integers) : 0;
    uint8_t *room = fifo_room(&self->buffered, slot_padded(head_bytes + CODEC_TEXT_BYTES));
    if (!room)
        return NULL;
    if (codec->has_forms)
        memcpy(room + head_bytes, body, length);
    else
        length = codec_encode(codec, message, room + head_bytes, self->output_integers);
    if (!length || (Py_ssize_t)length > self->message_bytes_max)
        return NULL;
    struct buffered_output *event = (struct buffered_output *)room;
    event->length = (uint32_t)(head_bytes + length);
    event->actor_type = (uint16_t)PyLong_AsSize_t(self->current->id);
    event->id = (uint16_t)PyLong_AsSize_t(id);
    event->key_length = (uint16_t)key_length;
    event->kind = BUFFERED_EVENT;
    memcpy(event + 1, PyBytes_AsString(key), key_length);
    return event;
}

/* An encoded audience is the names of its callers in sorted order, with a SEPARATOR before and after each.
 * FROM_CLASS precedes an audience that the actor's class has named. C encodes at most CALLERS_MAX names. */
enum { CALLERS_MAX = 16, SEPARATOR = 0xff, FROM_CLASS = 'c' };

/* The class `EmitTo` of context.py, which is the output for a private event, and the offsets of its slots. */
static struct {
    PyTypeObject *type;
    size_t event_at, audience_at;
} emit_to;

static PyObject **slot_at(PyObject *output, size_t offset) { return (PyObject **)((char *)output + offset); }

PyObject *event_in(PyObject *output, PyObject **audience)
{
    *audience = NULL;
    if (Py_TYPE(output) == emit_to.type) {
        *audience = *slot_at(output, emit_to.audience_at);
        output = *audience ? *slot_at(output, emit_to.event_at) : NULL;
    }
    return output && PyTuple_CheckExact(output) ? output : NULL;
}

struct caller {
    const char *name;
    Py_ssize_t length;
};

static int compare_callers(const void *one, const void *other)
{
    const struct caller *first = one, *second = other;
    int order = memcmp(first->name, second->name, (size_t)(first->length < second->length ? first->length : second->length));
    return order ? order : (first->length > second->length) - (first->length < second->length);
}

/* Encode a short list of callers, as `encode_audience` in private_events.py does. Returns the length, or 0 to leave
 * it to Python. */
static size_t encode_audience(PyObject *to, uint8_t text[CODEC_TEXT_BYTES])
{
    int is_list = PyList_CheckExact(to) || (is_tracked(to) && PyList_Check(to));
    if ((!is_list && !PyTuple_CheckExact(to)) || Py_SIZE(to) > CALLERS_MAX)
        return 0;
    struct caller callers[CALLERS_MAX];
    size_t count = 0, length = 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(to); at++) {
        PyObject *name = is_list ? PyList_GetItem(to, at) : PyTuple_GetItem(to, at);
        if (name == Py_None)
            continue;
        if (!PyUnicode_CheckExact(name) || !(callers[count].name = PyUnicode_AsUTF8AndSize(name, &callers[count].length))) {
            PyErr_Clear();
            return 0;
        }
        if (callers[count].length > 0) /* an empty name is left out, as None is */
            count++;
    }
    if (count > 1)
        qsort(callers, count, sizeof *callers, compare_callers);
    text[length++] = SEPARATOR;
    for (size_t at = 0; at < count; at++) {
        int is_duplicate = at > 0 && compare_callers(&callers[at - 1], &callers[at]) == 0;
        if (is_duplicate)
            continue;
        if ((size_t)callers[at].length >= CODEC_TEXT_BYTES - length)
            return 0;
        memcpy(text + length, callers[at].name, (size_t)callers[at].length);
        length += (size_t)callers[at].length;
        text[length++] = SEPARATOR;
    }
    return length;
}

/* Encode the running actor's *owner*, the caller whose name is the actor's key, as an audience that its class has
 * named. Returns the length, or 0 to leave it to Python. */
static size_t encode_owner(struct transaction *self, uint8_t text[CODEC_TEXT_BYTES])
{
    char buffer[OWNER_NAME_BYTES];
    PyObject *key = *context_slot(self, self->key_at);
    struct caller_name owner = owner_of(self->current, (const uint8_t *)PyBytes_AsString(key), (size_t)Py_SIZE(key), buffer);
    if (!owner.length || owner.length + 3 > CODEC_TEXT_BYTES)
        return 0;
    text[0] = FROM_CLASS;
    text[1] = SEPARATOR;
    memcpy(text + 2, owner.text, owner.length);
    text[owner.length + 2] = SEPARATOR;
    return owner.length + 3;
}

/* Return a new output for an event that cannot be buffered. `to` is its audience, or None for its actor's usual one.
 * Returns NULL to leave it to Python, or with an exception. */
static PyObject *event_output(struct transaction *self, PyObject *id, const struct message_codec *codec, PyObject *message,
                              PyObject *to)
{
    uint8_t body[CODEC_TEXT_BYTES], audience[CODEC_TEXT_BYTES];
    size_t length = codec_encode(codec, message, body, self->output_integers), audience_length = 0;
    if (to != Py_None)
        audience_length = encode_audience(to, audience);
    else if (self->current->emits_to_owner)
        audience_length = encode_owner(self, audience);
    int is_private = to != Py_None || self->current->has_audience;
    if (!length || (is_private && !audience_length) || (Py_ssize_t)(length + audience_length) > self->message_bytes_max)
        return NULL;
    PyObject *new_body = bytes_from(body, length);
    PyObject *new_event = new_body ? PyTuple_Pack(4, self->current->id, *context_slot(self, self->key_at), id, new_body) : NULL;
    Py_XDECREF(new_body);
    if (!new_event || !audience_length)
        return new_event;
    PyObject *new_output = PyType_GenericAlloc(emit_to.type, 0);
    if (!new_output) {
        Py_DECREF(new_event);
        return NULL;
    }
    *slot_at(new_output, emit_to.event_at) = new_event;
    if (!(*slot_at(new_output, emit_to.audience_at) = bytes_from(audience, audience_length)))
        Py_CLEAR(new_output);
    return new_output;
}

/* Emit an event whose audience is named by a function of the app. C encodes the event, and Python does the rest. */
static PyObject *emit_to_listed(struct transaction *self, PyObject *id, const struct message_codec *codec, PyObject *message)
{
    uint8_t body[CODEC_TEXT_BYTES];
    Py_ssize_t length = (Py_ssize_t)codec_encode(codec, message, body, self->output_integers);
    if (!length || length > self->message_bytes_max)
        return call_context_method(self->context, "_emit", &message, 1, NULL);
    PyObject *key = *context_slot(self, self->key_at);
    return PyObject_CallMethod(self->context, "_emit_to", "O(OOOy#)O", message, self->current->id, key, id, body, length, Py_None);
}

/* Emit an event that Python has to encode. A private one is then left to Python too. */
static PyObject *emit_without_codec(struct transaction *self, PyObject *id, PyObject *message, PyObject *to)
{
    const struct actors *actors = self->current;
    PyObject *new_body = encode_in_python(self, message, id);
    PyObject *new_event = new_body ? PyTuple_Pack(4, actors->id, *context_slot(self, self->key_at), id, new_body) : NULL;
    PyObject *new_none = NULL;
    if (new_event && (to != Py_None || actors->has_audience))
        new_none = PyObject_CallMethod(self->context, "_emit_to", "OOO", message, new_event, to);
    else if (new_event && PyList_Append(self->outputs, new_event) == 0)
        new_none = Py_NewRef(Py_None);
    Py_XDECREF(new_event);
    Py_XDECREF(new_body);
    return new_none;
}

/* Return whether the only keyword is `to`, with a value that may be a list of callers. None and the class
 * `UsualAudience` are left to Python. */
static int names_audience(PyObject *names, PyObject *value)
{
    int is_only_to = Py_SIZE(names) == 1 && PyUnicode_CompareWithASCIIString(PyTuple_GetItem(names, 0), "to") == 0;
    return is_only_to && value != Py_None && !PyType_Check(value);
}

/* Implement `Context.emit`.
 *
 * The cases, in order:
 *
 * 1. An unusual call, or a class that the actor may not emit, goes to Python's `_emit`.
 * 2. A class without a codec is encoded by Python (`emit_without_codec`).
 * 3. If a function of the app names the audience, Python calls that function (`emit_to_listed`).
 * 4. A private event, or any event once `outputs` has an item, is appended to `outputs` (`event_output`).
 * 5. Any other event goes into the buffer (`encode_event`).
 */
static PyObject *emit(PyObject *context, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    (void)context;
    struct transaction *self = active_transaction();
    if (!self)
        return NULL;
    int may_emit = self->current && !self->is_read_only && has_room(self);
    int is_common = count == 1 && may_emit && (!names || names_audience(names, arguments[1]));
    PyObject *id_and_codec = is_common ? look_up_class(self, self->current->emits, (PyObject *)Py_TYPE(arguments[0])) : NULL;
    if (!id_and_codec)
        return call_context_method(self->context, "_emit", arguments, count, names);
    PyObject *message = arguments[0];
    PyObject *to = names ? arguments[1] : Py_None;
    PyObject *id = PyTuple_GetItem(id_and_codec, 0);
    const struct message_codec *codec = (struct message_codec *)PyTuple_GetItem(id_and_codec, 1);
    if ((PyObject *)codec == Py_None)
        return emit_without_codec(self, id, message, to);
    if (!names && self->current->has_audience && !self->current->emits_to_owner)
        return emit_to_listed(self, id, codec, message);
    int is_private = names || self->current->has_audience;
    if (is_private || Py_SIZE(self->outputs)) {
        PyObject *new_output = event_output(self, id, codec, message, to);
        if (!new_output)
            return PyErr_Occurred() ? NULL : call_context_method(self->context, "_emit", arguments, count, names);
        int done = PyList_Append(self->outputs, new_output) == 0;
        Py_DECREF(new_output);
        if (!done)
            return NULL;
    } else {
        const struct buffered_output *event = encode_event(self, id, codec, message);
        if (!event)
            return call_context_method(self->context, "_emit", arguments, count, names);
        fifo_grow(&self->buffered, slot_padded(event->length));
    }
    /* Keep the message until the transaction ends, so that its memory can serve for a later one. A message with records
     * is not kept: the handler may also have stored such a record, and the commit copies a stored record if anything
     * else refers to it. */
    if (!codec->has_forms)
        reuse_later(self, message);
    Py_RETURN_NONE;
}

static PyObject *set_private_event_class(PyObject *module, PyObject *class)
{
    (void)module;
    if (!PyType_Check(class))
        return PyErr_Format(PyExc_TypeError, "it takes a class");
    if (!(emit_to.event_at = slot_offset((PyTypeObject *)class, "event")) ||
        !(emit_to.audience_at = slot_offset((PyTypeObject *)class, "audience")))
        return NULL;
    emit_to.type = (PyTypeObject *)Py_NewRef(class);
    Py_RETURN_NONE;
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

static PyObject *buffered_outputs(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    struct transaction *self = active_transaction();
    return self ? PyLong_FromSsize_t(count_buffered(self)) : NULL;
}

static PyObject *send_depth(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    struct transaction *self = active_transaction();
    return self ? PyLong_FromLong(self->send_depth) : NULL;
}

static PyObject *on_rollback(PyObject *module, PyObject *arguments)
{
    (void)module;
    struct transaction *self = active_transaction();
    PyObject *function, *argument;
    int also_at_commit = 0;
    if (!self || !PyArg_ParseTuple(arguments, "OO|p", &function, &argument, &also_at_commit))
        return NULL;
    return log_callback(&self->log, function, argument, also_at_commit) ? Py_NewRef(Py_None) : NULL;
}

/* Add the C methods to the context's class. As methods of this exact class, the interpreter calls
 * them without a lookup. */
static PyObject *add_context_methods(PyObject *module, PyObject *class)
{
    (void)module;
    static PyMethodDef methods[] = {
        {"send", FAST(send_message), METH_FASTCALL | METH_KEYWORDS, "Context.send"},
        {"ask", FAST(ask), METH_FASTCALL | METH_KEYWORDS, "Context.ask"},
        {"emit", FAST(emit), METH_FASTCALL | METH_KEYWORDS, "Context.emit"},
        {"set_timer", FAST(set_timer), METH_FASTCALL | METH_KEYWORDS, "Context.set_timer"},
        {"cancel_timer", FAST(cancel_timer), METH_FASTCALL | METH_KEYWORDS, "Context.cancel_timer"},
        {"start", FAST(start_effect), METH_FASTCALL | METH_KEYWORDS, "Context.start"},
        {"delete", FAST(delete_actor), METH_FASTCALL | METH_KEYWORDS, "Context.delete"},
    };
    if (!PyType_Check(class))
        return PyErr_Format(PyExc_TypeError, "it takes a class");
    for (size_t at = 0; at < sizeof methods / sizeof *methods; at++) {
        PyObject *new_method = PyDescr_NewMethod((PyTypeObject *)class, &methods[at]);
        int failed = !new_method || PyObject_SetAttrString(class, methods[at].ml_name, new_method) < 0;
        Py_XDECREF(new_method);
        if (failed)
            return NULL;
    }
    Py_RETURN_NONE;
}

int add_context_calls(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"add_context_methods", add_context_methods, METH_O, "(class): give it the methods that are written in C."},
        {"create_actor", create_from_python, METH_VARARGS, "(class, key as bytes): add a new actor to the state."},
        {"uuid4_text", uuid4_text, METH_O, "(bytes): `str(UUID(bytes=bytes, version=4))`."},
        {"set_private_event_class", set_private_event_class, METH_O, "(class): the output that `emit` makes for `to=`."},
        {"queue_send", queue_send, METH_VARARGS, "(key as bytes, message): deliver it when the first handler has returned."},
        {"call_actor", call_actor, METH_VARARGS, "(key as bytes, message): run its handler now, behind a savepoint."},
        {"buffered_outputs", buffered_outputs, METH_NOARGS, "The number of sends, events and timers that C holds."},
        {"buffered_timer", buffered_timer, METH_O, "(id): the timer with this id among those, or None."},
        {"send_depth", send_depth, METH_NOARGS, "The number of sends that led to the running handler."},
        {"on_rollback", on_rollback, METH_VARARGS, "(function, argument[, also at a commit]): call it then."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && add_unsent_messages(module) && add_lost_writes(module) &&
           PyModule_AddIntMacro(module, DEPTH_MAX) == 0 &&
           PyModule_AddIntMacro(module, CALL_DEPTH_MAX) == 0 && PyModule_AddIntMacro(module, CHANGES_MAX) == 0;
}
