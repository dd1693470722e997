/* Makes a client's event objects in batches: an EventFrame from the bytes of a frame, and an Event from an EventFrame.
 *
 * An EventFrame still has its key and its body as bytes, and waits in a subscription's queue. An Event is what the program
 * gets, with both decoded. session.c calls `new_event_frame` as frames arrive, and Python calls `read_events` when the
 * program reads them. Both classes are Python classes with `__slots__`, whose fields this file fills directly, by offset.
 *
 * The results equal those of client_frames.py and of `EventFilter.event` in codec.py, to which every unusual event is
 * left. A function signals that by returning NULL without an exception.
 */
#include "client_request.h"

/* The fields that EventFrame and Event share. Each class has one more, at the same position: an EventFrame has the
 * AUDIENCE, and an Event the decoded MESSAGE. */
enum { MESSAGE_ID, POSITION, ACTOR_TYPE, TIME_NS, KEY, BODY, VERSION, SHARED_FIELDS };
enum { AUDIENCE = SHARED_FIELDS, MESSAGE = SHARED_FIELDS };
static const char *const names[SHARED_FIELDS] = {"message_id", "position", "actor_type", "time_ns",
                                                 "key",        "body",     "version"};

_Static_assert(SHARED_FIELDS + 1 == EVENT_FIELDS, "each class has one field of its own");

static PyObject **field_of(PyObject *object, const size_t *offsets, int field)
{
    return (PyObject **)((char *)object + offsets[field]);
}

/* Find where the instances of a class keep the shared fields, and the field named `last`. */
static int find_offsets(PyObject *type, size_t *offsets, const char *last)
{
    if (!PyType_Check(type)) {
        PyErr_SetString(PyExc_TypeError, "expected a class");
        return 0;
    }
    for (int field = 0; field < EVENT_FIELDS; field++) {
        const char *name = field < SHARED_FIELDS ? names[field] : last;
        offsets[field] = slot_offset((PyTypeObject *)type, name);
        if (!offsets[field])
            return 0;
    }
    return 1;
}

int find_event_frame_class(struct event_frame_class *class, PyObject *type)
{
    class->type = (PyTypeObject *)type;
    return find_offsets(type, class->offsets, "audience");
}

/* Create an instance with these fields, whose references it steals. If an exception is pending, as when one of them
 * could not be created, it releases them and returns NULL. */
static PyObject *new_filled(PyTypeObject *type, const size_t *offsets, PyObject **new_values)
{
    PyObject *object = PyErr_Occurred() ? NULL : new_instance(type);
    for (int field = 0; field < EVENT_FIELDS; field++) {
        if (object)
            *field_of(object, offsets, field) = new_values[field];
        else
            Py_XDECREF(new_values[field]);
    }
    return object;
}

/* `class(numbers)`, for a subclass of tuple without slots; it steals the three references. Calling the class would take
 * a tenth of an event's time. */
static PyObject *new_position(PyObject *class, PyObject *const *new_numbers)
{
    PyObject *position = PyErr_Occurred() ? NULL : PyType_GenericAlloc((PyTypeObject *)class, 3);
    for (int at = 0; at < 3; at++) {
        if (!position)
            Py_XDECREF(new_numbers[at]);
        else if (PyTuple_SetItem(position, at, new_numbers[at]) < 0)
            Py_CLEAR(position);
    }
    if (position)
        PyObject_GC_UnTrack(position);
    return position;
}

PyObject *new_event_frame(const struct event_frame_class *class, const struct event *head, const uint8_t *frame)
{
    size_t body_at = EVENT_BYTES + (size_t)head->key_length, audience_at = head->length - head->audience_length;
    PyObject *numbers[] = {PyLong_FromUnsignedLongLong(head->index), PyLong_FromUnsignedLong(head->ordinal),
                           PyLong_FromUnsignedLong(head->number)};
    PyObject *position = new_position(class->position_class, numbers);
    PyObject *values[] = {
        [MESSAGE_ID] = PyLong_FromLong(head->tag),
        [POSITION] = position,
        [ACTOR_TYPE] = PyLong_FromLong(head->actor_type),
        [TIME_NS] = PyLong_FromLongLong(head->time_ns),
        [KEY] = bytes_from(frame + EVENT_BYTES, head->key_length),
        [BODY] = bytes_from(frame + body_at, audience_at - body_at),
        [VERSION] = PyLong_FromUnsignedLong(head->version),
        [AUDIENCE] = bytes_from(frame + audience_at, head->audience_length),
    };
    PyObject *event = new_filled(class->type, class->offsets, values);
    /* Numbers and bytes form no cycles, and thousands of queued frames would make every collection slow. */
    if (event && PyType_IS_GC(class->type))
        PyObject_GC_UnTrack(event);
    return event;
}

enum { UUID_BYTES = 16 };

/* Decode an actor's key. Returns NULL without an exception if the bytes are not a key of this class. */
static PyObject *new_key(PyObject *key_class, PyObject *key)
{
    Py_ssize_t length;
    const uint8_t *bytes = bytes_of(key, &length);
    int64_t number;
    if (!bytes)
        return NULL;
    if (key_class == (PyObject *)&PyUnicode_Type) {
        PyObject *string = PyUnicode_DecodeUTF8((const char *)bytes, length, NULL);
        if (!string && PyErr_ExceptionMatches(PyExc_UnicodeDecodeError))
            PyErr_Clear();
        return string;
    }
    if (key_class == (PyObject *)&PyBytes_Type)
        return Py_NewRef(key);
    if (key_class != (PyObject *)&PyLong_Type) /* UUID(hex=None, bytes=key) */
        return length == UUID_BYTES ? PyObject_CallFunctionObjArgs(key_class, Py_None, key, NULL) : NULL;
    if (length != sizeof number)
        return NULL;
    memcpy(&number, bytes, sizeof number);
    return PyLong_FromLongLong(number);
}

/* The arguments of `read_events`. `type` and `offsets` describe the class Event, and `readers` has the decoders of the
 * bodies, by message id (`Readers` in codec.py). */
struct event_reader {
    struct event_frame_class frame;
    PyTypeObject *type;
    size_t offsets[EVENT_FIELDS];
    PyObject *key_class, *readers, *position_class;
};

/* Convert a position to the cluster's class of positions, and steal the reference. Only a frame that Python has decoded
 * needs that, since it has a plain tuple. */
static PyObject *as_position_of(PyObject *class, PyObject *position)
{
    if (Py_IS_TYPE(position, (PyTypeObject *)class))
        return position;
    PyObject *converted = PyObject_CallFunctionObjArgs(class, position, NULL);
    Py_DECREF(position);
    return converted;
}

/* Create the Event for an EventFrame, or leave the frame to Python. */
static PyObject *new_event(const struct event_reader *reader, PyObject *frame)
{
    PyObject *values[EVENT_FIELDS] = {0};
    /* Copy the shared fields, and then decode the body and the key. Each step runs only if all before it succeeded. */
    int is_whole = Py_IS_TYPE(frame, reader->frame.type);
    for (int field = 0; is_whole && field < SHARED_FIELDS; field++) {
        values[field] = Py_XNewRef(*field_of(frame, reader->frame.offsets, field));
        is_whole = values[field] != NULL;
    }
    Py_ssize_t length;
    const uint8_t *body = is_whole ? bytes_of(values[BODY], &length) : NULL;
    unsigned long version = body ? PyLong_AsUnsignedLong(values[VERSION]) : 0;
    if (body && !PyErr_Occurred())
        values[MESSAGE] = new_decoded(reader->readers, values[MESSAGE_ID], version, body, (size_t)length);
    PyObject *key = values[MESSAGE] ? new_key(reader->key_class, values[KEY]) : NULL;
    if (key) {
        Py_DECREF(values[KEY]);
        values[KEY] = key;
        values[POSITION] = as_position_of(reader->position_class, values[POSITION]);
        return new_filled(reader->type, reader->offsets, values);
    }
    for (int field = 0; field < EVENT_FIELDS; field++)
        Py_XDECREF(values[field]);
    return NULL;
}

static PyObject *read_events(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (!has_arguments(count, 6))
        return NULL;
    struct event_reader reader = {.type = (PyTypeObject *)arguments[2], .key_class = arguments[3], .readers = arguments[4],
                                  .position_class = arguments[5]};
    if (!find_event_frame_class(&reader.frame, arguments[1]) || !find_offsets(arguments[2], reader.offsets, "message"))
        return NULL;
    PyObject *items = PySequence_List(arguments[0]), *has_frames = Py_False;
    for (Py_ssize_t at = 0; items && at < PyList_Size(items); at++) {
        PyObject *event = new_event(&reader, PyList_GetItem(items, at));
        if (event) {
            if (PyList_SetItem(items, at, event) < 0)
                Py_CLEAR(items);
        } else {
            if (PyErr_Occurred())
                Py_CLEAR(items);
            has_frames = Py_True; /* The frame stays in the list, for Python to convert. */
        }
    }
    return items ? Py_BuildValue("NO", items, has_frames) : NULL;
}

static PyMethodDef functions[] = {
    {"read_events", FASTCALL(read_events),
     "(frames, EventFrame, Event, class of the keys, readers, class of the positions): a list with an Event for each "
     "frame, or the frame itself where it is left to Python; and whether any is."},
    {0},
};

int add_subscriptions(PyObject *module)
{
    return PyModule_AddFunctions(module, functions) == 0;
}
